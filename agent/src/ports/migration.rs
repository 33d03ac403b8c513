//! Requests about a migration from Consul.

use crate::agent::Agent;
use http_api::port::{MigrationPort, PortFuture};
use rpc::migration::{MigrationAnswer, MigrationRequest};
use types::{SecretToken, Str};

impl MigrationPort for Agent {
    fn migrate(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        request: MigrationRequest,
    ) -> PortFuture<'_, MigrationAnswer> {
        Box::pin(async move { Ok(self.service.migrate(datacenter.as_deref(), &token, request).await?) })
    }
}
