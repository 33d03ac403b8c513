use super::*;
use crate::message::{Frame, Kind, take_frame};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use tokio::time::Instant;

/// A sender and a receiver, with a link that delivers at once.
#[derive(Default)]
struct Pair {
    outgoing: Outgoing,
    incoming: Incoming,
    fragments: u64,
    received: Vec<Frame>,
}

impl Pair {
    /// Delivers and acknowledges one fragment, if there is one.
    fn step(&mut self, now: Instant) -> bool {
        let mut wire = BytesMut::new();
        if !self.outgoing.put_fragment(&mut wire, now) {
            return false;
        }
        let frame = take_frame(&mut wire).unwrap().unwrap();
        self.received.extend(self.incoming.add(frame.id, frame.payload).unwrap());
        self.fragments += 1;
        assert_eq!(self.outgoing.acknowledge(self.fragments, now).unwrap().delivered, [frame.id]);
        true
    }

    fn finish(&mut self) -> Vec<u64> {
        while self.step(Instant::now()) {}
        self.received.iter().map(|frame| frame.id).collect()
    }
}

fn payload(id: u64, len: usize) -> Bytes {
    (0..len).map(|at| (at as u64 % 251 + id) as u8).collect()
}

fn fragment(kind: u8, len: usize, data: usize) -> Bytes {
    [&[kind][..], &(len as u32).to_le_bytes(), &vec![0; data]].concat().into()
}

#[test]
fn messages_of_one_size_keep_their_order_and_a_short_one_overtakes() {
    let mut pair = Pair::default();
    for (id, len) in [(1, 500_000), (2, 500_000), (3, 500_000), (4, 20_000)] {
        pair.outgoing.push(Kind::Request, id, payload(id, len));
    }
    assert_eq!(pair.finish(), [4, 1, 2, 3]);
}

#[test]
fn a_stream_of_short_messages_does_not_starve_a_long_one() {
    let mut pair = Pair::default();
    pair.outgoing.push(Kind::Request, 1, payload(1, 100_000));
    for id in 2..100 {
        pair.outgoing.push(Kind::Request, id, payload(id, 20_000));
        pair.step(Instant::now());
    }
    assert!(pair.received.iter().any(|frame| frame.id == 1));
}

#[test]
fn the_sender_keeps_within_the_receivers_limit() {
    let (mut pair, large) = (Pair::default(), Bytes::from(vec![0; PARTIAL_BYTES_MAX / 2 + 1]));
    // Queue the messages with descending IDs. The lowest ID has priority, so only the size limit can keep the second message from starting
    // at once.
    for id in [2, 1] {
        pair.outgoing.push(Kind::Response, id, large.clone());
        (0..4).for_each(|_| assert!(pair.step(Instant::now())));
    }
    assert_eq!(pair.finish(), [2, 1]);
}

#[test]
fn violations_of_the_protocol_are_errors() {
    let request = Kind::Request as u8;
    for bad in [
        fragment(request, 20_000, 0),
        fragment(Kind::Fragment as u8, 20_000, 1),
        fragment(request, WHOLE_BYTES_MAX, 1),
        fragment(request, FRAME_BYTES_MAX + 1, 1),
        fragment(request, 20_000, 20_001),
    ] {
        assert_eq!(Incoming::default().add(1, bad), Err(TransferError::Fragment));
    }
    let mut incoming = Incoming::default();
    let largest = fragment(request, FRAME_BYTES_MAX, 1);
    assert_eq!(incoming.add(1, largest.clone()), Ok(None));
    assert_eq!(incoming.add(2, largest.clone()), Err(TransferError::TooManyPartial));
    incoming.discard(1);
    assert_eq!(incoming.add(2, largest), Ok(None));
    assert_eq!(incoming.add(2, fragment(request, 20_000, 1)), Err(TransferError::Fragment));
    assert!(Outgoing::default().acknowledge(1, Instant::now()).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_message_arrives_intact_unless_it_is_abandoned(
        messages in proptest::collection::vec((WHOLE_BYTES_MAX + 1..100_000, 0..6, any::<bool>()), 1..8),
    ) {
        let (mut pair, mut expected) = (Pair::default(), Vec::new());
        for (id, (len, steps, abandons)) in (1..).zip(messages) {
            pair.outgoing.push(Kind::Response, id, payload(id, len));
            for _ in 0..steps {
                pair.step(Instant::now());
            }
            if !abandons || pair.received.iter().any(|frame| frame.id == id) {
                expected.push(Frame { kind: Kind::Response, id, payload: payload(id, len) });
            } else if pair.outgoing.abandon(id) {
                pair.incoming.discard(id);
            }
        }
        pair.finish();
        pair.received.sort_by_key(|frame| frame.id);
        prop_assert!(pair.received == expected);
    }

    #[test]
    fn random_fragments_never_panic(
        fragments in proptest::collection::vec((0..3_u64, 0..9_u8, 16_383..16_387_usize, 0..17_000_usize), 0..20),
    ) {
        let mut incoming = Incoming::default();
        for (id, kind, len, data) in fragments {
            if let Ok(Some(frame)) = incoming.add(id, fragment(kind, len, data)) {
                prop_assert_eq!(frame.payload.len(), len);
            }
        }
    }
}
