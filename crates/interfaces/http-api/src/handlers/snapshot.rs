//! Handlers for `/v1/snapshot`, which save and restore snapshots.

mod unpack;

use super::common::ReplyFuture;
use crate::{
    conn::incoming::Incoming,
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    reply::{Content, MetaHeaders, Reply, ReplyBody},
};
use bytes::{Buf, Bytes};
use consul_snapshot::Loss;
use http_body_util::BodyExt as _;
use rpc::{Restore, RestoreError};
use std::{
    io::{self, Read},
    time::Duration,
};
use tokio::sync::mpsc;
use types::{
    RequestError,
    query::{Consistency, QueryMeta},
};

const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const QUEUED_CHUNKS_MAX: usize = 8;

pub(crate) fn save<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let options = query_options(ctx, Family::Other)?;
        let stale = options.consistency == Consistency::Stale;
        let (head, body_chunks) =
            ctx.agent().snapshot(options.datacenter.as_deref(), stale, options.token).await?;
        let mut reply = Reply::new(http::StatusCode::OK, Content::Other("application/x-gzip"), Bytes::new());
        reply.body = ReplyBody::Whole(body_chunks);
        reply.meta = Some(MetaHeaders {
            meta: QueryMeta {
                index: head.index,
                known_leader: head.known_leader,
                last_contact: head.last_contact,
                ..QueryMeta::default()
            },
            effective: false,
            filtered: false,
        });
        Ok(reply)
    })
}

/// Restores a datacenter's state from a snapshot archive.
///
/// The data is forwarded as it arrives, but committed only once the whole archive is verified, so a corrupt archive changes nothing. A
/// Consul archive is converted first; a record that cannot be converted fails the restore unless `allow-loss` is set.
pub(crate) fn restore<'a>(ctx: &'a Ctx<'a>, body: Incoming) -> ReplyFuture<'a> {
    Box::pin(async move {
        if ctx.params.has("stale") {
            return Err(HttpError::internal("stale not allowed for restore"));
        }
        let allow_loss = allows_loss(ctx)?;
        let (dc, token) = (ctx.datacenter(), ctx.token());
        if dc.is_some() {
            // Check that the datacenter is reachable before the client uploads gigabytes.
            ctx.agent().raft_leader(dc.as_deref()).await?;
        }
        let (sender, chunks) = mpsc::channel(1);
        let source = async {
            let losses = receive(body, allow_loss, sender).await?;
            match summary(&losses) {
                (count @ 1.., list) if !allow_loss => Err(HttpError::bad_request(format!(
                    "nothing was changed: {count} of the snapshot's records cannot be restored. Fix them in Consul, or drop them \
                     with -allow-loss (?allow-loss in the API):{list}"
                ))),
                _ => Ok(losses),
            }
        };
        let restore = Restore::new(&*ctx.server.submit, dc.as_deref(), &token, ctx.agent().fresh_id());
        let losses = restore.run(chunks, source).await.map_err(|error| match error {
            RestoreError::Source(error) => error,
            RestoreError::Request(RequestError::Refused(why)) => {
                HttpError::internal(format!("failed to restore the snapshot: {why}"))
            }
            RestoreError::Request(error) => HttpError::from(error),
        })?;
        let (count, list) = summary(&losses);
        if count > 0 {
            losses.iter().for_each(|loss| tracing::warn!(%loss, "records of the snapshot were not restored"));
            let text = format!("{count} of the snapshot's records could not be restored:{list}\n");
            return Ok(Reply::new(http::StatusCode::OK, Content::Text, text));
        }
        Ok(Reply::new(http::StatusCode::OK, Content::Other("application/octet-stream"), Bytes::new()))
    })
}

pub(super) fn allows_loss(ctx: &Ctx<'_>) -> Result<bool, HttpError> {
    match ctx.params.get("allow-loss") {
        "" | "true" => Ok(ctx.params.has("allow-loss")),
        "false" => Ok(false),
        _ => Err(HttpError::bad_request("Invalid value for ?allow-loss: use true or false")),
    }
}

/// Passes the state in the `archive` that arrives to `send`, as a restore does, and describes the records that cannot be converted. It blocks.
///
/// # Errors
/// The archive is corrupt, or `send` fails.
pub fn unpack_snapshot(
    archive: mpsc::Receiver<Bytes>,
    allow_loss: bool,
    send: &mut dyn FnMut(Bytes) -> io::Result<()>,
) -> io::Result<Vec<String>> {
    let losses = unpack::unpack(BodyReader { body_chunks: archive, now: Bytes::new() }, allow_loss, send)?;
    Ok(losses.iter().filter(|loss| loss.count > 0).map(Loss::to_string).collect())
}

/// Returns how many records of a Consul snapshot cannot be restored, and a bulleted list of the reasons.
fn summary(losses: &[Loss]) -> (u64, String) {
    (losses.iter().map(|loss| loss.count).sum(), losses.iter().map(|loss| format!("\n- {loss}")).collect())
}

/// Unpacks an archive into `chunks` while it arrives.
async fn receive(
    mut body: Incoming,
    allow_loss: bool,
    chunks: mpsc::Sender<Bytes>,
) -> Result<Vec<Loss>, HttpError> {
    let (body_chunks, arrived) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let verified = tokio::task::spawn_blocking(move || {
        let send = |chunk| chunks.blocking_send(chunk).map_err(|_ended| io::ErrorKind::BrokenPipe.into());
        unpack::unpack(BodyReader { body_chunks: arrived, now: Bytes::new() }, allow_loss, send)
    });
    loop {
        let frame = match tokio::time::timeout(UPLOAD_IDLE_TIMEOUT, body.frame()).await {
            Err(_elapsed) => {
                let text = "Request body did not arrive in time";
                return Err(HttpError::new(http::StatusCode::REQUEST_TIMEOUT, text));
            }
            Ok(None) => break,
            Ok(Some(Err(e))) => {
                return Err(HttpError::bad_request(format!("Request body cannot be read: {e}")));
            }
            Ok(Some(Ok(frame))) => frame,
        };
        // Ignore a send error, which means that the unpacker has found corruption.
        // Keep reading the body, so that the client gets the error response.
        if let Ok(data) = frame.into_data() {
            let _broken = body_chunks.send(data).await;
        }
    }
    drop(body_chunks);
    let read_error =
        |e: &dyn std::fmt::Display| HttpError::internal(format!("failed to read snapshot file: {e}"));
    match verified.await {
        Ok(Ok(unpacked)) => Ok(unpacked),
        Ok(Err(e)) => Err(read_error(&e)),
        Err(e) => Err(read_error(&e)),
    }
}

/// A blocking reader over the received body chunks.
struct BodyReader {
    body_chunks: mpsc::Receiver<Bytes>,
    now: Bytes,
}

impl Read for BodyReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while !self.now.has_remaining() {
            match self.body_chunks.blocking_recv() {
                Some(next) => self.now = next,
                None => return Ok(0),
            }
        }
        let n = self.now.remaining().min(to.len());
        self.now.copy_to_slice(&mut to[..n]);
        Ok(n)
    }
}
