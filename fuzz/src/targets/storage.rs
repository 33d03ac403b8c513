//! Snapshots, their archives and the Raft log.

use crate::{
    fixture::state::snapshot_of,
    input::{parts, with_length},
};
use archive::{Limits, Meta, tar::TarWriter};
use catalog::snapshot::{Verifier, restore, walk};
use flate2::{Compression, write::GzEncoder};
use raft::{
    ServerId,
    storage::MemFiles,
    wal::{Fill, HEADER, Recovered, Segments, recover},
};
use std::{
    io::{self, Write as _},
    sync::Arc,
};
use types::format::{FORMAT, SNAPSHOT_MAGIC};

fn frame_records(input: &[u8]) -> Vec<u8> {
    let records: Vec<u8> = parts(input).into_iter().flat_map(with_length).collect();
    let (length, checksum) = (records.len() as u32, crc32fast::hash(&records));

    [&SNAPSHOT_MAGIC[..], &[FORMAT, 0], &length.to_le_bytes(), &checksum.to_le_bytes(), &records].concat()
}

/// Input: a snapshot, or its records without framing. If it loads, it must pass the streaming verifier and survive another save and load.
pub(super) fn snapshot(input: &[u8]) {
    for bytes in [input, &frame_records(input)] {
        let mut verifier = Verifier::new(io::sink());
        let is_valid =
            bytes.chunks(7).all(|piece| verifier.write_all(piece).is_ok()) && verifier.finish().is_ok();
        assert_eq!(walk(bytes, |record| drop(record.data())).is_ok(), is_valid);
        if let Ok(store) = restore(bytes) {
            assert!(is_valid);
            restore(snapshot_of(&store).as_slice()).expect("a loaded state can be saved and loaded");
        }
    }
}

fn gzip(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// Corrects the checksum of each block that looks like a tar header.
fn with_tar_checksums(tar: &[u8]) -> Vec<u8> {
    let mut tar = tar.to_vec();
    for header in tar.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    tar
}

fn pack(meta: &[u8], state: &[u8]) -> io::Result<Vec<u8>> {
    let (mut tar, mut sums) = (TarWriter::new(Vec::new(), 0), Vec::new());
    for (name, bytes) in [("meta.json", meta), ("state.bin", state)] {
        tar.file(name, bytes)?;
        for byte in ring::digest::digest(&ring::digest::SHA256, bytes).as_ref() {
            write!(sums, "{byte:02x}")?;
        }
        writeln!(sums, "  {name}")?;
    }
    tar.file("SHA256SUMS", &sums)?;
    gzip(&tar.finish()?)
}

fn unpack(bytes: &[u8]) -> Option<(Meta, Vec<u8>)> {
    const LIMIT: u64 = 1 << 16;
    let mut state = Vec::new();
    let meta = archive::read(bytes, Limits { state_bytes_max: LIMIT }, &mut state);
    assert!(state.len() as u64 <= LIMIT);
    Some((meta.ok()?, state))
}

/// Input: an archive, a tar file, or metadata and state. The size limit must hold, and an accepted archive must round-trip.
pub(super) fn archive(input: &[u8]) {
    let bytes = match parts(input)[..] {
        [meta, state] => pack(meta, state),
        _ if input.starts_with(&[0x1f]) => Ok(input.to_vec()),
        _ => gzip(&with_tar_checksums(input)),
    };
    let bytes = bytes.expect("writing to memory succeeds");
    let unverified = archive::read_meta(bytes.as_slice()).ok();
    let Some((meta, state)) = unpack(&bytes) else { return };
    assert!(unverified.is_none_or(|unverified| unverified == meta));
    let written = archive::write(Vec::new(), &meta, 0, state.as_slice()).expect("it was read");
    assert_eq!(unpack(&written), Some((meta, state)));
}

/// Writes a Raft log. In each part of the input, the first byte selects an action and the rest is its body.
fn write_log(segments: &Segments, input: &[u8]) -> io::Result<()> {
    segments.files().create_dir(segments.dir())?;
    let (mut segment, mut offset, mut number) = (1_u64, HEADER as u64, 0_u64);
    let mut file = segments.create(segment, 0, Fill::Zeroed)?.0;
    for (kind, body) in parts(input).into_iter().filter_map(<[u8]>::split_first) {
        match kind {
            // Append a frame whose records are the body.
            b'F' => {
                number += 1;
                let position = [segment, offset, number].map(u64::to_le_bytes).concat();
                let head =
                    [body.len() as u32, crc32fast::hash(&[&position, body].concat())].map(u32::to_le_bytes);
                let frame = [head.as_flattened(), &number.to_le_bytes(), body].concat();
                file.write_at(&frame, offset)?;
                offset += frame.len().next_multiple_of(8) as u64;
            }
            // Start the next segment. A non-empty body leaves a gap in the segment numbers.
            b'S' => {
                (segment, offset) = (segment + 1 + body.len() as u64, HEADER as u64);
                file = segments.create(segment, 0, Fill::Zeroed)?.0;
            }
            // Skip a frame number, as if a frame were lost.
            b'L' => number += 1,
            // Corrupt the segment at an offset derived from the byte.
            at => file.write_at(body, u64::from(*at) * 2)?,
        }
    }
    Ok(())
}

/// Input: a log description for [`write_log`]. Recovery must fail or yield consecutive, readable entries, and must be idempotent.
pub(super) fn log_recovery(input: &[u8]) {
    let files = MemFiles::new();
    let open = || Segments::new(Arc::new(files.clone()), "/wal".into(), ServerId(1), 1024);
    write_log(&open(), input).expect("writing to memory succeeds");
    let contents = || {
        let segments = open();
        Vec::from_iter(segments.list().into_iter().flatten().map(|number| segments.load(number).ok()))
    };
    let written = contents();
    let segments = open();
    let Ok(first) = recover(&segments, 16, |_| Ok(())) else {
        return assert!(contents() == written, "a refused start changed the log");
    };
    let mut previous = first.purged;
    for entry in &first.entries {
        assert_eq!(entry.pos.index.checked_sub(1), previous.replace(entry.pos).map(|pos| pos.index));
        let stored = segments.read(&entry.place).expect("a recovered entry can be read");
        assert!(entry.data.as_ref().is_none_or(|cached| *cached == stored));
    }
    let summary = |log: &Recovered| {
        let entries: Vec<_> = log.entries.iter().map(|entry| (entry.pos, entry.place)).collect();
        (log.vote, log.committed, log.purged, log.end, entries)
    };
    let second = recover(&open(), 0, |_| Ok(())).expect("it was recovered before");
    assert_eq!((summary(&second), second.torn), (summary(&first), 0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_computed_checksums_verify() {
        restore(frame_records(b"\x01\0\x09\0\0\n--\n\x01\x0d\x01").as_slice()).unwrap();

        let files = parts(include_bytes!("../../corpus/archive/files"));
        assert_eq!(unpack(&pack(files[0], files[1]).unwrap()).unwrap().1, b"state");

        let segments = Segments::new(Arc::new(MemFiles::new()), "/wal".into(), ServerId(1), 1024);
        write_log(&segments, include_bytes!("../../corpus/log_recovery/two-segments")).unwrap();
        assert_eq!(recover(&segments, 0, |_| Ok(())).unwrap().entries.len(), 2);
    }
}
