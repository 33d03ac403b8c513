//! Carries the observations from which `praetor doctor` makes its report. No call needs a leader, and none is retried.

use super::{ServerSide, Service, routing::unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{Answer, Response},
    ports::Observer,
};
use futures_util::future::join_all;
use runtime::BoxFuture;
use std::{net::SocketAddr, sync::Weak, time::Duration};
use tokio::time::{Instant, timeout};
use types::{DatacenterName, RequestError, SecretToken, Str};

/// How long a probe waits for a server.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server may need for its own probes and its answer.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(4);

/// The observations of servers as JSON, or why there are none.
pub type Observations = Vec<Result<Str, Str>>;

fn observations(answer: Answer) -> Observations {
    let error = match answer {
        Ok(Response::Observations(all)) => return all,
        Ok(other) => unexpected(&other).to_string(),
        Err(RequestError::Malformed(_)) => "a server runs a release before 0.4.0".to_owned(),
        Err(error) => error.to_string(),
    };
    vec![Err(error.into())]
}

impl Service {
    /// Connects the part that observes this agent. Only the first call has an effect.
    pub fn set_observer(&self, observer: Weak<dyn Observer>) {
        self.observer.get_or_init(|| observer);
    }

    /// Sends one request. A timeout leaves the connection as it is, because others share it.
    async fn call_once(&self, to: SocketAddr, request: Envelope, limit: Duration) -> Answer {
        let datacenter = request.datacenter.clone();
        let (request, far) = (self.wire(request), Instant::now() + 2 * limit);
        timeout(limit, self.call_server(to, datacenter.as_deref(), &request, far)).await.unwrap_or_else(
            |_elapsed| {
                Err(RequestError::Transport {
                    text: format!("no answer within {} s", limit.as_secs()).into(),
                    sent: true,
                })
            },
        )
    }

    /// Returns why the server at `to` is not reached, if it is not.
    pub fn probe_server(&self, to: SocketAddr) -> BoxFuture<'_, Option<Str>> {
        Box::pin(async move {
            let answer = self.call_once(to, Envelope::bare(None, Body::Status), PROBE_TIMEOUT).await;
            if let Err(RequestError::Transport { text, .. }) = answer { Some(text) } else { None }
        })
    }

    /// The datacenters that the server at `to` knows.
    ///
    /// # Errors
    /// It does not answer.
    pub fn datacenters_of(&self, to: SocketAddr) -> BoxFuture<'_, Result<Vec<DatacenterName>, RequestError>> {
        Box::pin(async move {
            let answer = self.call_once(to, Envelope::bare(None, Body::Datacenters), PROBE_TIMEOUT).await?;
            if let Response::Datacenters(names) = answer { Ok(names) } else { Err(unexpected(&answer)) }
        })
    }

    /// Asks the server at `to` for its observation, or with `remote` for those of that datacenter's servers.
    pub fn observe<'a>(
        &'a self,
        to: SocketAddr,
        remote: Option<Str>,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Observations> {
        let limit = OBSERVE_TIMEOUT + Duration::from_secs(remote.is_some().into());
        Box::pin(async move {
            observations(
                self.call_once(to, Envelope::new(None, token, Body::Observe { remote }), limit).await,
            )
        })
    }

    /// Seconds since this server last sent a whole snapshot of its own.
    pub fn backup_age_s(&self) -> Option<u64> {
        self.snapshots.completed.lock().map(|at| at.elapsed().as_secs())
    }

    pub(super) async fn observed(
        &self,
        server: &ServerSide,
        token: SecretToken,
        remote: Option<Str>,
    ) -> Result<Observations, RequestError> {
        let Some(name) = remote else {
            let reader = match self.access.config().enabled {
                true => self.access.caller(&server.hub.load(), &token, server.clock.unix_ms())?,
                false => self.access.trusted(),
            };
            let observer = self.observer.get().and_then(Weak::upgrade);
            let observer = observer.ok_or_else(|| RequestError::Refused("the server is starting".into()))?;
            return Ok(vec![Ok(observer.observe(&reader).await)]);
        };
        let servers = self.datacenters.get(&name).map(|remote| remote.servers.all()).unwrap_or_default();
        if servers.is_empty() {
            return Err(RequestError::DatacenterUnreachable);
        }
        let request = self
            .without_local_token(Envelope::new(Some(&name), &token, Body::Observe { remote: None }))
            .await?;
        let answers =
            join_all(servers.into_iter().map(|to| self.call_once(to, request.clone(), OBSERVE_TIMEOUT)))
                .await;
        Ok(answers.into_iter().flat_map(observations).collect())
    }
}
