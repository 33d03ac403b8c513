//! What the code that serves a request may ask for. Outside a request, nothing waits and nothing is refused.
//!
//! A *turn* lasts until the request next waits for anything. During it, the request runs beside the runtime's workers.

use crate::{
    Admitted, LARGE_BYTES, Name, Origin, Places, Request, Write,
    memory::MODEST_BYTES,
    ticket::{BLOCKING_WAIT_MAX, Ticket, WAIT_MAX, with},
};
use bytes::Bytes;
use std::{
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::Instant;
use types::RequestError;

/// The size from which a response is encoded in a lane.
const COSTLY_BYTES: usize = 1 << 20;
/// How long divisible work runs before it asks for a turn.
const FIRST_SLICE: Duration = Duration::from_millis(1);
/// How long it then runs in each turn.
const SLICE: Duration = Duration::from_millis(10);
/// A request is also in memory decoded, as a log entry, as messages and often in its response. The allocator keeps freed copies for a moment.
const REQUEST_COPIES: usize = 8;
/// How often a waiting request looks whether there is room.
const ROOM_INTERVAL: Duration = Duration::from_millis(50);
const TOO_MANY_WRITES: &str = "too many costly writes in progress";
const NO_ROOM: &str = "no memory for more requests and responses in flight";

/// Completes the description of the request, before it first waits.
pub fn describe(complete: impl FnOnce(&mut Request)) {
    with(|ticket| complete(&mut ticket.request));
}

/// The request, for a task that goes on with its work.
pub fn request() -> Option<Request> {
    with(|ticket| ticket.request.clone())
}

/// The origin of the request, for the server that it is forwarded to.
pub fn origin() -> Option<Origin> {
    with(|ticket| ticket.request.origin.clone())
}

/// A hash that is equal for the requests of one caller.
pub fn caller() -> Option<u64> {
    with(|ticket| ticket.caller())
}

/// Says what the request is about. The first name counts.
pub fn name(name: impl FnOnce() -> Option<Name>) {
    with(|ticket| {
        if ticket.name.is_none() && ticket.blocked_in.is_none() {
            ticket.name = name();
        }
    });
}

/// Counts bytes of the response, and whether a limit has refused the request.
pub fn respond(bytes: usize, is_refused: bool) {
    with(|ticket| {
        ticket.uncounted.bytes += bytes as u64;
        ticket.uncounted.refused |= u64::from(is_refused);
    });
}

/// Counts work that another task has done for the request.
pub fn charge(cost: Duration) {
    with(|ticket| ticket.charge(cost));
}

/// Exempts the rest of the request from being shed. A write must do so before it can take effect, because a refusal says that it did not.
pub fn exempt() {
    with(|ticket| ticket.is_exempt = true);
}

/// Applies the verdict of a limit, unless the request is urgent and its caller has some reserve left.
///
/// # Errors
/// That of the limit.
pub fn within_limit(verdict: Result<(), RequestError>) -> Result<(), RequestError> {
    let is_spared = |ticket: &mut Ticket| ticket.request.origin.is_urgent && ticket.is_spared();
    verdict.or_else(|refusal| if with(is_spared) == Some(true) { Ok(()) } else { Err(refusal) })
}

/// Refuses the request if it would take lasting memory while the agent is at its limit. `grows` is asked only then.
///
/// # Errors
/// The request is shed.
pub fn check_headroom(grows: impl FnOnce() -> bool) -> Result<(), RequestError> {
    let is_full = with(|ticket| ticket.governor.memory.headroom(Instant::now()) == 0) == Some(true);
    if is_full && grows() {
        with(|ticket| ticket.shed("the agent is near its memory limit")).unwrap_or(Ok(()))
    } else {
        Ok(())
    }
}

/// Whether requests of this kind were costly, and this one has no turn.
pub fn needs_turn() -> bool {
    with(|ticket| !ticket.has_turn && !ticket.expected_cost().is_zero()) == Some(true)
}

/// How long divisible work may run before it calls [`next_turn`]. `None` for as long as it takes.
pub fn slice() -> Option<Duration> {
    with(|ticket| if ticket.has_turn { SLICE } else { FIRST_SLICE })
}

fn poll_turn(cx: &Context<'_>) -> Poll<Result<(), RequestError>> {
    let poll = |ticket: &mut Ticket| match ticket.has_turn && !ticket.is_yielding {
        true => Poll::Ready(ticket.begin_turn()),
        false => ticket
            .ask_for_turn(cx.waker())
            .map_or_else(|refusal| Poll::Ready(Err(refusal)), |()| Poll::Pending),
    };
    with(poll).unwrap_or(Poll::Ready(Ok(())))
}

/// Waits for a turn if requests of this kind were costly, or if the work ahead is on as many `bytes` as a costly response has.
///
/// # Errors
/// The request is shed.
pub fn turn_if_costly(bytes: usize) -> impl Future<Output = Result<(), RequestError>> {
    let is_costly = bytes >= COSTLY_BYTES || needs_turn();
    poll_fn(move |cx| if is_costly { poll_turn(cx) } else { Poll::Ready(Ok(())) })
}

/// The size of the request's body, or zero unless it is large.
pub fn request_bytes() -> usize {
    with(|ticket| ticket.reservation.as_ref().map_or(0, |held| held.bytes as usize / REQUEST_COPIES))
        .unwrap_or(0)
}

/// Waits for a turn if a write or its result has as many `bytes` as a costly response.
pub async fn turn_for_write(bytes: usize) {
    if bytes >= COSTLY_BYTES {
        exempt();
        // It is exempt, so this cannot fail.
        let _turn = poll_fn(|cx| poll_turn(cx)).await;
    }
}

/// Waits until the leader's log has room for the request's write. Urgent requests and small values do not wait, and get `None`.
///
/// # Errors
/// The request is shed, even if it is exempt. Call this before the write is proposed.
pub async fn admit_write(write: Write) -> Result<Option<Admitted>, RequestError> {
    let queue = with(|ticket| {
        let waits = !ticket.request.origin.is_urgent && (write != Write::Key || ticket.reservation.is_some());
        waits.then(|| (ticket.governor.clone(), ticket.caller()))
    });
    let Some((governor, caller)) = queue.flatten() else { return Ok(None) };
    let learned = || with(|ticket| ticket.expected_cost()).unwrap_or_default();
    let admitted = governor.writes.admit(caller, move || write.estimate(request_bytes(), learned()));
    match Box::pin(tokio::time::timeout(WAIT_MAX, admitted)).await {
        Ok(admitted) => Ok(admitted),
        Err(_elapsed) => with(|ticket| ticket.refuse(TOO_MANY_WRITES)).map_or(Ok(None), Err),
    }
}

/// Waits until the caller may forward a write to `datacenter` that returns the values of up to `keys`. Those arrive unasked for room.
///
/// # Errors
/// As [`admit_write`].
pub async fn admit_forwarded(
    datacenter: Option<&str>,
    keys: u32,
) -> Result<Option<Places<u64>>, RequestError> {
    let Some((governor, caller)) = with(|ticket| (ticket.governor.clone(), ticket.caller())) else {
        return Ok(None);
    };
    let admitted = governor.writes.admit_forwarded(governor.hash((caller, datacenter)), keys);
    match Box::pin(tokio::time::timeout(WAIT_MAX, admitted)).await {
        Ok(places) => Ok(Some(places)),
        Err(_elapsed) => with(|ticket| ticket.refuse(TOO_MANY_WRITES)).map_or(Ok(None), Err),
    }
}

/// Counts the result of a write towards the memory budget, until the request ends. `bytes` estimates it, if the caller has any room.
///
/// # Errors
/// As [`admit_write`].
pub fn reserve_result(bytes: impl FnOnce() -> usize) -> Result<(), RequestError> {
    let check = |bytes| {
        let checked =
            with(|ticket| match ticket.governor.memory.has_room(ticket.caller(), bytes, Instant::now()) {
                true => Ok(()),
                false => Err(ticket.refuse(NO_ROOM)),
            });
        checked.unwrap_or(Ok(()))
    };
    // A small result needs no room, so this spares the estimate only to a caller that holds something already.
    if with(|ticket| ticket.governor.memory.holds(ticket.caller())) == Some(true) {
        check(0)?;
    }
    let bytes = bytes();
    if bytes >= LARGE_BYTES {
        check(bytes)?;
        with(|ticket| grow_kept(ticket, bytes));
    }
    Ok(())
}

/// Ends the current turn, if there is one, and waits for the next.
///
/// # Errors
/// The request is shed, which happens only before its first turn.
pub fn next_turn() -> impl Future<Output = Result<(), RequestError>> {
    with(|ticket| ticket.is_yielding = ticket.has_turn);
    poll_fn(|cx| poll_turn(cx))
}

/// Whether a response of about `bytes` can be encoded without [`prepare`].
pub fn is_prepared(bytes: usize) -> bool {
    bytes < LARGE_BYTES
        || with(|ticket| (ticket.has_turn || bytes < COSTLY_BYTES) && find_room(ticket, bytes)) != Some(false)
}

fn find_room(ticket: &mut Ticket, bytes: usize) -> bool {
    let kept = ticket.kept.as_ref().map_or(0, |kept| kept.bytes);
    ticket.has_room = ticket.is_exempt
        || ticket.governor.memory.has_room_beside(kept, ticket.caller(), bytes, Instant::now());
    ticket.has_room
}

/// Gets ready to encode a response of about `bytes`: finds room for it, and waits for a turn if it is costly. Returns early with what
/// `encoded` finds, because an identical request may encode the same response meanwhile.
///
/// # Errors
/// The request is shed. A blocking query first waits for room.
pub async fn prepare<T>(
    bytes: usize,
    mut encoded: impl FnMut() -> Option<T>,
) -> Result<Option<T>, RequestError> {
    let deadline = Instant::now() + BLOCKING_WAIT_MAX;
    while !is_prepared(bytes) {
        if with(|ticket| find_room(ticket, bytes)) == Some(false) {
            if with(|ticket| ticket.request.blocks) == Some(true) && Instant::now() < deadline {
                tokio::time::sleep(ROOM_INTERVAL).await;
            } else {
                with(|ticket| ticket.shed(NO_ROOM)).transpose()?;
            }
            continue;
        }
        let found = poll_fn(|cx| match encoded() {
            None => poll_turn(cx).map_ok(|()| None),
            found => {
                with(|ticket| ticket.wake_others(cx.waker()));
                Poll::Ready(Ok(found))
            }
        });
        if let Some(found) = found.await? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Counts a response towards the memory budget until the returned bytes are dropped. Equal responses in flight share their memory.
///
/// # Errors
/// The caller has no room, and the request did not [`prepare`] for it.
pub fn hold(body: Bytes) -> Result<Bytes, RequestError> {
    if body.len() < LARGE_BYTES {
        return Ok(body);
    }
    let held = with(|ticket| {
        if let Some(shared) = ticket.governor.memory.share(&body) {
            return Ok(shared);
        }
        if !ticket.has_room && !find_room(ticket, if body.len() <= MODEST_BYTES { body.len() } else { 0 }) {
            ticket.shed(NO_ROOM)?;
        }
        Ok(ticket.governor.memory.hold(ticket.caller(), body.clone()))
    });
    held.unwrap_or(Ok(body))
}

/// Like [`hold`], for a message of a stream or the result of a write, which is never refused. Its caller has that much less room for new requests and streams.
pub fn hold_message(message: Bytes) -> Bytes {
    let hold = |ticket: &mut Ticket| {
        let memory = &ticket.governor.memory;
        memory.share(&message).unwrap_or_else(|| memory.hold(ticket.caller(), message.clone()))
    };
    (message.len() >= LARGE_BYTES).then(|| with(hold)).flatten().unwrap_or(message)
}

/// Whether the result of a write that another agent has applied can be passed on. Results arrive unasked for room, so those of one caller
/// can exhaust the budget. Its further costly ones are then dropped.
pub fn may_hold_result(bytes: usize) -> bool {
    let is_over = |ticket: &mut Ticket| {
        let memory = &ticket.governor.memory;
        memory.held() >= memory.budget && memory.holds(ticket.caller())
    };
    bytes < COSTLY_BYTES || with(is_over) != Some(true)
}

/// Counts `bytes` more for a large request towards the memory budget, until the request ends.
///
/// # Errors
/// The caller has no room. Only the first call can fail, so that requests do not refuse each other halfway.
pub fn reserve(bytes: usize) -> Result<(), RequestError> {
    let reserved = with(|ticket| {
        if !can_reserve(ticket, bytes) {
            ticket.shed(NO_ROOM)?;
        }
        grow_reservation(ticket, bytes.saturating_mul(REQUEST_COPIES));
        Ok(())
    });
    reserved.unwrap_or(Ok(()))
}

/// The same for `bytes` that a request keeps while it asks for more.
///
/// # Errors
/// The caller's other requests leave no room.
pub fn keep(bytes: usize) -> Result<(), RequestError> {
    let kept = with(|ticket| {
        if !find_room(ticket, bytes) {
            ticket.shed(NO_ROOM)?;
        }
        grow_kept(ticket, bytes);
        Ok(())
    });
    kept.unwrap_or(Ok(()))
}

/// Like [`reserve`], for a request that is still in its socket. It waits a moment for room, which slows its sender down.
///
/// # Errors
/// As [`reserve`].
pub async fn reserve_ahead(bytes: usize) -> Result<(), RequestError> {
    let deadline = Instant::now() + WAIT_MAX;
    while with(|ticket| can_reserve(ticket, bytes)) == Some(false) && Instant::now() < deadline {
        tokio::time::sleep(ROOM_INTERVAL).await;
    }
    reserve(bytes)
}

fn can_reserve(ticket: &Ticket, bytes: usize) -> bool {
    ticket.reservation.is_some() || ticket.governor.memory.has_room(ticket.caller(), bytes, Instant::now())
}

fn grow_reservation(ticket: &mut Ticket, bytes: usize) {
    let caller = ticket.caller();
    ticket.reservation.get_or_insert_with(|| ticket.governor.memory.reservation(caller)).grow(bytes);
}

fn grow_kept(ticket: &mut Ticket, bytes: usize) {
    let caller = ticket.caller();
    ticket.kept.get_or_insert_with(|| ticket.governor.memory.reservation(caller)).grow(bytes);
}
