//! Services and checks of this agent.

use crate::agent::Agent;
use http_api::port::{PortError, PortFuture, RegistryPort};
use local::{Key, LocalError, Source};
use runtime::BoxFuture;
use std::{collections::BTreeMap, sync::Arc};
use types::{
    SecretToken, Str, Tenancy,
    definition::{CheckDefinition, ServiceDefinition},
    record::{HealthCheck, NodeService},
};

fn port(e: LocalError) -> PortError {
    match e {
        LocalError::BadRequest(text) => PortError::Invalid(text),
        LocalError::NotFound(text) => PortError::NotFound(text),
        LocalError::Internal(text) => PortError::Failed(text),
    }
}

impl RegistryPort for Agent {
    fn services(&self, owner: &Tenancy) -> BTreeMap<Str, Arc<NodeService>> {
        self.local.services_in(owner).as_ref().clone()
    }
    fn checks(&self, owner: &Tenancy) -> BTreeMap<Str, Arc<HealthCheck>> {
        self.local.checks_in(owner).as_ref().clone()
    }
    fn service(&self, owner: &Tenancy, id: &str) -> Option<Arc<NodeService>> {
        self.local.service(&Key::new(owner, id))
    }
    fn check(&self, owner: &Tenancy, id: &str) -> Option<Arc<HealthCheck>> {
        self.local.check(&Key::new(owner, id))
    }
    fn services_changed(&self) -> BoxFuture<'static, ()> {
        let mut changed = self.local.registrations();
        changed.mark_unchanged();
        Box::pin(async move {
            // An error means that the agent ends, which ends the wait too.
            let _ = changed.changed().await;
        })
    }
    fn register_service(
        &self,
        service: ServiceDefinition,
        replace_checks: bool,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        Box::pin(async move {
            self.local.register_service(service, Source::Api, replace_checks, token).await.map_err(port)
        })
    }
    fn deregister_service(&self, owner: &Tenancy, id: &str, _token: SecretToken) -> PortFuture<'_, ()> {
        let key = Key::new(owner, id);
        Box::pin(async move { self.local.deregister_service(key).await.map_err(port) })
    }
    fn register_check(&self, check: CheckDefinition, token: SecretToken) -> PortFuture<'_, ()> {
        Box::pin(async move { self.local.register_check(check, Source::Api, token).await.map_err(port) })
    }
    fn deregister_check(&self, owner: &Tenancy, id: &str, _token: SecretToken) -> PortFuture<'_, ()> {
        let key = Key::new(owner, id);
        Box::pin(async move { self.local.deregister_check(key).await.map_err(port) })
    }
    fn update_ttl(
        &self,
        owner: &Tenancy,
        id: &str,
        status: &'static str,
        output: &str,
    ) -> PortFuture<'_, ()> {
        let (key, output) = (Key::new(owner, id), output.to_owned());
        Box::pin(async move { self.local.update_ttl(key, status, &output).await.map_err(port) })
    }
    fn node_maintenance(&self, enable: bool, reason: &str, token: SecretToken) -> PortFuture<'_, ()> {
        let reason = reason.to_owned();
        Box::pin(async move { self.local.node_maintenance(enable, &reason, token).await.map_err(port) })
    }
    fn service_maintenance(
        &self,
        owner: &Tenancy,
        id: &str,
        enable: bool,
        reason: &str,
        token: SecretToken,
    ) -> PortFuture<'_, ()> {
        let (key, reason) = (Key::new(owner, id), reason.to_owned());
        Box::pin(
            async move { self.local.service_maintenance(key, enable, &reason, token).await.map_err(port) },
        )
    }
}
