//! Sends a client's request to Consul, and translates what differs for a mirrored node.

use crate::{
    connections::Slot,
    consul::{Consul, FILTERED, Patience},
    rows::Agent,
    written,
};
use api_client::{ApiResponse, RelayError};
use bytes::Bytes;
use catalog::{Copied, Store};
use futures_util::future::OptionFuture;
use poll::Backoff;
use rpc::{
    migration::{CONSUL_TIMEOUT, Effect, HttpCall, HttpReply, SESSION_TIMEOUT, TURN_TIMEOUT},
    ports::ConsulServers,
};
use runtime::BoxFuture;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};
use types::{
    PeerName, RequestError, SecretToken, Str, Tenancy,
    acl::ANONYMOUS_SECRET,
    error::text::shed,
    migration::MIRRORED_HEALTH,
    query::{Query, QueryResult},
    record::SERF_HEALTH,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest wait of a blocking query. Zero would select Consul's default.
const POLL_WAIT: Duration = Duration::from_millis(1);
const SESSION_RETRY: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(400));
/// How long the response to a registration waits for its mirror.
const REGISTRATION_TIMEOUT: Duration = Duration::from_millis(500);

/// Counts a large response towards the memory budget while it arrives, because every reader gets a copy of its own.
fn find_room(buffered: usize, more: usize) -> Result<(), RequestError> {
    if buffered + more < overload::LARGE_BYTES { Ok(()) } else { overload::current::keep(more) }
}

fn source() -> overload::Source {
    overload::current::origin().unwrap_or_default().source
}

/// Renames a check in the `NodeChecks` of a session, or of each in a list.
fn rename_check(sessions: &mut Value, from: &str, to: &str) {
    if let Value::Array(all) = sessions {
        return all.iter_mut().for_each(|session| rename_check(session, from, to));
    }
    let checks = sessions.get_mut("NodeChecks").and_then(Value::as_array_mut);
    checks.into_iter().flatten().filter(|id| *id == from).for_each(|id| *id = to.into());
}

fn reply(call: &HttpCall, answer: ApiResponse) -> HttpReply {
    let header = |(name, value): (&_, &_)| Some((Str::new(name), Str::new(std::str::from_utf8(value).ok()?)));
    let headers =
        answer.headers.iter().filter_map(|(name, value)| header((name.as_str(), value.as_bytes()))).collect();
    let mut body = answer.body;
    if call.path.starts_with("/v1/session/")
        && let Ok(mut sessions @ Value::Array(_)) = serde_json::from_slice(&body)
    {
        rename_check(&mut sessions, MIRRORED_HEALTH, SERF_HEALTH);
        body = sessions.to_string().into();
    }
    HttpReply { status: answer.status, headers, body }
}

/// The request's path and query. A blocking query waits for `wait`.
fn target(call: &HttpCall, wait: Duration) -> String {
    let mut query = Vec::from_iter((!call.query.is_empty()).then(|| call.query.to_string()));
    query.extend((!wait.is_zero()).then(|| format!("wait={}ms", wait.as_millis().max(1))));
    format!("{}{}{}", call.path, if query.is_empty() { "" } else { "?" }, query.join("&"))
}

/// Whether Consul has refused a session for the state of its node or checks. It was not created.
fn lacks_health(answer: &ApiResponse) -> bool {
    let text = String::from_utf8_lossy(&answer.body);
    answer.status == 500
        && ["Missing check", "Missing node", "is in critical state"].iter().any(|part| text.contains(part))
}

impl Consul {
    /// The body of a request for a session whose agent runs in this cluster. Its node is a mirror in Consul, where `serfHealth` has another ID.
    fn session_of_mirror(&self, call: &HttpCall) -> Option<Bytes> {
        let mut session: Value =
            (call.path == "/v1/session/create").then(|| serde_json::from_slice(&call.body).ok())??;
        self.hub.load().check_on(
            &Tenancy::default(),
            &PeerName::default(),
            session["Node"].as_str()?,
            SERF_HEALTH,
        )?;
        rename_check(&mut session, SERF_HEALTH, MIRRORED_HEALTH);
        Some(session.to_string().into())
    }

    /// Sends `call` with `body` once it has its turn, if it needs one.
    async fn ask_in_turn(
        &self,
        token: &SecretToken,
        call: &HttpCall,
        body: &Bytes,
        wait: Duration,
    ) -> Result<ApiResponse, RequestError> {
        let is_write = call.effect == Effect::Write;
        let (turns, patience) = match call.effect {
            Effect::Read { .. } => (
                (wait <= POLL_WAIT).then_some(&self.connections.reads),
                Patience { is_repeatable: true, limit: wait + wait / 16 + CONSUL_TIMEOUT, room: find_room },
            ),
            Effect::Write => {
                (Some(&self.connections.writes), Patience { is_repeatable: false, ..Patience::default() })
            }
            Effect::Renewal => (None, Patience::default()),
        };
        let _turn = timeout(TURN_TIMEOUT, OptionFuture::from(turns.map(|turns| turns.wait(source()))))
            .await
            .map_err(|_elapsed| {
                RequestError::RateLimited(shed("too many requests wait for Consul", 1).into())
            })?;
        self.ask_any((&call.method, &target(call, wait)), token, body, patience).await.map_err(|error| {
            match error {
                RelayError { shed: Some(shed), .. } => shed,
                _ if error.is_sent && is_write => RequestError::Unknown,
                _ => RequestError::Refused(format!("cannot forward the request to Consul at {error}").into()),
            }
        })
    }

    /// A client may ask for a session as soon as it has registered its check, which the bridge has yet to mirror.
    async fn create_session(
        &self,
        token: &SecretToken,
        call: &HttpCall,
        body: &Bytes,
    ) -> Result<ApiResponse, RequestError> {
        let (give_up, mut pause) = (Instant::now() + SESSION_TIMEOUT, SESSION_RETRY);
        loop {
            let answer = self.ask_in_turn(token, call, body, Duration::ZERO).await?;
            if !lacks_health(&answer) || Instant::now() >= give_up {
                return Ok(answer);
            }
            sleep_until(give_up.min(Instant::now() + pause.advance())).await;
        }
    }

    /// Finds a connection for a blocking query, if Consul has one to spare.
    async fn slot(&self) -> Option<Slot<'_>> {
        if let Some(slot) = self.connections.slot(source()) {
            return Some(slot);
        }
        if self.connections.needs_limit(Instant::now())
            && let Ok(own) = self.get::<Agent>("/v1/agent/self").await
        {
            let nodes = Query::Nodes { tenancy: Tenancy::default(), peer: PeerName::default() };
            if let QueryResult::Nodes(nodes) = catalog::run_query(&self.hub.load(), &nodes, &[]).0 {
                self.connections.set_limit(own.debug_config.connections_max, nodes.len());
            }
        }
        self.connections.slot(source())
    }

    /// Runs a blocking query. While it has no connection, it polls.
    async fn watch(
        &self,
        token: &SecretToken,
        call: &HttpCall,
        wait: Duration,
    ) -> Result<ApiResponse, RequestError> {
        let known = call.query.split('&').find_map(|pair| pair.strip_prefix("index=")?.parse::<u64>().ok());
        let (end, mut has_polled) = (Instant::now() + wait, false);
        loop {
            let (slot, began) = (self.slot().await, Instant::now());
            if slot.is_some() {
                return self
                    .ask_in_turn(token, call, &call.body, end.saturating_duration_since(began).max(POLL_WAIT))
                    .await;
            }
            // The first time, another request may be reading the limit.
            if std::mem::replace(&mut has_polled, true) {
                self.connections.warn_of_polling();
            }
            let answer = self.ask_in_turn(token, call, &call.body, POLL_WAIT).await?;
            if !matches!(answer.status, 200 | 404) || Some(answer.index) != known || Instant::now() >= end {
                return Ok(answer);
            }
            drop(answer);
            // A costly read, or a long queue, slows the polling down.
            sleep_until(end.min(Instant::now() + POLL_INTERVAL.max(4 * began.elapsed()))).await;
        }
    }
}

impl ConsulServers for Consul {
    fn send<'a>(
        &'a self,
        token: &'a SecretToken,
        call: &'a HttpCall,
        wait: Duration,
    ) -> BoxFuture<'a, Result<HttpReply, RequestError>> {
        Box::pin(async move {
            // Any agent can send this, and Consul may trust this server's address or certificate.
            if !api::bridge::is_forwarded(&call.method, &call.path) {
                return Err(RequestError::Refused("this request is not forwarded to Consul".into()));
            }
            // Without a token, Consul's agent would use its default token.
            let (anonymous, is_anonymous) = (SecretToken::new(ANONYMOUS_SECRET), token.is_empty());
            let token = if is_anonymous && call.path != "/v1/acl/login" { &anonymous } else { token };
            let mut answer = match self.session_of_mirror(call) {
                Some(body) => self.create_session(token, call, &body).await,
                None if wait.is_zero() => self.ask_in_turn(token, call, &call.body, wait).await,
                None => self.watch(token, call, wait).await,
            }?;
            if is_anonymous {
                // It would tell a stranger which keys exist.
                answer.headers.remove(FILTERED);
            }
            Ok(reply(call, answer))
        })
    }

    fn copied<'a>(
        &'a self,
        token: &'a SecretToken,
        call: &'a HttpCall,
        reply: &'a HttpReply,
        before: &'a Store,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(object) = written::object(token, call, &reply.body, before) else { return };
            let changed = async {
                loop {
                    let store = Store::clone(&self.hub.load());
                    if store.copied_index(&object) != before.copied_index(&object) {
                        return;
                    }
                    self.hub.wait_applied(store.index() + 1).await;
                }
            };
            // Clients repeat registrations that change nothing.
            let limit = if matches!(object, Copied::Node(_)) { REGISTRATION_TIMEOUT } else { Duration::MAX };
            let _unchanged = timeout(limit, changed).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_check_is_renamed() {
        let session = |id| json!({ "Name": SERF_HEALTH, "NodeChecks": ["a", id] });
        let mut all = json!([session(SERF_HEALTH), { "NodeChecks": null }, 1]);
        rename_check(&mut all, SERF_HEALTH, MIRRORED_HEALTH);
        assert_eq!(all, json!([session(MIRRORED_HEALTH), { "NodeChecks": null }, 1]));
    }
}
