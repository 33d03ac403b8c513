//! What the audit log says of a request: who asked for what from where, and how it ended. Two records each, in the form of Consul's.
//!
//! No secret gets there: of the query only parameters that change what a request does, and nothing of bodies.

use crate::{
    context::{ASIDE_MAX, Ctx},
    reply::{Reply, ReplyBody},
};
use api::time::rfc3339;
use http::{StatusCode, header};
use serde_json::{Map, Value, json};
use tokio::time::timeout;
use types::acl::ANONYMOUS;

/// Most characters of each text that a client sent.
const TEXT_MAX: usize = 2048;
/// Parameters that change what a request does. Any other may be a secret.
const TOLD: &[&str] = &[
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

/// A request that is being answered.
pub(crate) struct Audited {
    id: String,
    auth: Value,
    request: Value,
}

impl Audited {
    /// Records that a request came. Nothing is written unless the agent has an audit log.
    pub(crate) async fn begin(ctx: &Ctx<'_>, path: &str) -> Self {
        let mut auth = json!({ "accessor_id": ANONYMOUS });
        if ctx.config.acl_enabled {
            let token = ctx.token();
            let caller = timeout(ASIDE_MAX, ctx.agent().caller(&token)).await;
            // Whose token nobody knows is nobody; the answer says so.
            auth = caller.ok().and_then(Result::ok).map_or(json!({ "accessor_id": "" }), |caller| {
                json!({
                    "accessor_id": caller.accessor,
                    "description": short(&caller.description),
                    "create_time": time(caller.created_at_ms),
                })
            });
        }
        let mut request = json!({
            "operation": ctx.method.as_str(),
            "endpoint": short(path),
            "remote_addr": ctx.peer.map_or_else(String::new, |ip| ip.to_string()),
            "user_agent": short(ctx.header(header::USER_AGENT.as_str()).unwrap_or("")),
            "host": short(ctx.header(header::HOST.as_str()).unwrap_or("")),
        });
        let told = TOLD.iter().filter(|name| ctx.params.has(name));
        let told: Map<String, Value> =
            told.map(|name| ((*name).to_owned(), short(ctx.params.get(name)).into())).collect();
        if !told.is_empty() {
            request["parameters"] = told.into();
        }
        let this = Self { id: ctx.agent().fresh_id().to_string(), auth, request };
        this.write(ctx, "OperationStart", None);
        this
    }

    /// Records how it ended.
    pub(crate) fn end(&self, ctx: &Ctx<'_>, reply: &Reply) {
        let mut response = json!({ "status": reply.status.as_str() });
        if matches!(reply.status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED)
            && let ReplyBody::Bytes(why) = &reply.body
        {
            response["error"] = short(&String::from_utf8_lossy(why)).into();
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

fn short(text: &str) -> &str {
    text.char_indices().nth(TEXT_MAX).map_or(text, |(end, _)| &text[..end])
}
