//! Tests that the wire and disk formats match released versions.

use crate::{
    ServerId,
    snapshot::{SnapshotDir, SnapshotFile},
    storage::{Files, MemFiles},
    type_config::{Payload, SnapshotMeta},
    wal::{
        Position, Segments, VoteRecord,
        frame::{Builder, FRAME_HEAD, Record, frame_at, records},
    },
    wire::{Envelope, Identified, Response},
};
use exemplar::{Book, make};
use openraft::EntryPayload;
use std::sync::Arc;

/// Bytes of a segment's header.
const HEADER: usize = crate::wal::HEADER;

fn segments(files: &MemFiles) -> Segments {
    Segments::new(Arc::new(files.clone()), "/log".into(), ServerId(0x0102_0304 << 64 | 5), 4096)
}

fn head(files: &MemFiles, segments: &Segments) -> Vec<u8> {
    let mut bytes = vec![0; HEADER];
    files.open(&segments.path(7)).unwrap().read_at(&mut bytes, 0).unwrap();
    bytes
}

fn header_again(old: &[u8]) -> Result<Vec<u8>, String> {
    let files = MemFiles::new();
    let segments = segments(&files);
    files.create(&segments.path(7)).and_then(|f| f.write_at(old, 0)).map_err(|e| e.to_string())?;
    segments.load(7).map_err(|e| e.to_string())
}

fn frame_again(old: &[u8]) -> Result<Vec<u8>, String> {
    let frame = frame_at(7, old, 0).ok_or("no frame")?;
    let mut builder = Builder::default();
    builder.begin();
    for record in records(frame.body) {
        match record.ok_or("no record")? {
            Record::Entry { pos, kind, data, .. } => drop(builder.entry(pos, kind, data)),
            Record::Vote(v) => builder.vote(v),
            Record::Committed(p) => builder.committed(p),
            Record::Truncate(from) => builder.truncate(from),
            Record::Purge(p) => builder.purge(p),
        }
    }
    Ok(builder.finish(7, 0, frame.number).to_vec())
}

fn snapshot(meta: &SnapshotMeta, store: catalog::Store) -> Vec<u8> {
    let dir = SnapshotDir::open(Arc::new(MemFiles::new()), "/snapshots".into()).unwrap();
    let file = dir.write(meta, store).unwrap();
    file.bytes_at(0, usize::MAX).unwrap()
}

fn snapshot_again(old: &[u8]) -> Result<Vec<u8>, String> {
    let path = std::path::PathBuf::from("/old");
    let file = MemFiles::new().create(&path).map_err(|e| e.to_string())?;
    file.write_at(old, 0).map_err(|e| e.to_string())?;
    let (meta, store) =
        SnapshotFile { path, file, len: old.len() as u64 }.restore().map_err(|e| e.to_string())?;
    Ok(snapshot(&meta, store))
}

#[test]
fn messages_log_and_snapshots_keep_their_bytes() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/formats.txt");
    let mut book = Book::open(path).without(&["Command"]);
    book.check::<Envelope>("Envelope");
    book.check::<Response>("Response");
    book.check::<Identified>("Identified");
    book.check::<SnapshotMeta>("SnapshotMeta");

    let files = MemFiles::new();
    let segments = segments(&files);
    segments.create(7, 0, crate::wal::Fill::Zeroed).unwrap();
    book.line("wal/header", &head(&files, &segments), header_again);

    let mut frame = Builder::default();
    frame.begin();
    let pos = |n| Position { term: n, index: n + 1 };
    frame.vote(VoteRecord { term: 1, node: 2 << 64 | 3, committed: true });
    frame.purge(pos(4));
    frame.committed(pos(6));
    frame.truncate(8);
    let membership = make::<openraft::Membership<ServerId, crate::Peer>>(&[]).unwrap().value;
    let data = crate::type_config::Data(bytes::Bytes::from_static(b"data"));
    for payload in [EntryPayload::Blank, EntryPayload::Normal(data), EntryPayload::Membership(membership)] {
        let payload: Payload = payload;
        let (kind, data) = crate::log_store::encode(&payload).unwrap();
        assert!(crate::log_store::decode(pos(9), kind, data.clone()).unwrap().payload == payload);
        frame.entry(pos(9), kind, &data);
    }
    assert!(frame.body_len() > FRAME_HEAD);
    book.line("wal/frame", frame.finish(7, 0, 11), frame_again);

    let meta = make::<SnapshotMeta>(&[]).unwrap().value;
    book.line("snapshot", &snapshot(&meta, catalog::Store::new()), snapshot_again);
    book.finish();
}
