//! `/v1/operator/format`: which storage format a datacenter has written, and why. Not in Consul.

use super::common::ReplyFuture;
use crate::{context::Ctx, reply::Reply};
use bytes::Bytes;
use rpc::message::{FormatReport, ServerFormat};
use serde_json::{Value, json};
use types::format::{FIRST, Requirement};

pub(crate) fn report<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let FormatReport { servers, requirements } =
            ctx.agent().formats(ctx.datacenter().as_deref(), ctx.token()).await?;
        let required = requirements.first().map_or(FIRST, |highest| highest.format);
        // The highest written storage format is unknown if any server did not respond, because that server may have written a newer one.
        let written = servers.iter().try_fold(required, |highest, server| Some(highest.max(server.written?)));
        let server = |s: &ServerFormat| json!({ "Name": s.name, "Supported": s.supported, "Written": s.written, "Error": s.error });
        let objects = |r: &Requirement| json!({ "Format": r.format, "Kind": r.kind, "Count": r.count, "Names": r.names });
        let body = json!({
            "Written": written,
            "Required": required,
            "Servers": servers.iter().map(server).collect::<Value>(),
            "Objects": requirements.iter().map(objects).collect::<Value>(),
        });
        Ok(Reply::json(body.to_string()))
    })
}
