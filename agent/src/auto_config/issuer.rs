//! The server's side of `auto_config`.

use super::saved::{Grant, Received};
use crate::{base::Base, enroll, logins::ServerState};
use auth_methods::{AutoConfigAuthorizer, Logins};
use config::RuntimeConfig;
use connect_ca::{Csr, Identity};
use membership::{Members, members::partitions::is_server};
use rpc::{
    Service,
    message::{AutoConfigRequest, AutoConfigured, Enrolled},
};
use std::sync::Arc;
use types::{RequestError, SecretToken, Str, Tenancy, member::MemberStatus};

/// Issues settings, tokens and certificates to client agents.
pub(crate) struct Issuer {
    /// The configuration at startup. The settings that are sent to clients are not reloadable.
    config: Arc<RuntimeConfig>,
    tls: Arc<tls::Tls>,
    members: Members,
    /// `None` if the authorization settings are invalid.
    authorizer: Option<AutoConfigAuthorizer>,
}

fn refused(text: impl Into<Str>) -> RequestError {
    RequestError::Refused(text.into())
}

impl Issuer {
    /// Creates the issuer, or returns `None` unless `auto_config.authorization` is enabled. Invalid authorization settings do not stop the
    /// server, because earlier releases ignored them.
    pub(crate) fn new(base: &Base, members: &Members) -> Option<Self> {
        let config = Some(base.config.load_full()).filter(|c| c.auto_config.authorization_enabled)?;
        let authorizer =
            AutoConfigAuthorizer::new(&config.auto_config.jwt, &config.auto_config.claim_assertions)
                .inspect_err(|error| tracing::error!(%error, "auto_config: refusing all intro tokens"))
                .ok();
        Some(Self { config, tls: base.tls.clone(), members: members.clone(), authorizer })
    }

    /// Handles the unauthenticated request of a new client.
    pub(crate) async fn configure(
        &self,
        service: &Service,
        logins: &Logins,
        request: AutoConfigRequest,
    ) -> Result<AutoConfigured, RequestError> {
        let AutoConfigRequest { datacenter, partition, node, intro_token, csr } = request;
        let authorizer = self.authorizer.as_ref().ok_or_else(|| {
            refused("auto_config.authorization.static is invalid on this server; see its log")
        })?;
        let own = &self.config.node.datacenter;
        if datacenter != own.0 {
            return Err(refused(format!(
                "invalid datacenter: agent auto configuration cannot target a remote datacenter, and this is {own}"
            )));
        }
        logins.authorize_node(authorizer, &node, &partition, &intro_token).await?;

        let tenancy = Tenancy::new(&partition, "");
        let pool = self.members.pool_of(&tenancy).ok_or_else(|| {
            refused(format!("partition {:?} does not exist, or has gossip disabled", partition.as_str()))
        })?;
        let identity = enroll::identity(tenancy.partition(), own, &node);
        let enrolled = self.sign(service, csr, Some(identity)).await?;
        let agent_token = match self.config.acl.enabled {
            true => Some(logins.node_token(&ServerState(service), &tenancy, &node).await?),
            false => None,
        };
        tracing::info!(%node, partition = tenancy.partition(), "auto_config: configured a client agent");
        let grant = Grant {
            node,
            tenancy,
            agent_token,
            gossip_key: pool.keys().map(|ring| SecretToken::new(ring.primary().to_base64())),
            servers: join_addresses(&self.members),
            verify_server_hostname: enrolled.verify_server_hostname,
        };
        let settings = serde_json::to_string(&Received::new(&self.config, grant));
        let settings = settings.map_err(|e| RequestError::Malformed(e.to_string().into()))?;
        Ok(AutoConfigured { settings: SecretToken::new(settings), enrolled })
    }

    /// Signs the CSR of a client agent, which must be for `identity` if one is given.
    pub(crate) async fn sign(
        &self,
        service: &Service,
        csr: Str,
        identity: Option<Identity>,
    ) -> Result<Enrolled, RequestError> {
        check_csr(&csr, identity.as_ref(), &self.config.dns.domain).map_err(refused)?;
        service.sign_for_agent(csr, self.tls.server_trust()).await
    }
}

/// The gossip addresses of the live servers.
pub(super) fn join_addresses(members: &Members) -> Vec<Str> {
    let all = members.local();
    let servers = all.iter().filter(|member| is_server(member) && member.status == MemberStatus::Alive);
    servers.map(|server| server.addr.to_string().into()).collect()
}

fn check_csr(pem: &str, identity: Option<&Identity>, domain: &str) -> Result<(), String> {
    let csr = Csr::parse(pem).map_err(|e| e.to_string())?;
    if !matches!(csr.id.who, Identity::Agent { .. }) {
        return Err("the SPIFFE ID in the CSR must be that of a client agent".to_owned());
    }
    if identity.is_some_and(|identity| *identity != csr.id.who) {
        return Err("the SPIFFE ID in the CSR does not match the node of the request".to_owned());
    }
    match csr.dns_names.iter().find(|name| matches_a_server(name, domain)) {
        Some(name) => Err(format!("CSR SAN must not carry the name of a server: {name}")),
        None => Ok(()),
    }
}

/// Whether a SAN is valid for `server.<dc>.<domain>` or a name below it, in any datacenter.
fn matches_a_server(name: &str, domain: &str) -> bool {
    let suffix = format!(".{}", domain.trim_matches('.')).to_ascii_lowercase();
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let label = name.strip_suffix(&suffix).and_then(|rest| rest.rsplit('.').nth(1));
    label.is_some_and(|label| label == "server" || label.contains('*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_csr_is_for_the_node_and_never_for_a_server() {
        let flags = config::flags::parse(&["-dev", "-node=n1"]).unwrap();
        let node = config::load::load(&flags).unwrap().config.node;
        let check = |san: &str, identity: Option<Identity>| {
            let (_, csr) = enroll::signing_request(&node, &[Str::new(san)], &[]).unwrap();
            check_csr(&csr, identity.as_ref(), "consul.")
        };
        for san in ["n1.node.consul", "*.example.com", "my.server.example.com", "client.dc1.consul"] {
            assert_eq!(check(san, Some(enroll::identity("default", "dc1", "n1"))), Ok(()), "{san}");
        }
        for san in ["server.dc1.consul", "SERVER.dc2.Consul.", "s1.server.dc1.consul", "*.dc1.consul"] {
            assert!(check(san, None).unwrap_err().contains("name of a server"), "{san}");
        }
        for (partition, datacenter, name) in
            [("default", "dc1", "n2"), ("team", "dc1", "n1"), ("default", "dc2", "n1")]
        {
            let other = enroll::identity(partition, datacenter, name);
            assert!(check("a", Some(other)).unwrap_err().contains("does not match the node"));
        }
    }

    #[test]
    fn a_renewal_is_only_for_a_client_agent() {
        let key = connect_ca::generate_key().unwrap();
        for path in ["/ns/default/dc/dc1/svc/web", "/agent/server/dc/dc1", "/gateway/mesh/dc/dc1", ""] {
            let id = connect_ca::SpiffeId::parse(&format!("spiffe://x.consul{path}")).unwrap();
            let csr = connect_ca::leaf_csr(&key, &id, &[], &[]).unwrap();
            assert!(check_csr(&csr, None, "consul.").unwrap_err().contains("client agent"), "{path}");
        }
    }
}
