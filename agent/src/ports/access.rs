//! Token resolution, login and ACL replication status for the HTTP API.

use crate::agent::Agent;
use acl::{Authorizer, Caller, Defaults, rules};
use http_api::port::{AccessPort, PortFuture};
use std::sync::Arc;
use types::{
    SecretToken, Str, Tenancy,
    login::{LoginAnswer, LoginRequest},
};

/// The caller for the agent recovery token, with `agent:write` on this node and `node:read` on all nodes.
fn recovery(node: &str) -> Caller {
    let text = format!("agent {node:?} {{ policy = \"write\" }}\nnode_prefix \"\" {{ policy = \"read\" }}");
    let rules = rules::read(&text, &Tenancy::default()).unwrap_or_default();
    let rights = Arc::new(Authorizer::new(&rules.rules, Defaults::default()));
    Caller::named(Str::from(format!("agent-recovery:{node}")), rights)
}

impl AccessPort for Agent {
    fn caller<'a>(&'a self, token: &'a SecretToken) -> PortFuture<'a, Caller> {
        Box::pin(async move {
            let own = self.base.tokens.recovery();
            if !own.is_empty() && *token == own {
                return Ok(recovery(&self.base.config.load().node.name));
            }
            Ok(self.service.identify(token).await?)
        })
    }

    fn token_tenancy_now(&self, token: &SecretToken) -> Option<Tenancy> {
        self.service.token_tenancy_now(token)
    }

    fn token_tenancy<'a>(&'a self, token: &'a SecretToken) -> PortFuture<'a, Tenancy> {
        Box::pin(async move { Ok(self.service.token_tenancy(token).await?) })
    }

    fn replication(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView> {
        let datacenter = datacenter.map(Str::new);
        // A server uses its own token, because the leader requires operator permissions for this request.
        let token = if self.server.is_some() { self.service.server_token().clone() } else { token };
        Box::pin(async move { Ok(self.service.federation(datacenter.as_deref(), false, &token).await?) })
    }

    fn login(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
        request: LoginRequest,
    ) -> PortFuture<'_, LoginAnswer> {
        let datacenter = datacenter.map(Str::new);
        Box::pin(async move { Ok(self.service.login(datacenter.as_deref(), &token, request).await?) })
    }

    fn default_token(&self) -> SecretToken {
        self.base.tokens.default()
    }
}
