//! Audit logging of HTTP requests in Consul's format: a start and a completion record with the caller, endpoint, source and status.
//!
//! Secrets are never logged: records contain only allowlisted query parameters, and no request bodies.

use crate::{
    context::{ASIDE_MAX, Ctx},
    reply::{Reply, ReplyBody},
};
use api::time::rfc3339;
use http::{StatusCode, header};
use serde_json::{Map, Value, json};
use tokio::time::timeout;
use types::acl::ANONYMOUS;

/// Client-supplied strings are truncated to this many characters.
const TEXT_MAX: usize = 2048;
/// Query parameters that are logged because they change a request's effect. Any other may contain a secret.
const LOGGED_PARAMS: &[&str] = &[
    "acquire",
    "ap",
    "cas",
    "datacenter",
    "dc",
    "enable",
    "flags",
    "force",
    "id",
    "keys",
    "kind",
    "namespace",
    "node",
    "ns",
    "partition",
    "peer",
    "prune",
    "recurse",
    "release",
    "replace-existing-checks",
    "service",
    "wan",
];

/// The audit state of an in-flight request.
pub(crate) struct Audited {
    id: String,
    auth: Value,
    request: Value,
}

impl Audited {
    /// Writes the `OperationStart` record, if the agent has an audit log.
    pub(crate) async fn begin(ctx: &Ctx<'_>, path: &str) -> Self {
        let mut auth = json!({ "accessor_id": ANONYMOUS });
        if ctx.config.acl_enabled {
            let token = ctx.token();
            let caller = timeout(ASIDE_MAX, ctx.agent().caller(&token)).await;
            // An unresolvable token is logged with an empty accessor ID. The response carries the error.
            auth = caller.ok().and_then(Result::ok).map_or(json!({ "accessor_id": "" }), |caller| {
                json!({
                    "accessor_id": caller.accessor,
                    "description": truncate(&caller.description),
                    "create_time": time(caller.created_at_ms),
                })
            });
        }
        let mut request = json!({
            "operation": ctx.method.as_str(),
            "endpoint": truncate(path),
            "remote_addr": ctx.peer.map_or_else(String::new, |ip| ip.to_string()),
            "user_agent": truncate(ctx.header(header::USER_AGENT.as_str()).unwrap_or("")),
            "host": truncate(ctx.header(header::HOST.as_str()).unwrap_or("")),
        });
        let logged = LOGGED_PARAMS.iter().filter(|name| ctx.params.has(name));
        let logged: Map<String, Value> =
            logged.map(|name| ((*name).to_owned(), truncate(ctx.params.get(name)).into())).collect();
        if !logged.is_empty() {
            request["parameters"] = logged.into();
        }
        let this = Self { id: ctx.agent().fresh_id().to_string(), auth, request };
        this.write(ctx, "OperationStart", None);
        this
    }

    /// Writes the `OperationComplete` record.
    pub(crate) fn end(&self, ctx: &Ctx<'_>, reply: &Reply) {
        let mut response = json!({ "status": reply.status.as_str() });
        if matches!(reply.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED)
            && let ReplyBody::Bytes(message) = &reply.body
        {
            response["error"] = truncate(&String::from_utf8_lossy(message)).into();
        }
        self.write(ctx, "OperationComplete", Some(response));
    }

    fn write(&self, ctx: &Ctx<'_>, stage: &str, response: Option<Value>) {
        let now = time(ctx.server.clock.unix_ms());
        let mut payload = json!({
            "id": ctx.agent().fresh_id(),
            "version": "1",
            "type": "HTTPEvent",
            "timestamp": now,
            "request_id": self.id,
            "auth": self.auth,
            "request": self.request,
            "stage": stage,
        });
        if let Some(response) = response {
            payload["response"] = response;
        }
        let record = json!({ "created_at": now, "event_type": "audit", "payload": payload });
        ctx.agent().audit(record.to_string());
    }
}

fn time(unix_ms: u64) -> String {
    rfc3339(i64::try_from(unix_ms).unwrap_or(i64::MAX))
}

fn truncate(text: &str) -> &str {
    text.char_indices().nth(TEXT_MAX).map_or(text, |(end, _)| &text[..end])
}
