//! Reads the requests of one connection, and answers each in a task of its own.

use super::{EncodedChanges, Handler, Origin, ServerMeter};
use crate::{
    calls::{UPSTREAM, Upstream},
    conn::read_more,
    envelope::{Body, Envelope},
    facts::Sender,
    link::Link,
    message::{Answer, FRAME_BYTES_MAX, Frame, Kind, Request, Response, take_frame},
    transfer::{Incoming, TransferError},
    weight::value_bytes,
};
use bytes::{Bytes, BytesMut};
use overload::{LARGE_BYTES, Output, Stall, current, top::Usage};
use parking_lot::Mutex;
use runtime::{LogThrottle, Stream};
use std::{
    collections::HashMap,
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tls::Peer;
use tokio::{
    io::ReadHalf,
    task::{AbortHandle, JoinSet},
    time::Instant,
};
use types::{
    RequestError, Str, codec,
    codec::CodecError,
    format::{FORMAT, RELAYED, TAGGED, of_message},
    query::Query,
};

/// Requests in flight on one connection (blocking queries of a busy client agent among them).
const IN_FLIGHT_MAX: usize = 16_384;
/// Urgent requests that may be in flight beyond those.
const URGENT_IN_FLIGHT_MAX: usize = 1024;

/// What the requests of a connection share.
pub(super) struct Connection {
    pub(super) answers: Arc<Link>,
    pub(super) handler: Arc<dyn Handler>,
    pub(super) origin: Origin,
    pub(super) meter: Arc<ServerMeter>,
    pub(super) changes: Arc<EncodedChanges>,
}

/// `carries_log` is set by the first Raft request.
pub(super) async fn read_requests(
    mut read: ReadHalf<Box<dyn Stream>>,
    connection: Arc<Connection>,
    peer: &Peer,
    carries_log: &AtomicBool,
    refuse: impl Fn(&str, &str) -> io::Error,
) -> io::Result<()> {
    let Connection { answers, handler, origin, meter, .. } = &*connection;
    let mut buf = BytesMut::new();
    // Dropped with the connection, which ends what its caller can no longer hear.
    let mut running: JoinSet<u64> = JoinSet::new();
    let mut cancel: HashMap<u64, AbortHandle> = HashMap::new();
    let mut incoming = Incoming::default();
    let mut takes_progress = false;
    let mut stall = Stall::default();
    loop {
        while let Some(frame) = take_frame(&mut buf).map_err(io::Error::other)? {
            if frame.kind == Kind::Ack {
                stall.clear();
            }
            let frame = reassemble(frame, answers, &mut incoming).map_err(io::Error::other)?;
            let Some(Frame { kind, id, payload }) = frame else { continue };
            match kind {
                Kind::Request if payload.is_empty() && id == 0 => {
                    answers.accept_offer();
                    takes_progress = true;
                }
                Kind::Request if payload.len() == 1 => {
                    answers.set_peer_format(of_message(&payload));
                    if answers.peer_format() >= RELAYED {
                        answers.state_format();
                    }
                }
                Kind::Request | Kind::RelayedRequest => {
                    meter.requests.incr();
                    let (relayed, envelope) = match decode(kind, &payload) {
                        Ok((relayed, request)) => {
                            (relayed, Envelope::from(request).decoded_by(answers.peer_format()))
                        }
                        Err(error) => {
                            if let Some((what, why)) = Sender::Agent.refusal(peer) {
                                return Err(refuse(what, why));
                            }
                            connection.fail(id, RequestError::Malformed(error.to_string().into())).await?;
                            continue;
                        }
                    };
                    if let Some((what, why)) = envelope.body.facts().sender.refusal(peer) {
                        return Err(refuse(what, why));
                    }
                    if matches!(envelope.body, Body::AutoConfig(_)) {
                        // This connection has no rate limit for it, and may lack TLS.
                        return Err(io::Error::other("auto_config on an ordinary connection"));
                    }
                    let request = handler.describe(origin.address, relayed, &envelope);
                    let reserve = if request.origin.is_urgent { URGENT_IN_FLIGHT_MAX } else { 0 };
                    if running.len() + answers.backlog() >= IN_FLIGHT_MAX + reserve {
                        handler.governor().count(&request, None, Usage::REFUSAL);
                        connection.fail(id, RequestError::Overloaded).await?;
                        continue;
                    }
                    let upstream = takes_progress.then(|| Upstream { link: answers.clone(), id });
                    // Boxed, or the task of a blocking query would keep the space for it while it waits.
                    let answer = connection.clone().answer(id, Box::new(envelope), payload.len());
                    cancel.insert(
                        id,
                        running.spawn(handler.governor().serve(request, UPSTREAM.scope(upstream, answer))),
                    );
                }
                Kind::RaftRequest => {
                    // Who has no certificate is no server either.
                    if let Some((_, why)) = Sender::Server.refusal(peer) {
                        return Err(refuse("Raft", why));
                    }
                    if !carries_log.swap(true, Relaxed) {
                        meter.raft.incr();
                    }
                    let connection = connection.clone();
                    running.spawn(async move {
                        let answer = connection.handler.handle_raft(payload).await;
                        let _ = connection.answers.send(Kind::RaftResponse, id, answer).await;
                        id
                    });
                }
                Kind::Cancel => {
                    incoming.discard(id);
                    answers.abandon(id);
                    if let Some(task) = cancel.remove(&id) {
                        task.abort();
                    }
                }
                Kind::Response | Kind::RaftResponse | Kind::Fragment | Kind::Ack | Kind::Progress => {
                    return Err(io::Error::other("unexpected answer"));
                }
            }
        }
        let is_sending = answers.backlog() > 0;
        if !is_sending {
            stall.clear();
        }
        tokio::select! {
            n = read_more(&mut read, &mut buf) => if n? == 0 { return Ok(()) },
            // Collecting a finished request can be repeated at any time.
            Some(done) = running.join_next() => if let Ok(id) = done { cancel.remove(&id); },
            () = poll_fn(|cx| stall.poll_expired(cx, handler.governor(), Output::Response)), if is_sending => {
                tracing::warn!(from = %origin.address, "closed an rpc connection: the agent does not read its responses");
                return Ok(());
            }
        }
    }
}

fn decode(kind: Kind, payload: &[u8]) -> Result<(Option<overload::Origin>, Request), CodecError> {
    if kind == Kind::RelayedRequest {
        codec::decode(payload).map(|(origin, request)| (Some(origin), request))
    } else {
        codec::decode(payload).map(|request| (None, request))
    }
}

impl Connection {
    async fn fail(&self, id: u64, error: RequestError) -> io::Result<()> {
        self.meter.errors.incr();
        let refusal = encode_answer(Err(error), self.answers.peer_format());
        self.answers.send(Kind::Response, id, refusal).await.map_err(io::Error::other)
    }

    /// Answers a request of `bytes`, and returns its ID.
    async fn answer(self: Arc<Self>, id: u64, envelope: Box<Envelope>, bytes: usize) -> u64 {
        let renewal = matches!(envelope.body, Body::RenewSession { .. }).then(Instant::now);
        let listing = if let Body::Query { query: Query::Changes(query), .. } = &envelope.body {
            Some(self.handler.governor().hash(&query.listing))
        } else {
            None
        };
        let answer = match self.admit(&envelope.body, bytes).await {
            Ok(()) => self.handler.handle_from(self.origin, *envelope).await,
            Err(shed) => Err(shed),
        };
        if let Some(begun) = renewal {
            self.meter.renewals.record_duration(begun.elapsed());
        }
        let response = self.encode(answer, listing);
        // A closed channel means that the connection is gone.
        let _ = self.answers.send(Kind::Response, id, response).await;
        id
    }

    /// Finds room for a large request, and a turn for a costly one. A query asks for its turn when it runs.
    async fn admit(&self, body: &Body, bytes: usize) -> Result<(), RequestError> {
        // What the cluster needs to operate is never shed, nor is the rest of a restore.
        if body.facts().load.is_none() || (matches!(body, Body::Submit { .. }) && body.area().is_none()) {
            current::exempt();
        }
        if bytes >= LARGE_BYTES {
            current::reserve(bytes)?;
        }
        if let Body::Query { options, .. } = body {
            self.meter.queries.incr();
            return if options.min_index > 0 { current::check_headroom(|| true) } else { Ok(()) };
        }
        current::turn_if_costly(0).await
    }

    /// `listing` is the hash of what a change query follows.
    fn encode(&self, answer: Answer, listing: Option<u64>) -> Bytes {
        if answer.is_err() {
            self.meter.errors.incr();
        }
        let is_refused = answer.as_ref().is_err_and(|error| {
            matches!(error, RequestError::RateLimited(_) | RequestError::Overloaded)
                || types::Denial::of(error) == Some(types::Denial::CaBusy)
        });
        if !matches!(answer, Ok(Response::Query(_))) {
            current::exempt();
        }
        let format = self.answers.peer_format();
        let shared =
            listing.filter(|_| format == FORMAT).and_then(|listing| self.changes.encode(listing, &answer));
        let response = current::hold(shared.unwrap_or_else(|| encode_answer(answer, format)))
            .unwrap_or_else(|shed| encode_answer(Err(shed), format));
        current::respond(response.len(), is_refused);
        response
    }
}

/// Consumes fragments and acknowledgements. Returns any other frame, and a message once its last fragment has arrived.
fn reassemble(frame: Frame, link: &Link, incoming: &mut Incoming) -> Result<Option<Frame>, TransferError> {
    if frame.kind == Kind::Fragment {
        link.fragment_received()?;
        return incoming.add(frame.id, frame.payload);
    }
    if frame.kind == Kind::Ack {
        link.report_queued(link.acknowledged(&frame.payload)?.queued);
        return Ok(None);
    }
    Ok(Some(frame))
}

/// The error in place of an answer that exceeds a message. A write was applied, so it must not be reported as refused.
fn too_large(answer: &Answer) -> RequestError {
    if matches!(answer, Ok(Response::Submit(..))) {
        static LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new());
        if LOG.lock().allows() {
            tracing::warn!("a write was applied, but its result is too large to send to the agent");
        }
        return RequestError::Unknown;
    }
    RequestError::Refused(Str::new_static("answer is too large"))
}

/// Encodes an answer for an agent of format `reader`.
pub(super) fn encode_answer(mut answer: Answer, reader: u8) -> Bytes {
    let value_bytes = answer.as_ref().map_or(0, value_bytes);
    if value_bytes >= FRAME_BYTES_MAX {
        return encode_answer(Err(too_large(&answer)), reader);
    }
    let restrict = |answer: &mut Answer| {
        if let Ok(Response::Query(found)) = answer {
            found.result.restrict_for(reader);
        }
    };
    if let (..5, Ok(Response::AutopilotUpgrade(both))) = (reader, &answer) {
        answer = Ok(Response::Autopilot(both.0.clone()));
    }
    // An older agent can also misread an entry without tagged fields.
    if reader < FORMAT {
        restrict(&mut answer);
    }
    // A buffer that grows leaves twice its size to the allocator.
    let mut encoded = codec::encode_sized(value_bytes + value_bytes / 8, &answer);
    if encoded.as_ref().is_ok_and(|bytes| of_message(bytes) >= TAGGED) {
        restrict(&mut answer);
        encoded = codec::encode_for(reader, &answer);
    }
    let refuse = |why: Str| encode_answer(Err(RequestError::Refused(why)), reader);
    match encoded {
        Ok(b) if b.len() < FRAME_BYTES_MAX - 16 => b.into(),
        Ok(_) => encode_answer(Err(too_large(&answer)), reader),
        // The write was applied, so it must not be reported as failed.
        Err(_) if matches!(answer, Ok(Response::Submit(..))) => {
            encode_answer(Err(RequestError::Unknown), reader)
        }
        Err(error @ CodecError::Critical(..)) => {
            // Older agents log the failure of a watch only at the debug level.
            static LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new());
            if LOG.lock().allows() {
                tracing::warn!(%error, "refused a read of an agent that is too old to enforce the result; upgrade the agents");
            }
            refuse(error.to_string().into())
        }
        Err(e) => codec::encode(&Answer::Err(RequestError::Malformed(Str::from(e.to_string()))))
            .unwrap_or_default()
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{
        command::CommandResponse,
        record::KvEntry,
        txn::{TxnAnswer, TxnResult},
    };

    #[test]
    fn an_applied_write_is_not_refused_for_the_size_of_its_result() {
        let entry = Arc::new(KvEntry {
            key: "large".into(),
            flags: 0,
            value: vec![0; 1 << 20].into(),
            session: None,
            lock_index: 0,
            tenancy: Default::default(),
            index: Default::default(),
        });
        let results = vec![TxnResult::Kv(entry, true); FRAME_BYTES_MAX >> 20];
        let response = CommandResponse::Txn(Box::new(TxnAnswer { results, errors: Vec::new() }));
        let encoded = encode_answer(Ok(Response::Submit(1, response)), FORMAT);
        assert!(matches!(codec::decode::<Answer>(&encoded), Ok(Err(RequestError::Unknown))));
    }
}
