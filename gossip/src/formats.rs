//! Tests that the wire format matches released versions.

use crate::{
    Key, Keyring, KeyringAction, NodeId,
    codec::{SwimPacket, WireCodec},
    counters::Counters,
    meta::Meta,
    packet::{Item, Packet},
    seal::{Seal, StreamBinding},
    sync::{StreamMessage, SyncEntry, SyncEvent, SyncState},
};
use exemplar::Book;
use foca::{Codec as _, Header, Member, Message, State};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use types::{Str, coordinate::Coordinate};
use zeroize::Zeroizing;

fn node(n: u8) -> NodeId {
    NodeId::new(
        ([10, 0, 0, n], 8300 + u16::from(n)).into(),
        &Str::from(format!("n{n}")),
        0x0102_0304_0500 + u64::from(n),
    )
}

fn again<T>(
    read: impl FnOnce(&[u8]) -> Result<T, crate::WireError>,
    write: impl FnOnce(&T) -> Vec<u8>,
) -> impl FnOnce(&[u8]) -> Result<Vec<u8>, String> {
    |old| read(old).map(|value| write(&value)).map_err(|e| e.to_string())
}

fn record() -> Vec<u8> {
    let mut tags: BTreeMap<Str, Str> = BTreeMap::new();
    // Cover every tag key that has a one-byte encoding, in the order of those encodings.
    for (at, key) in crate::meta::KNOWN_KEYS.iter().enumerate() {
        tags.insert(Str::new_static(key), Str::from(format!("v{at}")));
    }
    tags.insert("id".into(), "a0000000-0000-4000-8000-00000000000f".into());
    tags.insert("spelled".into(), "out".into());
    Meta::new(node(1), 7, true, "web-1".into(), &tags).unwrap().encoded().to_vec()
}

fn packets(book: &mut Book) {
    let (src, dst, target) =
        (node(1), node(2), NodeId::new(([0xfd00, 0, 0, 0, 0, 0, 0, 3], 8303).into(), &"n3".into(), 9));
    let record = record();
    let coordinate = Coordinate { vec: [0.5; 8], error: 1.5, adjustment: 0.25, height: 0.125 };
    let packets = [
        ("Swim", Packet::Swim { digest: 1, bytes: b"message" }),
        ("Ask", Packet::Ask { src, wanted: vec![dst, target] }),
        ("Tell", Packet::Tell { records: vec![&record, b"r"] }),
        ("Poke", Packet::Poke { src, dst, incarnation: 513 }),
        ("Alive", Packet::Alive { src, dst, incarnation: 513 }),
        ("Nack", Packet::Nack { src, dst, target }),
        ("Dead", Packet::Dead { dst }),
        ("Placed", Packet::Placed { digest: 1, coordinate, bytes: b"message" }),
    ];
    for (name, packet) in packets {
        let write = |p: &Packet<'_>| {
            let mut out = Vec::new();
            p.encode(&mut out);
            out
        };
        let again = |old: &[u8]| Packet::decode(old).map(|p| write(&p)).map_err(|e| e.to_string());
        book.line(&format!("Packet::{name}"), &write(&packet), again);
    }
    let items = [
        ("Meta", Item::Meta(&record)),
        ("Suspect", Item::Suspect { target, incarnation: 513, from: src }),
        ("ForceLeave", Item::ForceLeave { target, version: 66_051, prune: true }),
        ("User", Item::User { ltime: 5, name: "deploy".into(), payload: b"now" }),
    ];
    for (name, item) in items {
        let again = |old: &[u8]| Item::decode(old).map(|i| i.encode()).map_err(|e| e.to_string());
        book.line(&format!("Item::{name}"), &item.encode(), again);
    }
}

fn streams(book: &mut Book) {
    let record = record();
    let states = [SyncState::Alive, SyncState::Suspect, SyncState::Failed, SyncState::Left];
    let entry =
        |state| SyncEntry { id: node(1), incarnation: 513, state, ago_s: 66_051, record: &record[..9] };
    let events = vec![SyncEvent { ltime: 5, name: "deploy".into(), payload: b"now" }];
    let key = || Zeroizing::new("a2V5".to_owned());
    let action = |action| StreamMessage::Keyring { action, key: key() };
    let messages = [
        ("Sync", StreamMessage::Sync { join: true, clock: 6, events, entries: states.map(entry).to_vec() }),
        ("Ping", StreamMessage::Ping { dst: node(2) }),
        ("Pong", StreamMessage::Pong { src: node(1), incarnation: 513 }),
        ("Keyring/List", action(KeyringAction::List)),
        ("Keyring/Install", action(KeyringAction::Install)),
        ("Keyring/Use", action(KeyringAction::Use)),
        ("Keyring/Remove", action(KeyringAction::Remove)),
        ("Keys", StreamMessage::Keys { error: "why".into(), keys: vec![key(), key()] }),
        ("Refused", StreamMessage::Refused { why: "why".into() }),
        ("PoolKeys", StreamMessage::PoolKeys { partition: "team".into() }),
        ("Cluster", StreamMessage::Cluster { entries: vec![entry(SyncState::Alive)] }),
    ];
    for (name, message) in messages {
        let again = |old: &[u8]| StreamMessage::decode(old).map(|m| m.encode()).map_err(|e| e.to_string());
        book.line(&format!("StreamMessage::{name}"), &message.encode(), again);
    }
}

fn swim(book: &mut Book) {
    let (probe_number, other) = (7, node(3));
    let messages = [
        ("Ping", Message::Ping(probe_number)),
        ("Ack", Message::Ack(probe_number)),
        ("PingReq", Message::PingReq { target: other, probe_number }),
        ("IndirectPing", Message::IndirectPing { origin: other, probe_number }),
        ("IndirectAck", Message::IndirectAck { target: other, probe_number }),
        ("ForwardedAck", Message::ForwardedAck { origin: other, probe_number }),
        ("Announce", Message::Announce),
        ("Feed", Message::Feed),
        ("Gossip", Message::Gossip),
        ("Broadcast", Message::Broadcast),
        ("TurnUndead", Message::TurnUndead),
    ];
    let write = |header: &Header<NodeId>| {
        let mut out = Vec::new();
        WireCodec.encode_header(header, &mut out).unwrap();
        out
    };
    for (name, message) in messages {
        let header = Header { src: node(1), src_incarnation: 513, dst: node(2), message };
        let read = |old: &[u8]| SwimPacket::parse(old).map(|p| p.header);
        book.line(&format!("Message::{name}"), &write(&header), again(read, write));
    }
    for state in [State::Alive, State::Suspect, State::Down] {
        let write = |m: &Member<NodeId>| {
            let mut out = Vec::new();
            WireCodec.encode_member(m, &mut out).unwrap();
            out
        };
        let read = |old: &[u8]| WireCodec.decode_member(old);
        book.line(
            &format!("Member::{state:?}"),
            &write(&Member::new(node(1), 513, state)),
            again(read, write),
        );
    }
}

fn sealed(book: &mut Book) {
    let ring = Keyring::new(Key::from_bytes(&[7; 16]).unwrap());
    let text = ring.to_json();
    let again = |old: &[u8]| {
        let text = std::str::from_utf8(old).map_err(|e| e.to_string())?;
        Ok(Keyring::from_json(text).map_err(|e| e.to_string())?.to_json().as_bytes().to_vec())
    };
    book.line("Keyring", text.as_bytes(), again);
    for (name, ring) in [("plain", None), ("encrypted", Some(ring))] {
        let seal = || Seal::new("lan:dc1".into(), ring.clone(), true, true, ChaCha8Rng::seed_from_u64(1));
        let again = |old: &[u8]| {
            let body = seal().open_packet(old, &mut Counters::default()).ok_or("is refused")?;
            Ok(seal().seal_packet(&body))
        };
        book.line(&format!("sealed/packet/{name}"), &seal().seal_packet(b"content"), again);
        let again = |old: &[u8]| {
            let mut reader = crate::StreamReader::new(StreamBinding::REQUEST);
            let (head, record) = old.split_first_chunk::<4>().ok_or("is cut off")?;
            seal().open_record(&mut reader, *head, record).map_err(|e| e.to_string())?;
            Ok(seal().seal_stream(&reader.into_body(), StreamBinding::REQUEST).0)
        };
        book.line(
            &format!("sealed/stream/{name}"),
            &seal().seal_stream(b"content", StreamBinding::REQUEST).0,
            again,
        );
    }
}

#[test]
fn messages_and_keyrings_keep_their_bytes() {
    let mut book = Book::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/formats.txt"));
    let read = |old: &[u8]| Meta::decode(old);
    book.line(
        "Meta",
        &record(),
        again(read, |meta| {
            Meta::new(meta.id, meta.version, meta.leaving, meta.name.clone(), &meta.tags())
                .unwrap()
                .encoded()
                .to_vec()
        }),
    );
    packets(&mut book);
    streams(&mut book);
    swim(&mut book);
    sealed(&mut book);
    let id = crate::PoolId::of("team");
    book.line("PoolId", id.as_bytes(), |old: &[u8]| {
        Ok(crate::PoolId::split(old).0.ok_or("is no ID")?.as_bytes().to_vec())
    });
    book.finish();
}
