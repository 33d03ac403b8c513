//! Session renewals, which the leader tracks.

use super::{ServerSide, Service, routing::unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::Response,
};
use runtime::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;
use types::{RequestError, SecretToken, Str, Tenancy, query::Query, record::Session};

impl Service {
    /// Restarts a session's TTL. Returns the session, or `None` if it does not exist.
    ///
    /// # Errors
    /// When there is no leader.
    pub fn renew_session<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        tenancy: Tenancy,
        id: Str,
    ) -> BoxFuture<'a, Result<Option<Arc<Session>>, RequestError>> {
        Box::pin(async move {
            let renewal = Envelope::new(datacenter, token, Body::RenewSession { tenancy, id });
            let response = self.ask(renewal).await?;
            if let Response::Session(session) = response { Ok(session) } else { Err(unexpected(&response)) }
        })
    }

    /// Renews a session on the leader. It confirms leadership first, because a newer leader's TTL timer would not see this renewal.
    pub(super) async fn renew_here(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        tenancy: &Tenancy,
        id: &Str,
    ) -> Result<Option<Arc<Session>>, RequestError> {
        server.consensus.read_point().await?;
        let query = Query::Session { tenancy: tenancy.clone(), id: id.clone() };
        self.check_reader(&server.hub.load(), token, &query)?;
        let (result, _) = catalog::run_query(&server.hub.load(), &query, &[]);
        let types::query::QueryResult::Sessions(found) = result else { return Ok(None) };
        Ok(found
            .into_iter()
            .next()
            .filter(|s| s.ttl_ns == 0 || server.renewals.renew(tenancy, id, Instant::now())))
    }
}
