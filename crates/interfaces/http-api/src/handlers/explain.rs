//! Why a token has a permission or lacks it: as an endpoint, and as a header of refusals.

use super::acl::{Answer, no_token, resolve, stored, stored_token, uuid};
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

/// What a refusal says of itself, as JSON.
const DENIED: &str = "x-praetor-denied";

/// The token of the request, or one that its caller may read.
pub(crate) fn explain<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let question = request::authorize_question(&body)
            .map_err(|e| HttpError::bad_request(format!("Failed to decode request body: {e}")))?;
        let resource = Resource::of_name(&question.resource).ok_or_else(|| {
            HttpError::bad_request(format!(
                "Invalid ACL resource requested: {:?}",
                question.resource.as_str()
            ))
        })?;
        let level = Level::of_name(&question.access.to_lowercase()).ok_or_else(|| {
            let text = format!("Invalid access level for {} resource: {}", resource.name(), question.access);
            HttpError::bad_request(text)
        })?;
        let own = question.accessor.is_empty();
        let resolved = if own {
            of_request(ctx).await?
        } else {
            let accessor = uuid(&question.accessor, "acl token")?;
            resolve(ctx, stored_token(ctx, &ctx.token(), accessor).await?).await?.0
        };
        let name = resource.is_labelled().then(|| question.segment.clone());
        let wanted = Permission { resource, level, name, tenancy: ctx.tenancy() };
        Ok(Reply::json(why(ctx, &resolved, own, &wanted).to_string()))
    })
}

async fn of_request(ctx: &Ctx<'_>) -> Result<Resolved, HttpError> {
    match stored(ctx, &ctx.token(), AclQuery::Resolve).await? {
        AclAnswer::Resolved(Some(resolved)) => Ok(*resolved),
        _ => Err(no_token()),
    }
}

fn why(ctx: &Ctx<'_>, resolved: &Resolved, own: bool, wanted: &Permission) -> Value {
    let sources = acl::resolve::sources(resolved, &ctx.config.datacenter, |_, _| {});
    let defaults = acl::Defaults { allow: ctx.config.acl_default_policy == "allow", lists_keys: false };
    let rights = acl::resolve::authorizer(resolved, &ctx.config.datacenter, defaults, |_, _| {});
    let why = acl::explain::explain(&rights, &sources, wanted);
    let source = match (own, ctx.own_token().is_empty(), ctx.token().is_empty()) {
        (false, ..) => "accessor",
        (_, false, _) => "request",
        (_, true, false) => "acl.tokens.default",
        (_, true, true) => "anonymous",
    };
    json!({
        "Allow": why.allow, "AccessorID": resolved.token.accessor, "Source": source,
        "DecidedBy": why.by.as_str(), "Rule": why.rule, "Policy": why.policy, "Role": why.role, "Grant": why.grant,
    })
}

/// Adds to a refusal which rule decided and what would permit the request. A flood of them goes without.
pub(crate) async fn explained(ctx: &Ctx<'_>, budget: &Explanations, reply: Reply) -> Reply {
    let ReplyBody::Bytes(text) = &reply.body else { return reply };
    let wanted = std::str::from_utf8(text).ok().and_then(Permission::lacking);
    let Some(wanted) = wanted.filter(|_| budget.take(ctx.server.clock.unix_ms())) else {
        return reply;
    };
    let Ok(Ok(resolved)) = timeout(ASIDE_MAX, of_request(ctx)).await else { return reply };
    let mut why = why(ctx, &resolved, true, &wanted);
    if why["Allow"] == true {
        // The rules have changed since.
        return reply;
    }
    why["Permission"] = format!("{}:{}", wanted.resource.name(), wanted.level.name()).into();
    why["Segment"] = wanted.name.as_deref().unwrap_or("").into();
    reply.with(DENIED, &ascii(&why.to_string()))
}

/// JSON that a header can hold.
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

/// So many refusals are explained in a second; each costs the rules of a token.
const EXPLAINED_MAX: u32 = 50;

/// Counts explanations by the second.
#[derive(Default)]
pub(crate) struct Explanations(parking_lot::Mutex<(u64, u32)>);

impl Explanations {
    fn take(&self, now_ms: u64) -> bool {
        let mut counted = self.0.lock();
        if counted.0 != now_ms / 1000 {
            *counted = (now_ms / 1000, 0);
        }
        counted.1 += 1;
        counted.1 <= EXPLAINED_MAX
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
