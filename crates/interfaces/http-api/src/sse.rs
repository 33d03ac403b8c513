//! `?watch=sse`: a read that goes on, as server-sent events (HTML Living Standard, section 9.2).
//!
//! ```text
//! id: 42            index of the answer: send it back as `Last-Event-ID`, or as `index=`, to go on after it
//! event: change
//! data: [...]       the answer's body, on one line; `null` when there is nothing
//! ```
//! A line that begins with `:` says that the connection lives. A failure comes as `event: error` with a JSON object that has the
//! text; the watch goes on after it, unless the token lacks a permission or is gone. Of `/v1/event/list` each user event is told by itself, as `event: fire` with its own id.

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
use rpc::{Pace, Poller};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use types::{
    SecretToken, Str, Tenancy,
    changes::ChangesQuery,
    event::UserEvent,
    query::{Query, QueryResult},
};

/// Longest silence.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Pauses after failures.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
/// Events that wait for a slow reader. What it misses meanwhile is told by the next one.
const AHEAD: usize = 1;

/// Begins a stream of the answers of a read.
///
/// # Errors
/// The read has no body that fits on a line, or its resume index is no number.
pub(crate) fn stream(ctx: &Ctx<'_>, mut plan: Read) -> Result<Reply, HttpError> {
    if matches!(plan.shape, Shape::KvRaw | Shape::Pem) {
        return Err(HttpError::bad_request("watch=sse cannot show a raw value"));
    }
    if matches!(plan.query, Query::Execute(_)) {
        return Err(HttpError::bad_request(
            "watch=sse cannot follow what is executed: watch the services instead",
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
            |server, events| async move { follow_changes(&server, plan, query, &events).await },
        ));
    }
    Ok(open(ctx, |server, events| async move { follow(&server, plan, &events).await }))
}

/// Begins a stream of user events as they come, those first that came after the one with the id `after`; all that are kept
/// when there is no such event.
pub(crate) fn user_events(ctx: &Ctx<'_>, name: Str, after: Str) -> Reply {
    let token = ctx.token();
    open(ctx, |server, events| async move { follow_events(&server, &name, after, &token, &events).await })
}

/// What is said to any other form of a watch.
pub(crate) fn unknown(watch: &str) -> HttpError {
    let watch = api::decode::quote(watch);
    HttpError::bad_request(format!("Invalid watch value {watch}: only \"sse\" is known"))
}

/// A reply whose body is what `tell` sends. It ends with the client, or the agent.
fn open<F: Future<Output = ()> + Send + 'static>(
    ctx: &Ctx<'_>,
    tell: impl FnOnce(Arc<Shared>, mpsc::Sender<Bytes>) -> F,
) -> Reply {
    let (events, body) = mpsc::channel(AHEAD);
    let stop = ctx.server.tasks.shutdown().clone();
    let gone = events.clone();
    let telling = tell(ctx.server.clone(), events);
    ctx.server.tasks.spawn("watch by events", async move {
        tokio::select! {
            () = stop.wait() => {}
            () = gone.closed() => {}
            () = telling => {}
        }
    });
    let mut reply = Reply::new(StatusCode::OK, Content::Other("text/event-stream"), Bytes::new());
    reply.body = ReplyBody::Stream(body);
    reply.with("cache-control", "no-store").with("x-accel-buffering", "no")
}

async fn follow_events(
    server: &Shared,
    name: &str,
    mut after: Str,
    token: &SecretToken,
    events: &mpsc::Sender<Bytes>,
) {
    loop {
        // Asked for before looking, so that no event between the two is missed.
        let changed = server.agent.events_changed();
        let kept = server.agent.events();
        let caller = match server.agent.caller(token).await {
            Ok(caller) => caller,
            // The token is gone, and with it whom this was told.
            Err(e) => {
                let refused = HttpError::from(e);
                let _ = events.send(error_event(refused.status, refused.text.as_bytes())).await;
                return;
            }
        };
        let scopes = [server.config.load().tenancy.clone(), Tenancy::default()];
        let seen =
            |name: &str| scopes.iter().any(|scope| caller.may(Resource::Event, Level::Read, scope, name));
        let news = kept.iter().position(|e| e.id == after).map_or(0, |at| at + 1);
        for event in &kept[news..] {
            after = event.id.clone();
            if (name.is_empty() || event.name == name)
                && seen(&event.name)
                && events.send(fired(event)).await.is_err()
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

fn fired(event: &UserEvent) -> Bytes {
    let mut out = format!("id: {}\nevent: fire\ndata: ", event.id).into_bytes();
    api::encode::user_event(&mut out, event);
    out.extend_from_slice(b"\n\n");
    out.into()
}

/// Limits the wait of a read to the keep-alive interval, and returns its pacing.
fn paced(plan: &mut Read) -> Poller {
    let wait = plan.options.max_wait.map_or(KEEP_ALIVE, |w| w.min(KEEP_ALIVE));
    plan.options.max_wait = Some(wait);
    let pace = Pace { wait, pause: RETRY.0, pause_max: RETRY.1, gap: Duration::ZERO };
    let seed = ahash::RandomState::new().hash_one(plan.options.min_index);
    Poller::new(pace, seed).resume(plan.options.min_index)
}

/// Streams a change query. After an error it sends all rows again, because the servers may have been recovered in between.
async fn follow_changes(
    server: &Shared,
    mut plan: Read,
    mut query: ChangesQuery,
    events: &mpsc::Sender<Bytes>,
) {
    let mut poller = paced(&mut plan);
    loop {
        query.since = poller.after();
        plan.options.min_index = query.since;
        plan.query = Query::Changes(Box::new(query.clone()));
        let asked = Instant::now();
        let (event, pause) = match server.query.query(plan.query.clone(), plan.options.clone()).await {
            Ok(response) => {
                let index = response.meta.index;
                let changes =
                    if let QueryResult::Changes(changes) = &response.result { Some(changes) } else { None };
                query.epoch = changes.map(|changes| changes.epoch);
                let event = if changes.is_some_and(|changes| changes.is_unchanged()) {
                    // An ID without data is no event, but a client resumes from it.
                    format!("id: {index}\n\n").into()
                } else if let Reply { status: StatusCode::OK, body: ReplyBody::Bytes(body), .. } =
                    plan.show(&response)
                {
                    change_event(index, StatusCode::OK, &body)
                } else {
                    return;
                };
                (event, Some(poller.answered(index, asked.elapsed()).pause))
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

async fn follow(server: &Arc<Shared>, mut plan: Read, events: &mpsc::Sender<Bytes>) {
    let mut told = plan.options.min_index;
    let mut poller = paced(&mut plan);
    loop {
        plan.options.min_index = poller.after();
        let asked = Instant::now();
        let reply = match read::begin(server, &plan, false) {
            read::Begun::Done(reply) => reply,
            read::Begun::Ask(version) => read::ask(server, &plan, version, false).await,
        };
        let index = reply.meta.map_or(0, |m| m.meta.index.max(1));
        let failed = !(reply.status.is_success() || reply.status == StatusCode::NOT_FOUND);
        let event = match &reply.body {
            ReplyBody::Bytes(body) if failed => error_event(reply.status, body),
            ReplyBody::Bytes(_) if index == told => Bytes::from_static(b":\n\n"),
            ReplyBody::Bytes(body) => change_event(index, reply.status, body),
            ReplyBody::Stream(_) | ReplyBody::Whole(_) => return,
        };
        let pause = if failed {
            poller.failed()
        } else {
            // An index that went back belongs to another state, or to something that is gone: it was told anew.
            told = index;
            poller.answered(index, asked.elapsed()).pause
        };
        // Who may not see it, or not any more, is not told more by asking again.
        if events.send(event).await.is_err() || reply.status == StatusCode::FORBIDDEN {
            return;
        }
        tokio::time::sleep(pause).await;
    }
}

fn change_event(index: u64, status: StatusCode, body: &[u8]) -> Bytes {
    // Compact JSON has no line ends; an absent thing has no body.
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
