use super::*;
use proptest::prelude::*;

const MS: Duration = Duration::from_millis(1);

/// Runs one lane in which each request comes back at once. A request is its caller and its cost in ms; returns each one's time.
fn closed_loop(requests: &[(u64, u32)], turns: usize) -> Vec<Duration> {
    let (mut lanes, mut now) = (Lanes::new(1), Instant::now());
    let enter = |lanes: &mut Lanes, (caller, cost): (u64, u32), now| {
        let mut seat = lanes.join(caller, MS * cost, now);
        lanes.expect(&mut seat, MS * cost < BRIEF, Waker::noop());
        lanes.queue(&mut seat, Waker::noop());
        seat
    };
    let mut seats: Vec<_> = requests.iter().map(|request| Some(enter(&mut lanes, *request, now))).collect();
    let mut times = vec![Duration::ZERO; requests.len()];
    for _ in 0..turns {
        lanes.grant(now).unwrap();
        let at = seats.iter_mut().flatten().position(|seat| lanes.claim(seat, Waker::noop())).unwrap();
        let (mut seat, cost) = (seats[at].take().unwrap(), MS * requests[at].1);
        (now, times[at]) = (now + cost, times[at] + cost);
        lanes.release(&mut seat, cost, cost);
        lanes.leave(seat);
        seats[at] = Some(enter(&mut lanes, requests[at], now));
    }
    times
}

proptest! {
    #[test]
    fn callers_get_equal_time_whatever_their_requests(callers in prop::collection::vec((1..12usize, 1..200u32), 2..5)) {
        let of_caller = |(caller, &(count, cost)): (usize, &(usize, u32))| vec![(caller as u64, cost); count];
        let requests: Vec<_> = callers.iter().enumerate().flat_map(of_caller).collect();
        let mut shares = vec![Duration::ZERO; callers.len()];
        for ((caller, _), time) in requests.iter().zip(closed_loop(&requests, 5000)) {
            shares[*caller as usize] += time;
        }
        let (least, most) = (*shares.iter().min().unwrap(), *shares.iter().max().unwrap());
        // A caller with one request is absent between two, and is not credited for a long turn of another that it waited for.
        let is_steady = callers.iter().all(|(count, _)| *count > 1);
        prop_assert!(if is_steady { most - least <= 200 * MS } else { least >= 4 * MS }, "{shares:?}");
    }

    #[test]
    fn no_sequence_of_events_loses_a_lane(width in 1..4usize, events in prop::collection::vec((0..8u8, 0..8usize), 0..200)) {
        let (mut lanes, mut now) = (Lanes::new(width), Instant::now());
        let mut seats: Vec<Option<Seat>> = (0..8).map(|_| None).collect();
        for (event, at) in events {
            match (event, &mut seats[at]) {
                (_, None) => seats[at] = Some(lanes.join(at as u64 % 3, MS, now)),
                (0..=2, Some(seat)) if seat.state == State::Running => lanes.release(seat, MS, 3 * MS),
                (0..=2, Some(seat)) => drop(lanes.claim(seat, Waker::noop())),
                (6 | 7, Some(seat)) => lanes.expect(seat, event == 6, Waker::noop()),
                (3, seat) => lanes.leave(seat.take().unwrap()),
                _ => {
                    now += GRANT_TIMEOUT;
                    lanes.expire(now);
                }
            }
            while lanes.grant(now).is_some() {}
            prop_assert!(lanes.running <= width && (lanes.order.is_empty() || lanes.free() == 0));
        }
        seats.into_iter().flatten().for_each(|seat| lanes.leave(seat));
        prop_assert_eq!((lanes.free(), lanes.backlog, lanes.shares.len(), lanes.order.len()), (width, Duration::ZERO, 0, 0));
    }
}

#[test]
fn a_callers_cheap_requests_overtake_its_costly_ones_without_starving_them() {
    let times = closed_loop(&[(1, 200), (1, 200), (1, 2)], 2000);
    assert!(times.iter().all(|time| *time >= 600 * MS), "{times:?}");
    assert!(times[2] >= 1900 * 2 * MS, "{times:?}");
}

#[test]
fn only_the_excess_of_a_caller_is_refused() {
    let (mut lanes, now, patience) = (Lanes::new(1), Instant::now(), 2000 * MS);
    assert!(lanes.admits(1, Duration::from_secs(3600), patience), "the agent is idle");
    while lanes.admits(1, 200 * MS, patience) {
        lanes.join(1, 200 * MS, now);
    }
    assert_eq!(lanes.seats(), 11);
    assert!(lanes.admits(1, 2 * MS, patience), "a cheap request of the same caller");
    let others = (2..1000).filter(|caller| {
        lanes.admits(*caller, 200 * MS, patience) && lanes.join(*caller, 200 * MS, now).caller > 0
    });
    assert_eq!(others.count(), CALLERS_PER_LANE - 1);
}
