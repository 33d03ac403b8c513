//! Explains ACL decisions, through an endpoint and through a header on denied requests.

use super::{
    acl::{no_token, resolve, stored, stored_token, undecodable, uuid},
    common::ReplyFuture,
};
use crate::{
    context::{ASIDE_MAX, Ctx},
    error::HttpError,
    reply::{Reply, ReplyBody},
};
use acl::{Level, Permission, Resource};
use api::request;
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::timeout;
use types::acl::{AclAnswer, AclQuery, Resolved};

/// Response header with the JSON explanation of a denial.
const DENIED: &str = "x-praetor-denied";

/// Explains a permission check for the request's token, or for another token that the caller may read.
pub(crate) fn explain<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let check = request::authorize_question(&body).map_err(undecodable)?;
        let resource = Resource::of_name(&check.resource).ok_or_else(|| {
            HttpError::bad_request(format!("Invalid ACL resource requested: {:?}", check.resource.as_str()))
        })?;
        let level = Level::of_name(&check.access.to_lowercase()).ok_or_else(|| {
            let text = format!("Invalid access level for {} resource: {}", resource.name(), check.access);
            HttpError::bad_request(text)
        })?;
        let own = check.accessor.is_empty();
        let resolved = if own {
            resolve_request_token(ctx).await?
        } else {
            let accessor = uuid(&check.accessor, "acl token")?;
            resolve(ctx, stored_token(ctx, &ctx.token(), accessor).await?).await?.0
        };
        let name = resource.is_labelled().then(|| check.segment.clone());
        let permission = Permission { resource, level, name, tenancy: ctx.tenancy() };
        Ok(Reply::json(explanation_json(ctx, &resolved, own, &permission).to_string()))
    })
}

async fn resolve_request_token(ctx: &Ctx<'_>) -> Result<Resolved, HttpError> {
    match stored(ctx, &ctx.token(), AclQuery::Resolve).await? {
        AclAnswer::Resolved(Some(resolved)) => Ok(*resolved),
        _ => Err(no_token()),
    }
}

fn explanation_json(ctx: &Ctx<'_>, resolved: &Resolved, own: bool, permission: &Permission) -> Value {
    let sources = acl::resolve::sources(resolved, &ctx.config.datacenter, |_, _| {});
    let defaults = acl::Defaults { allow: ctx.config.acl_default_policy == "allow", lists_keys: false };
    let rights = acl::resolve::authorizer(resolved, &ctx.config.datacenter, defaults, |_, _| {});
    let explanation = acl::explain::explain(&rights, &sources, permission);
    let source = match (own, ctx.own_token().is_empty(), ctx.token().is_empty()) {
        (false, ..) => "accessor",
        (_, false, _) => "request",
        (_, true, false) => "acl.tokens.default",
        (_, true, true) => "anonymous",
    };
    json!({
        "Allow": explanation.allow, "AccessorID": resolved.token.accessor, "Source": source,
        "DecidedBy": explanation.by.as_str(), "Rule": explanation.rule, "Policy": explanation.policy, "Role": explanation.role, "Grant": explanation.grant,
    })
}

/// Adds an explanatory header to a denial. It names the deciding rule and suggests a rule that would allow the request. `budget` limits the
/// rate of explanations.
pub(crate) async fn explained(ctx: &Ctx<'_>, budget: &Explanations, reply: Reply) -> Reply {
    let ReplyBody::Bytes(text) = &reply.body else { return reply };
    let permission = std::str::from_utf8(text).ok().and_then(Permission::lacking);
    let Some(permission) = permission.filter(|_| budget.take(ctx.server.clock.unix_ms())) else {
        return reply;
    };
    let Ok(Ok(resolved)) = timeout(ASIDE_MAX, resolve_request_token(ctx)).await else { return reply };
    let mut explanation = explanation_json(ctx, &resolved, true, &permission);
    if explanation["Allow"] == true {
        // The rules now allow the request, so they changed after it was denied. Send the denial without an explanation.
        return reply;
    }
    explanation["Permission"] = format!("{}:{}", permission.resource.name(), permission.level.name()).into();
    explanation["Segment"] = permission.name.as_deref().unwrap_or("").into();
    reply.with(DENIED, &ascii(&explanation.to_string()))
}

/// Escapes non-ASCII characters, so that the JSON is a valid header value.
fn ascii(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_ascii() {
            out.push(c);
        } else {
            for unit in c.encode_utf16(&mut [0; 2]) {
                out.push_str(&format!("\\u{unit:04x}"));
            }
        }
    }
    out
}

/// Maximum number of denials explained per second. Each explanation compiles the token's rules.
const EXPLAINED_MAX: u32 = 50;

/// A per-second rate limiter for explanations.
#[derive(Default)]
pub(crate) struct Explanations(parking_lot::Mutex<(u64, u32)>);

impl Explanations {
    fn take(&self, now_ms: u64) -> bool {
        let mut window = self.0.lock();
        if window.0 != now_ms / 1000 {
            *window = (now_ms / 1000, 0);
        }
        window.1 += 1;
        window.1 <= EXPLAINED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_hold_any_name() {
        let text = json!({ "Segment": "\u{fc}\u{1f600}\"" }).to_string();
        let ascii = ascii(&text);
        assert!(ascii.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&ascii).unwrap()["Segment"], "\u{fc}\u{1f600}\"");
    }

    #[test]
    fn a_flood_is_not_explained() {
        let all = Explanations::default();
        assert_eq!((0..200).filter(|_| all.take(1_500)).count(), 50);
        assert!(all.take(2_000));
    }
}
