//! Sends a client's request to Consul, and translates what differs for a mirrored node.

use crate::consul::{Consul, REQUEST_TIMEOUT};
use api_client::ApiResponse;
use bytes::Bytes;
use rpc::{
    migration::{Effect, HttpCall, HttpReply},
    ports::ConsulServers,
};
use runtime::BoxFuture;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;
use types::{
    PeerName, RequestError, SecretToken, Str, Tenancy, acl::ANONYMOUS_SECRET, migration::MIRRORED_HEALTH,
    record::SERF_HEALTH,
};

/// How long the response to a write waits for the bridge's copy of it.
const COPY_TIMEOUT: Duration = Duration::from_secs(3);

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

impl Consul {
    /// A node whose agent runs in this cluster is a mirror in Consul, where its `serfHealth` has another ID.
    fn body_for_consul(&self, call: &HttpCall) -> Bytes {
        let has_agent = |node| {
            self.hub.load().check_on(&Tenancy::default(), &PeerName::default(), node, SERF_HEALTH).is_some()
        };
        if call.path == "/v1/session/create"
            && let Ok(session) = serde_json::from_slice::<Value>(&call.body)
            && session["Node"].as_str().is_some_and(has_agent)
        {
            let mut session = session.clone();
            rename_check(&mut session, SERF_HEALTH, MIRRORED_HEALTH);
            return session.to_string().into();
        }
        call.body.clone()
    }

    /// Waits for the bridge to copy a write, so that its client can read it, or use its token, through this cluster.
    async fn await_copy(&self, written: &Bytes, index_before: u64) {
        let written = serde_json::from_slice::<Value>(written).unwrap_or_default();
        loop {
            let store = self.hub.load().clone();
            let lacks_token = written["SecretID"]
                .as_str()
                .is_some_and(|secret| store.acl_token_by_secret(secret).is_none());
            if store.copied_index() > index_before && !lacks_token {
                return;
            }
            self.hub.wait_applied(store.index() + 1).await;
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
            let anonymous = SecretToken::new(ANONYMOUS_SECRET);
            let token = if token.is_empty() && call.path != "/v1/acl/login" { &anonymous } else { token };
            let mut query = Vec::from_iter((!call.query.is_empty()).then(|| call.query.to_string()));
            query.extend((!wait.is_zero()).then(|| format!("wait={}ms", wait.as_millis().max(1))));
            let target =
                format!("{}{}{}", call.path, if query.is_empty() { "" } else { "?" }, query.join("&"));
            let (is_write, index_before) = (call.effect == Effect::Write, self.hub.load().copied_index());
            let patience = (!is_write, wait + wait / 16 + REQUEST_TIMEOUT);
            let answer = match self
                .ask_any((&call.method, &target), token, &self.body_for_consul(call), patience)
                .await
            {
                Ok(answer) => answer,
                Err(error) if error.is_sent && is_write => return Err(RequestError::Unknown),
                Err(error) => {
                    return Err(RequestError::Refused(
                        format!("cannot forward the request to Consul at {error}").into(),
                    ));
                }
            };
            // What is also read in Consul needs no copy.
            if answer.status == 200 && !api::bridge::is_forwarded("GET", &call.path) {
                let _late = timeout(COPY_TIMEOUT, self.await_copy(&answer.body, index_before)).await;
            }
            Ok(reply(call, answer))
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
