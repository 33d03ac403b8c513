//! `/v1/snapshot`

mod pipeline;

use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    reply::{Content, MetaHeaders, Reply, ReplyBody},
};
use archive::Limits;
use bytes::{Buf, Bytes};
use consul_snapshot::Loss;
use futures_util::Stream;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use rpc::SnapshotVerifier;
use runtime::BoxFuture;
use std::{
    fs::File,
    io::{self, Read, Seek, Write as _},
    time::Duration,
};
use tokio::sync::mpsc;
use types::{
    RequestError,
    command::Command,
    query::{Consistency, QueryMeta},
};

/// Bytes of the state that go into one entry of the log. With its header an entry stays below 512 KiB, so two fit a
/// replication request and the allocator reuses its buffer.
const PIECE_BYTES: usize = 511 << 10;
/// Buffer of the temporary file. Larger writes bypass it.
const WRITE_BYTES: usize = 64 << 10;
/// Bytes of a state that the servers take.
const STATE_BYTES_MAX: u64 = 16 << 30;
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

/// Replaces the state of a datacenter by an archive. All of it is received and verified before anything is sent on, and the
/// servers replace their state when the last piece has come, so a broken archive changes nothing. Consul's archives are converted
/// first; records that cannot be carried refuse the restore unless `allow-loss` is set.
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
        let (state, losses) = receive(body).await?;
        let count: u64 = losses.iter().map(|loss| loss.count).sum();
        let list: String = losses.iter().map(|loss| format!("\n- {loss}")).collect();
        if count > 0 && !allow_loss {
            return Err(HttpError::bad_request(format!(
                "nothing was changed: {count} of the snapshot's records cannot be restored. Fix them in Consul, or drop them \
                 with -allow-loss (?allow-loss in the API):{list}"
            )));
        }
        let id = ctx.agent().fresh_id();
        let (dc, token) = (dc.as_deref(), &token);
        let send = |command| async move { ctx.server.submit.submit(dc, token, command).await.map(drop) };
        let failed = |error| match error {
            RequestError::Refused(why) => {
                HttpError::internal(format!("failed to restore the snapshot: {why}"))
            }
            other => HttpError::from(other),
        };
        let stage = |at, data| send(Command::RestoreChunk { id: id.clone(), at, data });
        let chunks = pipeline::submit(chunks_of(state), stage).await.map_err(failed)?;
        send(Command::RestoreCommit { id, chunks }).await.map_err(failed)?;
        tracing::info!(chunks, "the state was replaced by a snapshot");
        if count > 0 {
            losses.iter().for_each(|loss| tracing::warn!(%loss, "records of the snapshot were not restored"));
            let text = format!("{count} of the snapshot's records could not be restored:{list}\n");
            return Ok(Reply::new(http::StatusCode::OK, Content::Text, text));
        }
        Ok(Reply::new(http::StatusCode::OK, Content::Other("application/octet-stream"), Bytes::new()))
    })
}

/// A state in Praetor's format: its first bytes, then an unnamed temporary file.
type State = io::Chain<io::Cursor<Vec<u8>>, File>;

/// Verifies an archive and stores its state. Also returns the records of a Consul snapshot that the state lacks.
fn unpack(archive: impl Read) -> io::Result<(State, Vec<Loss>)> {
    let mut out = io::BufWriter::with_capacity(WRITE_BYTES, tempfile::tempfile()?);
    let limits = Limits { state_bytes_max: STATE_BYTES_MAX };
    let read = archive::read_with(archive, limits, |state| {
        if consul_snapshot::is_consul(state)? {
            let converted = consul_snapshot::convert(state, &mut out, |method, rules| {
                auth_methods::Logins::check_stored(method, rules).map_err(|e| e.to_string())
            });
            return converted.map(Some).map_err(io::Error::other);
        }
        let mut verifier = SnapshotVerifier::new(&mut out);
        // Unlike `io::copy`, this passes on the reader's whole buffer at once.
        while let bytes @ [_, ..] = state.fill_buf()? {
            verifier.write_all(bytes)?;
            let len = bytes.len();
            state.consume(len);
        }
        verifier.finish().map(|_out| None).map_err(io::Error::other)
    });
    let (head, losses) = match read.map_err(io::Error::other)? {
        (meta, Some(converted)) => (converted.head(meta.index).map_err(io::Error::other)?, converted.losses),
        (_, None) => Default::default(),
    };
    let mut file = out.into_inner()?;
    file.rewind()?;
    Ok((Read::chain(io::Cursor::new(head), file), losses))
}

/// Unpacks an archive while it arrives.
async fn receive(mut body: Incoming) -> Result<(State, Vec<Loss>), HttpError> {
    let (pieces, arrived) = mpsc::channel(AHEAD);
    let verified =
        tokio::task::spawn_blocking(move || unpack(Arrived { pieces: arrived, now: Bytes::new() }));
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

/// Reads a state on blocking threads, and closes its file there.
fn chunks_of(state: State) -> impl Stream<Item = io::Result<Bytes>> {
    futures_util::stream::try_unfold(state, |mut state| async move {
        let read = move || -> io::Result<Option<(Bytes, State)>> {
            let mut chunk = Vec::with_capacity(PIECE_BYTES);
            Read::by_ref(&mut state).take(PIECE_BYTES as u64).read_to_end(&mut chunk)?;
            Ok((!chunk.is_empty()).then(|| (chunk.into(), state)))
        };
        tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?
    })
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
