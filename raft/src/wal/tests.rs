//! Tests of recovery from torn writes, and of corruption detection.

use super::{
    Fill, NewEntry, Position, Recovered, Segments, VoteRecord, Wal, recover,
    writer::{Op, RESERVED_FRAMES_MAX, Wanted, Writer},
};
use crate::{
    ServerId, StartError,
    storage::{Driver, MemFiles, Names, OsFiles, Tail},
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use runtime::{Shutdown, Tasks};
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

const DIR: &str = "/log";
const SIZE: u64 = 4096;

fn segments(files: &MemFiles) -> Arc<Segments> {
    Arc::new(Segments::new(Arc::new(files.clone()), DIR.into(), ServerId(7), SIZE))
}

fn open(files: &MemFiles) -> Result<(Arc<Segments>, Recovered), StartError> {
    let segments = segments(files);
    let found = recover(&segments, 1 << 20, |_| Ok(()))?;
    Ok((segments, found))
}

struct Log {
    writer: Writer,
    wanted: Wanted,
}

impl Log {
    fn open(files: &MemFiles) -> Self {
        let (segments, found) = open(files).unwrap();
        let wanted = Wanted::default();
        Self { writer: Writer::new(segments, &found, wanted.clone(), Box::new(|_| {})), wanted }
    }
    /// Writes a batch, and returns whether it was acknowledged.
    fn run(&mut self, ops: Vec<Op>) -> bool {
        let n = ops.len() as u64;
        let acked = Arc::new(AtomicU64::new(0));
        let ops = ops.into_iter().map(|op| {
            let acked = acked.clone();
            let done: super::writer::Done = Box::new(move |r: std::io::Result<()>| {
                acked.fetch_add(u64::from(r.is_ok()), Ordering::Relaxed);
            });
            match op {
                Op::Append(e, _) => Op::Append(e, done),
                Op::Vote(v, _) => Op::Vote(v, done),
                Op::Truncate(t, _) => Op::Truncate(t, done),
                Op::Purge(p, _) => Op::Purge(p, done),
                Op::Flush(_) => Op::Flush(done),
                Op::Step(step) => Op::Step(step),
            }
        });
        let staged = self.writer.write(ops);
        if let Some(stalled) = self.writer.commit(staged) {
            self.writer.abandon(stalled);
        }
        while self.writer.remove_obsolete() {}
        acked.load(Ordering::Relaxed) == n
    }
    fn append(&mut self, term: u64, indexes: std::ops::Range<u64>, len: usize) -> bool {
        self.run(vec![entries(term, indexes, len)])
    }
}

fn data(term: u64, index: u64, len: usize) -> Bytes {
    (0..len).map(|i| (term * 31 + index * 7 + i as u64) as u8).collect::<Vec<u8>>().into()
}

fn entries(term: u64, indexes: std::ops::Range<u64>, len: usize) -> Op {
    let all = indexes
        .map(|index| NewEntry {
            pos: Position { term, index },
            kind: 1,
            data: data(term, index, len),
            stamp: 0,
        })
        .collect();
    Op::Append(all, Box::new(drop))
}

fn vote(term: u64) -> Op {
    Op::Vote(VoteRecord { term, node: 9 << 70 | 1, committed: true }, Box::new(drop))
}

fn positions(found: &Recovered) -> Vec<(u64, u64)> {
    found.entries.iter().map(|e| (e.pos.term, e.pos.index)).collect()
}

fn last_segment(files: &MemFiles) -> PathBuf {
    files.paths().into_iter().rfind(|p| p.extension().is_some_and(|e| e == "wal")).unwrap()
}

#[test]
fn recovers_everything_across_many_segments() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    assert!(log.run(vec![vote(3)]));
    for i in 0..40 {
        assert!(log.append(3, i * 5..i * 5 + 5, 100));
    }
    *log.wanted.lock() = Some((Position { term: 3, index: 180 }, 41));
    assert!(log.append(3, 200..201, 10));
    *log.wanted.lock() = Some((Position { term: 3, index: 190 }, 1000));
    assert!(log.run(vec![Op::Truncate(199, Box::new(drop)), entries(3, 199..200, 100)]));
    assert_eq!(
        open(&files).unwrap().1.committed,
        Some(Position { term: 3, index: 180 }),
        "not before its time"
    );
    *log.wanted.lock() = Some((Position { term: 3, index: 190 }, 43));
    assert!(log.run(vec![Op::Truncate(195, Box::new(drop)), entries(4, 195..198, 10)]));
    assert!(log.append(4, 198..199, 9000), "larger than a segment");
    assert!(files.paths().len() > 5);
    let (segments, found) = open(&files).unwrap();
    let expected: Vec<_> = (0..195).map(|i| (3, i)).chain((195..199).map(|i| (4, i))).collect();
    assert_eq!(positions(&found), expected);
    assert_eq!(found.vote.unwrap(), VoteRecord { term: 3, node: 9 << 70 | 1, committed: true });
    assert_eq!(found.committed, Some(Position { term: 3, index: 190 }));
    for e in &found.entries {
        let len = e.place.len as usize;
        assert_eq!(segments.read(&e.place).unwrap(), data(e.pos.term, e.pos.index, len));
        assert_eq!(e.data.as_ref().unwrap(), &data(e.pos.term, e.pos.index, len));
    }
}

#[test]
fn large_frames_get_reserved_segments_and_small_ones_move_on_to_a_zeroed_one() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Arc::new(Segments::new(Arc::new(OsFiles), dir.path().into(), ServerId(7), 1 << 20));
    let (segments, wanted) = (open(), Wanted::default());
    let found = recover(&segments, 0, |_| Ok(())).unwrap();
    let mut log =
        Log { writer: Writer::new(segments.clone(), &found, wanted.clone(), Box::new(|_| {})), wanted };
    let mut lengths = Vec::new();
    let mut append = |count, len| {
        for _ in 0..count {
            let index = lengths.len() as u64;
            assert!(log.append(1, index..index + 1, len));
            lengths.push(len);
        }
        log.writer.wants_spare()
    };
    assert_eq!(append(3, 300 << 10), Some((2, Fill::Reserved)));
    segments.prepare_spare(Fill::Reserved).unwrap();
    assert_eq!(append(1, 300 << 10), None);
    assert_eq!(append(RESERVED_FRAMES_MAX + 1, 10), Some((3, Fill::Zeroed)));
    assert_eq!(segments.list().unwrap(), [1, 2], "no commit waits for the zeros");
    segments.prepare_spare(Fill::Zeroed).unwrap();
    assert_eq!(append(RESERVED_FRAMES_MAX + 1, 10), None);
    assert_eq!(segments.list().unwrap(), [1, 2, 3]);

    let found = recover(&open(), usize::MAX, |_| Ok(())).unwrap();
    let written = (0..).zip(lengths).map(|(index, len)| Some(data(1, index, len)));
    assert!(found.torn == 0 && found.entries.into_iter().map(|e| e.data).eq(written));
}

#[tokio::test]
async fn the_writer_thread_commits_between_the_deletions_of_a_purge() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    assert!((0..40).all(|index| log.append(1, index..index + 1, 3000)));
    let (segments, found) = open(&files).unwrap();
    let (counted, counts) = std::sync::mpsc::channel();
    let (resume, paused) = std::sync::mpsc::channel::<()>();
    let (listed, paused) = (segments.clone(), parking_lot::Mutex::new(paused));
    // This callback blocks the writer thread in each commit until the test has queued the next operation.
    let placed = move |_: &[_]| {
        let _ = counted.send(listed.list().unwrap().len());
        let _ = paused.lock().recv();
    };
    let wal = Wal::start(segments, &found, &Driver::Thread, Box::new(placed), &Tasks::new(Shutdown::new()))
        .unwrap();
    wal.purge(Position { term: 1, index: 29 });
    let seen = [(); 35].map(|()| {
        let count = counts.recv().unwrap();
        assert!(wal.flush().now_or_never().is_none());
        resume.send(()).unwrap();
        count
    });
    assert!(seen.into_iter().eq((10..=40).rev().chain([10; 4])), "{seen:?}");
}

#[test]
fn purging_deletes_segments_and_keeps_vote_and_purge_point() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    log.run(vec![vote(2)]);
    for i in 0..40 {
        log.append(2, i * 5..i * 5 + 5, 100);
    }
    let before = files.paths().len();
    assert!(log.run(vec![Op::Purge(Position { term: 2, index: 150 }, Box::new(drop))]));
    assert!(files.paths().len() < before / 2);
    let (_, found) = open(&files).unwrap();
    assert_eq!(positions(&found), (151..200).map(|i| (2, i)).collect::<Vec<_>>());
    assert_eq!(found.vote.unwrap().term, 2);
    // A snapshot from the leader may extend beyond the local log.
    let mut log = Log::open(&files);
    assert!(log.run(vec![Op::Purge(Position { term: 5, index: 900 }, Box::new(drop))]));
    assert!(log.append(5, 901..903, 10));
    let (_, found) = open(&files).unwrap();
    assert_eq!(positions(&found), [(5, 901), (5, 902)]);
    assert_eq!(found.purged, Some(Position { term: 5, index: 900 }));
}

/// Recovers the log after a power failure that loses all unsynced data.
fn after_power_loss(files: &MemFiles) -> Recovered {
    open(&files.crash_as(Tail::Dropped, Names::Undone, &mut SmallRng::seed_from_u64(0))).unwrap().1
}

#[test]
fn entries_found_after_a_process_crash_survive_a_power_failure() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    assert!(log.append(1, 0..2, 10));
    assert!(log.writer.write([entries(1, 2..4, 10)]).is_ok());
    assert_eq!(open(&files).unwrap().1.entries.len(), 4);
    assert_eq!(after_power_loss(&files).entries.len(), 4);
}

#[test]
fn an_interrupted_purge_resumes_once_the_last_segment_has_a_frame() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    assert!(log.run(vec![vote(2)]) && (0..5).all(|index| log.append(2, index..index + 1, 3000)));
    let purged = Position { term: 2, index: 4 };
    let staged = log.writer.write([Op::Purge(purged, Box::new(drop))]);
    log.writer.commit(staged);
    let (segments, found) = open(&files).unwrap();
    segments.create(found.segment + 1, SIZE, Fill::Zeroed).unwrap();
    let mut log = Log::open(&files);
    assert!(log.run(vec![Op::Flush(Box::new(drop))]));
    assert_eq!(segments.list().unwrap().len(), 6);
    assert!(log.append(2, 5..6, 10));
    assert_eq!(segments.list().unwrap().len(), 1);
    let found = after_power_loss(&files);
    assert_eq!((found.vote.unwrap().term, found.purged, positions(&found)), (2, Some(purged), vec![(2, 5)]));
}

#[test]
fn a_last_write_cut_at_any_byte_is_dropped_as_a_whole() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    log.run(vec![vote(1)]);
    log.append(1, 0..3, 40);
    let path = last_segment(&files);
    let before = files.bytes(&path).unwrap();
    log.append(1, 3..6, 40);
    let after = files.bytes(&path).unwrap();
    for cut in before.len()..after.len() {
        for garbage in [0_u8, 0xa5] {
            let mut bytes = after[..cut].to_vec();
            bytes.resize(after.len(), garbage);
            if bytes == after {
                continue;
            }
            let copy = MemFiles::new();
            copy.set_bytes(&path, bytes);
            let (_, found) = open(&copy).unwrap();
            let n = positions(&found).len();
            // Recovery must drop the torn write, unless the truncation removed only zero padding.
            assert!(n == 3 || (n == 6 && after[cut..].iter().all(|b| *b == 0)), "cut at {cut}: {n}");
            // The torn tail is removed permanently, so later appends read back consistently.
            let mut log = Log::open(&copy);
            assert!(log.append(2, n as u64..n as u64 + 1, 8));
            assert_eq!(positions(&open(&copy).unwrap().1).len(), n + 1);
        }
    }
}

#[test]
fn a_flipped_bit_before_the_last_write_is_reported_with_its_location() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    log.append(1, 0..3, 24);
    let path = last_segment(&files);
    let damaged = files.bytes(&path).unwrap().len();
    log.append(1, 3..5, 24);
    log.append(1, 5..7, 24);
    let bytes = files.bytes(&path).unwrap();
    for at in 0..damaged {
        for bit in [0, 3, 7] {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1 << bit;
            let copy = MemFiles::new();
            copy.set_bytes(&path, bytes);
            match open(&copy) {
                Err(StartError::Corrupt { path: found, .. }) => assert_eq!(found, path),
                Err(StartError::OtherServer { .. }) => panic!("the header is checksummed"),
                Err(e) => panic!("{e}"),
                // A flipped bit in unused header bytes or padding is harmless.
                Ok((_, found)) => {
                    assert!(positions(&found).len() == 7, "bit {bit} of byte {at} was overlooked");
                }
            }
        }
    }
    let text = {
        let mut bytes = bytes;
        bytes[damaged - 9] ^= 1;
        let copy = MemFiles::new();
        copy.set_bytes(&path, bytes);
        open(&copy).err().unwrap().to_string()
    };
    assert!(text.contains("0000000000000001.wal at byte 64"), "{text}");
}

#[test]
fn another_servers_log_a_missing_segment_and_a_damaged_one_in_the_middle_are_refused() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    for i in 0..40 {
        log.append(2, i * 5..i * 5 + 5, 100);
    }
    let other = Segments::new(Arc::new(files.clone()), DIR.into(), ServerId(8), SIZE);
    assert!(matches!(
        recover(&other, 0, |_| Ok(())),
        Err(StartError::OtherServer { found: ServerId(7), .. })
    ));
    let second = segments(&files).path(2);
    let bytes = files.bytes(&second).unwrap();
    let copy = MemFiles::new();
    for path in files.paths().iter().filter(|p| **p != second) {
        copy.set_bytes(path, files.bytes(path).unwrap());
    }
    assert!(matches!(open(&copy), Err(StartError::Corrupt { path, .. }) if path == second));
    copy.set_bytes(&second, bytes[..bytes.len() - 40].to_vec());
    assert!(matches!(open(&copy), Err(StartError::Corrupt { path, .. }) if path == second));
}

#[test]
fn a_full_disk_is_an_error_and_the_log_stays_whole() {
    let files = MemFiles::new();
    let mut log = Log::open(&files);
    files.limit_space(3 * SIZE);
    let mut acked = 0;
    for i in 0..100 {
        if log.append(1, i..i + 1, 500) {
            assert_eq!(acked, i, "nothing is acknowledged after a failure");
            acked = i + 1;
        }
    }
    assert!(acked > 3 && acked < 100);
    files.limit_space(u64::MAX);
    let mut log = Log::open(&files);
    let found = open(&files).unwrap().1;
    assert_eq!(found.entries.len() as u64, acked);
    assert!(log.append(1, acked..acked + 1, 500));
}

#[test]
fn a_batch_is_written_once_a_shortage_ends() {
    use crate::storage::Conditions;
    let shortages: [fn(&mut Conditions); 3] = [
        |disk| disk.capacity = Some(0),
        |disk| disk.is_read_only = true,
        |disk| disk.lacks_descriptors = true,
    ];
    for (shortage, between_write_and_sync) in shortages.into_iter().flat_map(|s| [(s, false), (s, true)]) {
        let files = MemFiles::new();
        let (mut log, mut stalls) = (Log::open(&files), 0);
        log.run(vec![vote(1)]);
        for index in 0..30 {
            if !between_write_and_sync {
                files.change(shortage);
            }
            let written = log.writer.write([entries(1, index..index + 1, 501)]);
            files.change(shortage);
            if let Some(staged) = log.writer.commit(written) {
                let written = log.writer.retry(staged);
                let staged = log.writer.commit(written).expect("it still lacks");
                files.change(|disk| *disk = Conditions::default());
                let written = log.writer.retry(staged);
                assert!(log.writer.commit(written).is_none());
                stalls += 1;
            }
            files.change(|disk| *disk = Conditions::default());
        }
        assert!(stalls > 0 || between_write_and_sync);
        let left = files.crash(&mut SmallRng::seed_from_u64(0));
        assert_eq!(positions(&open(&left).unwrap().1), (0..30).map(|index| (1, index)).collect::<Vec<_>>());
    }
}

/// The expected log state. Recovery must match it after either the last acknowledged batch or the in-flight one.
#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    /// The term of new entries, which may come from a leader that this server did not vote for.
    term: u64,
    vote: u64,
    purged: Option<u64>,
    entries: Vec<(u64, u64)>,
}

impl Model {
    fn next(&self) -> u64 {
        self.entries.last().map(|e| e.1 + 1).or(self.purged.map(|p| p + 1)).unwrap_or(0)
    }
    /// Generates a random batch, applies it to the model, and returns its operations.
    fn batch(&mut self, rng: &mut SmallRng) -> Vec<Op> {
        (0..rng.random_range(1..4))
            .map(|_| match rng.random_range(0..10) {
                0 => {
                    self.term += 1;
                    self.vote = self.term;
                    vote(self.vote)
                }
                1 if !self.entries.is_empty() => {
                    let from = self.entries[rng.random_range(0..self.entries.len())].1;
                    self.entries.retain(|e| e.1 < from);
                    self.term += 1;
                    Op::Truncate(from, Box::new(drop))
                }
                2 if !self.entries.is_empty() => {
                    let (term, index) = self.entries[rng.random_range(0..self.entries.len())];
                    self.entries.retain(|e| e.1 > index);
                    self.purged = Some(index);
                    Op::Purge(Position { term, index }, Box::new(drop))
                }
                _ => {
                    let next = self.next();
                    let n = rng.random_range(1..6);
                    self.entries.extend((next..next + n).map(|i| (self.term, i)));
                    entries(self.term, next..next + n, rng.random_range(0..400))
                }
            })
            .collect()
    }
    /// The model's vote, purge point and entries, for comparison.
    fn held(&self) -> (u64, Option<u64>, Vec<(u64, u64)>) {
        (self.vote, self.purged, self.entries.clone())
    }
    /// The recovered log's vote, purge point and entries. Reads every entry back.
    fn of(segments: &Segments, found: &Recovered) -> (u64, Option<u64>, Vec<(u64, u64)>) {
        for e in &found.entries {
            let expected = data(e.pos.term, e.pos.index, e.place.len as usize);
            assert_eq!(segments.read(&e.place).unwrap(), expected, "{:?}", e.pos);
        }
        (found.vote.map_or(0, |v| v.term), found.purged.map(|p| p.index), positions(found))
    }
}

/// Runs a random history with a power failure after `steps` disk operations. Returns whether that point was reached.
fn crash_once(seed: u64, steps: u64) -> bool {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut files = MemFiles::new();
    let mut log = Log::open(&files);
    files.die_after(steps);
    let mut model = Model::default();
    let mut crashed = false;
    for _ in 0..30 {
        let before = model.clone();
        let ops = model.batch(&mut rng);
        if !log.run(ops) {
            files = files.crash(&mut rng);
            let (segments, found) = open(&files).unwrap();
            let now = Model::of(&segments, &found);
            let (old, new) = (before.held(), model.held());
            assert!(
                now == old || now == new,
                "seed {seed} step {steps}: {now:?} is neither {old:?} nor {new:?}"
            );
            if now == old && now != new {
                model = before;
            }
            log = Log::open(&files);
            crashed = true;
        }
    }
    // Check again at the end, because the power may have failed after an acknowledgement, while old segments were being deleted.
    let (segments, found) = open(&files.crash(&mut rng)).unwrap();
    assert_eq!(Model::of(&segments, &found), model.held(), "seed {seed} step {steps}");
    crashed
}

#[test]
fn power_may_fail_at_every_disk_operation() {
    for seed in 0..6 {
        let mut step = 0;
        while crash_once(seed, step) {
            step += 1;
        }
        assert!(step > 30, "{step}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn any_history_survives_power_failure(seed: u64, step in 0_u64..120) {
        crash_once(seed, step);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let files = MemFiles::new();
        let mut log = Log::open(&files);
        log.append(1, 0..2, 16);
        let path = last_segment(&files);
        let mut whole = files.bytes(&path).unwrap();
        whole.extend_from_slice(&bytes);
        files.set_bytes(&path, whole);
        let _ = open(&files);
    }
}
