//! `/v1/acl/replication`: the status of ACL replication.

use super::ReplyFuture;
use crate::{context::Ctx, reply::Reply};
use bytes::Bytes;

/// Go's zero time, which the API shows for an event that never happened.
const NEVER_MS: i64 = -62_135_596_800_000;

/// Status of ACL replication from the primary datacenter.
pub(crate) fn replication<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let view = ctx.agent().replication(ctx.datacenter().as_deref(), ctx.token()).await?;
        let acl = view.replication.iter().find(|r| r.kind == "acl");
        let time = |ago: Option<std::time::Duration>| {
            let now = i64::try_from(ctx.server.clock.unix_ms()).unwrap_or(i64::MAX);
            let at = ago.map(|ago| now - i64::try_from(ago.as_millis()).unwrap_or(0));
            api::time::rfc3339(at.unwrap_or(NEVER_MS))
        };
        let index = acl.map_or(0, |r| r.index);
        let failing = acl.filter(|r| !r.healthy && !r.last_error.is_empty());
        let answer = serde_json::json!({
            "Enabled": acl.is_some(), "Running": acl.is_some(),
            "SourceDatacenter": if acl.is_some() { view.primary.as_str() } else { "" },
            "ReplicationType": if acl.is_some() { "tokens" } else { "" },
            "ReplicatedIndex": index, "ReplicatedRoleIndex": index, "ReplicatedTokenIndex": index,
            "LastSuccess": time(acl.and_then(|r| r.lag)),
            "LastError": time(failing.map(|_| std::time::Duration::ZERO)),
            "LastErrorMessage": failing.map_or("", |r| r.last_error.as_str()),
        });
        Ok(Reply::json(answer.to_string()))
    })
}
