use crate::{Governor, Origin, Output, Request, Resources, Source, Stall, Write, current};
use futures_util::{FutureExt as _, future::join_all};
use std::{
    future::{pending, poll_fn},
    net::Ipv4Addr,
    sync::{Arc, mpsc},
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};
use types::{Denial, RequestError, error::text::retry_seconds};

const MIB: usize = 1 << 20;

/// An agent with a budget of 32 MiB.
fn governor() -> Arc<Governor> {
    Governor::new(Resources { memory_limit: 512 << 20, ..Resources::default() }, [1, 2, 3, 4])
}

fn from(host: u8) -> Request {
    let source = Source::direct(Some(Ipv4Addr::new(10, 0, 0, host).into()));
    Request {
        origin: Origin { source, ..Origin::default() },
        kind: u64::from(host) << 32 | u64::from(host),
        ..Request::default()
    }
}

fn is_shed<T>(result: &Result<T, RequestError>) -> bool {
    let retries = |error: &RequestError| retry_seconds(&error.to_string()) == Some(1);
    result.as_ref().is_err_and(|error| Denial::of(error) == Some(Denial::RateLimited) && retries(error))
}

async fn respond(byte: u8) -> Result<bytes::Bytes, RequestError> {
    current::prepare(MIB, || None::<()>).await?;
    current::hold(vec![byte; MIB].into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_worker_goes_on_during_a_turn() {
    let (governor, mut tasks) = (governor(), JoinSet::new());
    let ((begun, has_begun), (release, released)) = (tokio::sync::oneshot::channel(), mpsc::channel());
    tasks.spawn(governor.serve(from(1), async move {
        current::next_turn().await.unwrap();
        begun.send(()).unwrap();
        released.recv_timeout(Duration::from_secs(120)).unwrap();
    }));
    has_begun.await.unwrap();
    tasks.spawn(governor.serve(from(1), async move { release.send(()).unwrap() }));
    tasks.join_all().await;
    assert_eq!(governor.levels().costly, 0);
}

#[tokio::test]
async fn parts_of_one_request_all_get_their_turns() {
    let parts = (0..100).map(|_| async { (current::next_turn().await, current::next_turn().await) });
    assert_eq!(governor().serve(from(1), join_all(parts)).await, vec![(Ok(()), Ok(())); 100]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_no_longer_polled_holds_up_no_other() {
    let governor = governor();
    let endless = || governor.serve(from(1), async { while current::next_turn().await.is_ok() {} });
    let mut forgotten = Box::pin(endless());
    assert!(forgotten.as_mut().now_or_never().is_none());
    tokio::select! {
        never = governor.supervise() => match never {},
        turn = governor.serve(from(2), async { current::next_turn().await }) => assert_eq!(turn, Ok(())),
    }
    drop(forgotten);
    assert_eq!(governor.levels().costly, 0);
}

#[tokio::test(start_paused = true)]
async fn the_excess_of_a_costly_kind_is_refused_before_it_does_any_work() {
    let governor = governor();
    governor.costs.set(from(1).kind, Duration::from_millis(500));
    let ask = |request| {
        let work = async { current::turn_if_costly(0).await.and(current::next_turn().await) };
        let mut asked = Box::pin(governor.serve(request, work));
        let result = asked.as_mut().now_or_never();
        (result.is_some_and(|result| is_shed(&result)), asked)
    };
    let asked: Vec<_> = (0..8).map(|_| ask(from(1))).collect();
    assert_eq!(asked.iter().position(|(is_shed, _)| *is_shed), Some(5));
    let urgent = Request { origin: Origin { is_urgent: true, ..from(1).origin }, ..from(1) };
    assert!(!ask(from(2)).0 && !ask(urgent).0 && !ask(Request { blocks: true, ..from(1) }).0);
    drop(asked);
    assert_eq!((governor.levels().refused, governor.top().sources[0].1.refused), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_brief_or_urgent_request_does_not_wait_for_each_caller_of_a_flood() {
    const MS: Duration = Duration::from_millis(1);
    let urgent = Request { origin: Origin { is_urgent: true, ..from(200).origin }, ..from(200) };
    // The flood's own kind looks brief until its first request has ended.
    for (ordinary, cost) in [(from(200), 3 * MS), (urgent, 30 * MS)] {
        let (governor, mut tasks) = (governor(), JoinSet::new());
        let (served, order) = mpsc::channel();
        let flood = |host| Request { kind: from(1).kind, ..from(host) };
        governor.costs.set(from(1).kind, 3 * MS);
        governor.costs.set(ordinary.kind, cost);
        let mut first = governor.with_lanes(|lanes| lanes.join(0, MS, Instant::now()));
        assert!(governor.with_lanes(|lanes| lanes.claim(&mut first, std::task::Waker::noop())));
        let mut ask = |request, cost| {
            let served = served.clone();
            tasks.spawn(governor.serve(request, async move {
                current::turn_if_costly(0).await.unwrap();
                current::charge(cost);
                served.send(cost).unwrap();
            }));
        };
        (1..30).for_each(|host| ask(flood(host), 50 * MS));
        while governor.levels().costly < 30 {
            tokio::task::yield_now().await;
        }
        governor.costs.set(from(1).kind, 50 * MS);
        governor.with_lanes(|lanes| {
            lanes.release(&mut first, 50 * MS, 50 * MS);
            lanes.leave(first);
        });
        ask(ordinary, cost);
        tasks.join_all().await;
        assert_eq!(order.try_iter().position(|served| served == cost), Some(0));
    }
}

#[tokio::test(start_paused = true)]
async fn without_room_a_read_is_refused_a_watch_waits_and_a_write_is_answered() {
    let governor = governor();
    let mut held = Vec::new();
    for byte in 0..16 {
        held.push(governor.serve(from(1), respond(byte)).await.unwrap());
    }
    assert!(is_shed(&governor.serve(from(1), respond(99)).await));
    assert!(is_shed(&governor.serve(from(1), async { current::reserve(MIB) }).await));
    assert!(governor.serve(from(2), respond(99)).await.is_ok());
    let written = async {
        current::exempt();
        respond(99).await
    };
    assert!(governor.serve(from(1), written).await.is_ok());
    let mut watch = Box::pin(governor.serve(Request { blocks: true, ..from(1) }, respond(99)));
    assert!(tokio::time::timeout(Duration::from_secs(10), &mut watch).await.is_err());
    held.pop();
    assert!(watch.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_is_closed_sooner_while_memory_is_scarce() {
    let governor = governor();
    let closed_after = async |output| {
        let (begun, mut stall) = (Instant::now(), Stall::default());
        poll_fn(|cx| stall.poll_expired(cx, &governor, output)).await;
        begun.elapsed().as_secs()
    };
    assert_eq!(closed_after(Output::Response).await, 30);
    assert!(!governor.memory.has_room(1, usize::MAX, Instant::now()));
    assert_eq!(tokio::join!(closed_after(Output::Response), closed_after(Output::Stream)), (3, 300));
}

#[tokio::test]
async fn near_the_memory_limit_only_what_grows_is_shed() {
    let full = Governor::new(Resources { cores: 1, memory_limit: 100, memory_used: || Some(95) }, [0; 4]);
    let check = |grows| async move { current::check_headroom(|| grows) };
    assert!(is_shed(&full.serve(from(1), check(true)).await));
    assert_eq!((full.serve(from(1), check(false)).await, check(true).await), (Ok(()), Ok(())));
    assert_eq!(governor().serve(from(1), check(true)).await, Ok(()));
}

#[tokio::test]
async fn only_urgent_requests_pass_a_limit() {
    let (governor, over) = (governor(), || async { current::within_limit(Err(RequestError::Overloaded)) });
    let urgent = Request { origin: Origin { is_urgent: true, ..from(1).origin }, ..from(1) };
    assert!(governor.serve(from(1), over()).await.is_err() && over().await.is_err());
    assert!(governor.serve(urgent, over()).await.is_ok());
}

#[tokio::test]
async fn a_blocking_query_counts_while_it_waits() {
    let governor = governor();
    let mut query = Box::pin(governor.serve(Request { blocks: true, ..from(1) }, pending::<()>()));
    for _ in 0..2 {
        assert!(query.as_mut().now_or_never().is_none());
    }
    assert_eq!((governor.top().total.blocked, governor.top().total.requests), (1, 0));
    drop(query);
    assert_eq!((governor.top().total.blocked, governor.top().total.requests), (0, 1));
}

#[test]
fn invented_tokens_get_no_share_of_their_own() {
    let governor = governor();
    governor.verify_tokens(|token| token.expose() == "real");
    let caller = |token| governor.caller(&Request { token: types::SecretToken::new(token), ..from(1) });
    assert!(caller("invented") == caller("") && caller("real") != caller(""));
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_turns_out_to_be_too_slow_is_shed() {
    let governor = governor();
    let mut running =
        Box::pin(governor.serve(from(1), async { while current::next_turn().await.is_ok() {} }));
    assert!(running.as_mut().now_or_never().is_none());
    let mut queued = Box::pin(join_all(
        (2..12).map(|host| governor.serve(from(host), async { current::next_turn().await })),
    ));
    assert!(queued.as_mut().now_or_never().is_none());
    tokio::time::advance(Duration::from_secs(3)).await;
    drop(running);
    assert_eq!(queued.await.iter().filter(|result| is_shed(result)).count(), 7);
}

#[tokio::test(start_paused = true)]
async fn an_upload_waits_a_moment_for_room() {
    let (governor, begun) = (governor(), Instant::now());
    let upload = |seconds| {
        governor.serve(from(1), async move {
            current::reserve_ahead(4 * MIB).await?;
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(begun.elapsed().as_secs())
        })
    };
    assert_eq!(join_all([upload(1), upload(1)]).await, [Ok(1), Ok(2)]);
    assert!(is_shed(&join_all([upload(5), upload(1)]).await[1]));
}

#[tokio::test(start_paused = true)]
async fn costly_writes_enter_the_log_by_turns_and_the_excess_is_refused() {
    const COST: Duration = Duration::from_millis(60);
    let (governor, begun) = (governor(), Instant::now());
    let write = |request, write| {
        governor.serve(request, async move {
            let _admitted = current::admit_write(write).await?;
            let waited = begun.elapsed();
            tokio::time::sleep(COST).await;
            current::charge(COST);
            Ok(waited)
        })
    };
    governor.costs.set(from(1).kind, COST);
    let urgent = Request { origin: Origin { is_urgent: true, ..from(1).origin }, ..from(1) };
    let (flood, other, key, urgent) = tokio::join!(
        biased;
        join_all((0..50).map(|_| write(from(1), Write::Other))),
        write(from(2), Write::Other),
        write(from(1), Write::Key),
        write(urgent, Write::Other),
    );
    assert_eq!((flood[1].clone(), other), (Ok(COST), Ok(COST)));
    assert_eq!((key, urgent), (Ok(Duration::ZERO), Ok(Duration::ZERO)));
    assert_eq!(flood.iter().filter(|result| is_shed(result)).count(), 16);
    assert_eq!(governor.costs.of(from(2).kind), COST, "the time to apply a write is learned");
}

#[tokio::test(start_paused = true)]
async fn a_write_is_refused_before_it_is_proposed_if_its_result_has_no_room() {
    let governor = governor();
    let reserve = |host, bytes| {
        let mut asked = Box::pin(governor.serve(from(host), async move {
            current::exempt();
            current::reserve_result(|| bytes)?;
            pending::<Result<(), RequestError>>().await
        }));
        (asked.as_mut().now_or_never().is_some_and(|result| is_shed(&result)), asked)
    };
    let asked = [reserve(1, 100 * MIB), reserve(1, 1), reserve(2, 2 * MIB), reserve(2, 1)];
    assert_eq!(asked.each_ref().map(|(is_shed, _)| *is_shed), [false, true, true, false]);
    drop(asked);
    assert_eq!(governor.levels().held_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_caller_that_has_exhausted_the_budget_loses_costly_results() {
    let governor = governor();
    let may_hold =
        async |caller, bytes| governor.serve(from(caller), async { current::may_hold_result(bytes) }).await;
    assert!(may_hold(1, 100 * MIB).await);
    let result = vec![0; governor.budget() as usize].into();
    let _held = governor.serve(from(1), async { current::hold_message(result) }).await;
    assert!(!may_hold(1, MIB).await && may_hold(1, MIB - 1).await && may_hold(2, MIB).await);
}

#[tokio::test(start_paused = true)]
async fn requests_that_keep_rows_are_refused_until_the_rest_fit() {
    let governor = governor();
    let gather = || {
        governor.serve(from(1), async {
            for _ in 0..40 {
                current::keep(MIB)?;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(current::request_bytes(), 0);
            respond(1).await.map(|_| governor.levels().held_bytes)
        })
    };
    let results = join_all((0..10).map(|_| gather())).await;
    assert_eq!(Vec::from_iter(results.into_iter().flatten()), [41 * MIB as u64]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_has_few_forwarded_results_in_flight_to_each_datacenter() {
    let (governor, begun) = (governor(), Instant::now());
    let write = |host, datacenter| {
        governor.serve(from(host), async move {
            let _admitted = current::admit_forwarded(datacenter, 128).await?;
            let waited = begun.elapsed().as_millis();
            tokio::time::sleep(Duration::from_millis(1500)).await;
            Ok(waited)
        })
    };
    let (flood, other, remote) =
        tokio::join!(biased; join_all((0..9).map(|_| write(1, None))), write(2, None), write(1, Some("dc2")));
    assert_eq!((&flood[3..5], other, remote), (&[Ok(0), Ok(1500)][..], Ok(0), Ok(0)));
    assert!(flood[7].is_ok() && is_shed(&flood[8]));
}

#[tokio::test(start_paused = true)]
async fn a_stream_takes_turns_only_while_its_messages_are_costly() {
    let stream = async {
        let mut turns = Vec::new();
        for millis in [5, 5, 0, 0, 5, 0] {
            turns.push(current::needs_turn());
            current::turn_if_costly(0).await.unwrap();
            current::charge(Duration::from_millis(millis));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        turns
    };
    let turns = governor().serve(Request { blocks: true, ..from(1) }, stream).await;
    assert_eq!(turns, [false, true, true, false, false, true]);
}
