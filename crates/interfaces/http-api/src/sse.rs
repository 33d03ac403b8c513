//! `?watch=sse`: streams the results of a blocking query as server-sent events (HTML Living Standard, section 9.2).
//!
//! ```text
//! id: 42            the response's index; send it as `Last-Event-ID` or `index=` to resume the stream
//! event: change
//! data: [...]       the response body on one line, or `null` if the object does not exist
//! ```
//! A line that begins with `:` is a keep-alive. A failure is sent as `event: error` with the message in a JSON object, and the
//! watch continues unless the token lacks a permission or was deleted. `/v1/event/list` sends each user event separately, as
//! `event: fire` with the event's ID.

use crate::{
    context::Ctx,
    error::HttpError,
    read,
    read::Read,
    reply::{Content, Reply, ReplyBody},
    shape::Shape,
    shared::Shared,
};
use acl::{Level, Resource};
use bytes::Bytes;
use http::StatusCode;
use overload::current;
use rpc::{Pace, Poller};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use types::{
    SecretToken, Str, Tenancy,
    changes::ChangesQuery,
    event::UserEvent,
    query::{Query, QueryResult},
};

/// Maximum interval between writes to an idle stream.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Initial and maximum backoff after a failed query.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
/// The number of events buffered for a slow client. A full buffer loses no change, because the next event includes everything since the
/// last one.
const EVENT_BUFFER: usize = 1;

/// Starts an event stream with the results of a read.
///
/// # Errors
/// The read's body does not fit on one line, or the resume index is not a number.
pub(crate) fn stream(ctx: &Ctx<'_>, mut plan: Read) -> Result<Reply, HttpError> {
    if matches!(plan.shape, Shape::KvRaw | Shape::Pem) {
        return Err(HttpError::bad_request("watch=sse cannot show a raw value"));
    }
    if matches!(plan.query, Query::Execute(_)) {
        return Err(HttpError::bad_request(
            "watch=sse does not support executing prepared queries: watch the services instead",
        ));
    }
    if let Some(id) = ctx.header("last-event-id") {
        let index = id.trim().parse();
        plan.options.min_index = index.map_err(|_e| HttpError::bad_request("Invalid Last-Event-ID"))?;
    }
    if let Query::Changes(query) = &plan.query {
        let query =
            ChangesQuery { since: plan.options.min_index, relist: true, ..ChangesQuery::clone(query) };
        return Ok(open(
            ctx,
            |server, events| async move { stream_changes(&server, plan, query, &events).await },
        ));
    }
    Ok(open(ctx, |server, events| async move { stream_results(&server, plan, &events).await }))
}

/// Starts a stream of user events. It first replays the retained events after the ID `after`, or all of them if that ID is unknown.
pub(crate) fn user_events(ctx: &Ctx<'_>, name: Str, after: Str) -> Reply {
    let token = ctx.token();
    open(
        ctx,
        |server, events| async move { stream_user_events(&server, &name, after, &token, &events).await },
    )
}

/// The error for a `watch` value other than `sse`.
pub(crate) fn unknown(watch: &str) -> HttpError {
    let watch = api::decode::quote(watch);
    HttpError::bad_request(format!("Invalid watch value {watch}: only \"sse\" is known"))
}

/// The way to a client.
struct Events(mpsc::Sender<Bytes>);

/// The stream has ended.
struct Ended;

impl Events {
    /// Ends the stream with an error if there is no room for the event. The client then resumes from the last one that it has.
    async fn send(&self, event: Bytes) -> Result<(), Ended> {
        current::respond(event.len(), false);
        let (event, outcome) = match current::hold(event).map_err(HttpError::from) {
            Ok(event) => (event, Ok(())),
            Err(shed) => (error_event(shed.status, shed.text.as_bytes()), Err(Ended)),
        };
        self.0.send(event).await.map_or(Err(Ended), |()| outcome)
    }
}

/// Builds a reply that streams the events sent by `produce`, until the client disconnects or the agent shuts down.
fn open<F: Future<Output = ()> + Send + 'static>(
    ctx: &Ctx<'_>,
    produce: impl FnOnce(Arc<Shared>, Events) -> F,
) -> Reply {
    let (events, body) = mpsc::channel(EVENT_BUFFER);
    let stop = ctx.server.tasks.shutdown().clone();
    let client = events.clone();
    let producer = produce(ctx.server.clone(), Events(events));
    ctx.server.spawn_watch("SSE watch", async move {
        tokio::select! {
            () = stop.wait() => {}
            () = client.closed() => {}
            () = producer => {}
        }
    });
    let mut reply = Reply::new(StatusCode::OK, Content::Other("text/event-stream"), Bytes::new());
    reply.body = ReplyBody::Stream(body);
    reply.with("cache-control", "no-store").with("x-accel-buffering", "no")
}

async fn stream_user_events(
    server: &Shared,
    name: &str,
    mut after: Str,
    token: &SecretToken,
    events: &Events,
) {
    loop {
        // Subscribe before reading, so that no event in between is missed.
        let changed = server.agent.events_changed();
        let retained = server.agent.events();
        let caller = match server.agent.caller(token).await {
            Ok(caller) => caller,
            // The token no longer resolves, so end the stream.
            Err(e) => {
                let error = HttpError::from(e);
                let _ = events.send(error_event(error.status, error.text.as_bytes())).await;
                return;
            }
        };
        let scopes = [server.config.load().tenancy.clone(), Tenancy::default()];
        let is_readable =
            |name: &str| scopes.iter().any(|scope| caller.may(Resource::Event, Level::Read, scope, name));
        let first_new = retained.iter().position(|e| e.id == after).map_or(0, |at| at + 1);
        for event in &retained[first_new..] {
            after = event.id.clone();
            if (name.is_empty() || event.name == name)
                && is_readable(&event.name)
                && events.send(fire_event(event)).await.is_err()
            {
                return;
            }
        }
        if tokio::time::timeout(KEEP_ALIVE, changed).await.is_err()
            && events.send(Bytes::from_static(b":\n\n")).await.is_err()
        {
            return;
        }
    }
}

fn fire_event(event: &UserEvent) -> Bytes {
    let mut out = format!("id: {}\nevent: fire\ndata: ", event.id).into_bytes();
    api::encode::user_event(&mut out, event);
    out.extend_from_slice(b"\n\n");
    out.into()
}

/// Caps a read's blocking time at the keep-alive interval, and returns the poller that paces its queries.
fn paced(plan: &mut Read) -> Poller {
    let wait = plan.options.max_wait.map_or(KEEP_ALIVE, |w| w.min(KEEP_ALIVE));
    plan.options.max_wait = Some(wait);
    let pace = Pace { wait, pause: BACKOFF.0, pause_max: BACKOFF.1, gap: Duration::ZERO };
    let seed = ahash::RandomState::new().hash_one(plan.options.min_index);
    Poller::new(pace, seed).resume(plan.options.min_index)
}

/// Streams the results of a `/v1/changes` query. After an error it resends all rows, because the servers' state may have been replaced.
async fn stream_changes(server: &Shared, mut plan: Read, mut query: ChangesQuery, events: &Events) {
    let mut poller = paced(&mut plan);
    loop {
        query.since = poller.after();
        plan.options.min_index = query.since;
        plan.query = Query::Changes(Box::new(query.clone()));
        let started = Instant::now();
        let (event, pause) = match server.query.query(plan.query.clone(), plan.options.clone()).await {
            Ok(response) => {
                let index = response.meta.index;
                let changes =
                    if let QueryResult::Changes(changes) = &response.result { Some(changes) } else { None };
                query.epoch = changes.map(|changes| changes.epoch);
                let event = if changes.is_some_and(|changes| changes.is_unchanged()) {
                    // Send only the event ID. The client dispatches no event for it, but resumes from that ID after a reconnect.
                    format!("id: {index}\n\n").into()
                } else if let Reply { status: StatusCode::OK, body: ReplyBody::Bytes(body), .. } =
                    plan.show(&response)
                {
                    change_event(index, StatusCode::OK, &body)
                } else {
                    return;
                };
                (event, Some(poller.answered(index, started.elapsed()).pause))
            }
            Err(error) => {
                let error = HttpError::from(error);
                let pause = (error.status != StatusCode::FORBIDDEN).then(|| poller.failed());
                (error_event(error.status, error.text.as_bytes()), pause)
            }
        };
        match (events.send(event).await, pause) {
            (Ok(()), Some(Duration::ZERO)) => {}
            (Ok(()), Some(pause)) => tokio::time::sleep(pause).await,
            _ => return,
        }
    }
}

async fn stream_results(server: &Arc<Shared>, mut plan: Read, events: &Events) {
    let mut last_sent = plan.options.min_index;
    // A restore into new servers can give other rows the same index.
    let (hasher, mut last_hash) = (ahash::RandomState::new(), None);
    let mut is_known = |body: &Bytes| {
        let hash = hasher.hash_one(body);
        last_hash.replace(hash).is_none_or(|last| last == hash)
    };
    let mut poller = paced(&mut plan);
    loop {
        plan.options.min_index = poller.after();
        let started = Instant::now();
        let reply = match read::begin(server, &plan, false) {
            read::Begun::Done(reply) => reply,
            read::Begun::Ask(version) => read::ask(server, &plan, version, false).await,
        };
        let index = reply.meta.map_or(0, |m| m.meta.index.max(1));
        let failed = !(reply.status.is_success() || reply.status == StatusCode::NOT_FOUND);
        let event = match &reply.body {
            ReplyBody::Bytes(body) if failed => error_event(reply.status, body),
            ReplyBody::Bytes(body) if is_known(body) && index == last_sent => Bytes::from_static(b":\n\n"),
            ReplyBody::Bytes(body) => change_event(index, reply.status, body),
            ReplyBody::Stream(_) | ReplyBody::Whole(_) => return,
        };
        let pause = if failed {
            poller.failed()
        } else {
            // Accept an index that went backwards. The state was replaced or the object deleted, and the client must see that as a change.
            last_sent = index;
            poller.answered(index, started.elapsed()).pause
        };
        // End the stream on an ACL denial, because retrying would not help.
        if events.send(event).await.is_err() || reply.status == StatusCode::FORBIDDEN {
            return;
        }
        tokio::time::sleep(pause).await;
    }
}

fn change_event(index: u64, status: StatusCode, body: &[u8]) -> Bytes {
    // Compact JSON fits on one `data` line. A missing object has no body and is sent as `null`.
    let body = if status == StatusCode::NOT_FOUND || body.is_empty() { b"null" } else { body };
    let mut out = format!("id: {index}\nevent: change\ndata: ").into_bytes();
    out.extend_from_slice(body);
    out.extend_from_slice(b"\n\n");
    out.into()
}

fn error_event(status: StatusCode, body: &[u8]) -> Bytes {
    let mut out = format!("event: error\ndata: {{\"Status\":{},\"Error\":", status.as_u16()).into_bytes();
    api::encode::string(&mut out, &String::from_utf8_lossy(body));
    out.extend_from_slice(b"}\n\n");
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_lines() {
        let text = |b: Bytes| String::from_utf8(b.to_vec()).unwrap();
        assert_eq!(text(change_event(7, StatusCode::OK, b"[1]")), "id: 7\nevent: change\ndata: [1]\n\n");
        assert!(text(change_event(7, StatusCode::NOT_FOUND, b"")).ends_with("data: null\n\n"));
        let error = text(error_event(StatusCode::INTERNAL_SERVER_ERROR, b"No \"leader\"\nhere"));
        assert_eq!(error, "event: error\ndata: {\"Status\":500,\"Error\":\"No \\\"leader\\\"\\nhere\"}\n\n");
    }
}
