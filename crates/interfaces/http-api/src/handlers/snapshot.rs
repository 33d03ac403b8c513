//! `/v1/snapshot`

mod unpack;

use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    reply::{Content, MetaHeaders, Reply, ReplyBody},
};
use bytes::{Buf, Bytes};
use consul_snapshot::Loss;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use rpc::{Restore, RestoreError};
use runtime::BoxFuture;
use std::{
    io::{self, Read},
    time::Duration,
};
use tokio::sync::mpsc;
use types::{
    RequestError,
    query::{Consistency, QueryMeta},
};

/// How long a client may be silent while it sends an archive.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Pieces of a body that wait to be looked at.
const AHEAD: usize = 8;

pub(crate) fn save<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let options = query_options(ctx, Family::Other)?;
        let stale = options.consistency == Consistency::Stale;
        let (head, pieces) =
            ctx.agent().snapshot(options.datacenter.as_deref(), stale, options.token).await?;
        let mut reply = Reply::new(http::StatusCode::OK, Content::Other("application/x-gzip"), Bytes::new());
        reply.body = ReplyBody::Whole(pieces);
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

/// Replaces the state of a datacenter by an archive. Its state is sent on while it arrives, and committed once the whole archive is
/// verified, so a broken archive changes nothing. Consul's archives are converted first; records that cannot be carried refuse the
/// restore unless `allow-loss` is set.
pub(crate) fn restore<'a>(ctx: &'a Ctx<'a>, body: Incoming) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        if ctx.params.has("stale") {
            return Err(HttpError::internal("stale not allowed for restore"));
        }
        let allow_loss = match ctx.params.get("allow-loss") {
            "" | "true" => ctx.params.has("allow-loss"),
            "false" => false,
            _ => return Err(HttpError::bad_request("Invalid value for ?allow-loss: use true or false")),
        };
        let (dc, token) = (ctx.datacenter(), ctx.token());
        if dc.is_some() {
            // Before gigabytes are sent for a datacenter that is not there.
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

/// The number of lost records, and a list of the reasons.
fn summary(losses: &[Loss]) -> (u64, String) {
    (losses.iter().map(|loss| loss.count).sum(), losses.iter().map(|loss| format!("\n- {loss}")).collect())
}

/// Unpacks an archive into `chunks` while it arrives.
async fn receive(
    mut body: Incoming,
    allow_loss: bool,
    chunks: mpsc::Sender<Bytes>,
) -> Result<Vec<Loss>, HttpError> {
    let (pieces, arrived) = mpsc::channel(AHEAD);
    let verified = tokio::task::spawn_blocking(move || {
        let send = |chunk| chunks.blocking_send(chunk).map_err(|_ended| io::ErrorKind::BrokenPipe.into());
        unpack::unpack(Arrived { pieces: arrived, now: Bytes::new() }, allow_loss, send)
    });
    loop {
        let frame = match tokio::time::timeout(SILENCE_MAX, body.frame()).await {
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
        // Once it is known to be broken nobody takes more of it; the rest is read so that the client sees why.
        if let Ok(data) = frame.into_data() {
            let _broken = pieces.send(data).await;
        }
    }
    drop(pieces);
    let told = |e: &dyn std::fmt::Display| HttpError::internal(format!("failed to read snapshot file: {e}"));
    match verified.await {
        Ok(Ok(unpacked)) => Ok(unpacked),
        Ok(Err(e)) => Err(told(&e)),
        Err(e) => Err(told(&e)),
    }
}

/// What has arrived of a body, for a thread that reads.
struct Arrived {
    pieces: mpsc::Receiver<Bytes>,
    now: Bytes,
}

impl Read for Arrived {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while !self.now.has_remaining() {
            match self.pieces.blocking_recv() {
                Some(next) => self.now = next,
                None => return Ok(0),
            }
        }
        let n = self.now.remaining().min(to.len());
        self.now.copy_to_slice(&mut to[..n]);
        Ok(n)
    }
}
