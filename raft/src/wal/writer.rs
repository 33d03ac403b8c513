//! Turns operations into frames and puts them on disk.

use super::{
    Place, Position, VoteRecord,
    frame::{ALIGN, Builder},
    recover::Recovered,
    segment::{Fill, HEADER, Segments},
};
use crate::storage::{File, is_shortage};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::VecDeque, io, sync::Arc};

/// From this mean size of frames on, zeroing a segment takes longer than it saves in syncs.
const BULK_FRAME_BYTES: u64 = 128 << 10;
/// After this many frames, a segment that is not zeroed is left for one that is.
pub(super) const RESERVED_FRAMES_MAX: u64 = 512;

/// Called with the outcome once the operation is on disk.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;
/// A file operation that later writes depend on. It is repeated while a resource is lacking.
pub type Step = Box<dyn Fn() -> io::Result<()> + Send>;
/// Told where entries were put: their stamps and places, in order.
pub type Placed = Box<dyn Fn(&[(u64, u64, Place)]) + Send + Sync>;

/// A committed position to save, and how many operations must have been taken before it means what it says: the entries
/// it covers may still be waiting behind entries that they replace.
pub type Wanted = Arc<Mutex<Option<(Position, u64)>>>;

/// An entry to write.
pub struct NewEntry {
    /// Term and index.
    pub pos: Position,
    /// Kind, for the log store.
    pub kind: u8,
    /// Data.
    pub data: Bytes,
    /// Tells this write of the index from others.
    pub stamp: u64,
}

/// Something to put on disk, in the order of arrival.
pub enum Op {
    /// Entries.
    Append(Vec<NewEntry>, Done),
    /// The vote.
    Vote(VoteRecord, Done),
    /// Remove entries from this index on.
    Truncate(u64, Done),
    /// Remove entries up to here.
    Purge(Position, Done),
    /// Nothing but the committed position, if it moved.
    Flush(Done),
    /// Run this before the batch is written.
    Step(Step),
}

impl Op {
    /// About how many bytes it writes.
    pub fn weight(&self) -> usize {
        match self {
            Self::Append(entries, _) => entries.iter().map(|e| e.data.len() + 32).sum(),
            _ => 32,
        }
    }
}

/// A batch that is written but not yet synced.
#[derive(Default)]
pub struct Staged {
    done: Vec<Done>,
    steps: VecDeque<Step>,
    places: Vec<(u64, u64, Place)>,
    purged: bool,
    /// Bytes of its records.
    body_len: usize,
    /// Where its frame is in the current segment, once it is written.
    offset: Option<u64>,
}

/// A batch, or why it could not be written.
pub type Written = Result<Staged, (io::Error, Staged)>;

/// The one writer of a log.
pub struct Writer {
    segments: Arc<Segments>,
    file: Option<Arc<dyn File>>,
    room: u64,
    segment: u64,
    end: u64,
    frame: u64,
    /// How the current segment was prepared, and how many frames and bytes this writer has put into it.
    fill: Fill,
    written: (u64, u64),
    vote: Option<VoteRecord>,
    committed: Option<Position>,
    purged: Option<Position>,
    last_index: u64,
    /// Full segments and the last index that they may hold.
    sealed: VecDeque<(u64, u64)>,
    /// Segments before this one are purged, and some of them may still exist.
    obsolete_before: Option<u64>,
    /// Whether a restart may have interrupted the deletion of purged segments.
    resumes_purge: bool,
    builder: Builder,
    wanted: Wanted,
    /// Operations taken so far.
    taken: u64,
    placed: Placed,
    /// The next segment may exist, so the current one takes no more frames.
    is_rolling: bool,
    is_stalled: bool,
    broken: Option<String>,
}

impl Writer {
    /// Continues a recovered log.
    pub fn new(segments: Arc<Segments>, found: &Recovered, wanted: Wanted, placed: Placed) -> Self {
        let file = segments.file(found.segment);
        // A segment never grows, also if it was cut short: the end marker has its length.
        let room = file.as_ref().map_or(0, |f| f.len().unwrap_or(0));
        segments.gauge().update(|reading| reading.room = room.saturating_sub(found.end));
        Self {
            file,
            room,
            segment: found.segment,
            end: found.end,
            frame: found.frame,
            fill: Fill::Zeroed,
            written: (0, 0),
            vote: found.vote,
            committed: found.committed,
            purged: found.purged,
            last_index: found.entries.back().map_or(0, |e| e.pos.index),
            sealed: found.last_index_of.clone(),
            obsolete_before: None,
            resumes_purge: found.purged.is_some(),
            builder: Builder::default(),
            wanted,
            taken: 0,
            placed,
            is_rolling: false,
            is_stalled: false,
            broken: None,
            segments,
        }
    }

    /// The next segment and how to prepare it, once the current one is half full or too slow for its frames.
    pub fn wants_spare(&self) -> Option<(u64, Fill)> {
        (self.end * 2 > self.room || self.is_slow()).then(|| (self.segment + 1, self.next_fill()))
    }

    fn is_slow(&self) -> bool {
        self.fill == Fill::Reserved && self.written.0 > RESERVED_FRAMES_MAX
    }

    fn next_fill(&self) -> Fill {
        let (frames, bytes) = self.written;
        if bytes > frames * BULK_FRAME_BYTES && !self.is_slow() { Fill::Reserved } else { Fill::Zeroed }
    }

    /// Writes a batch as one frame, for [`Self::commit`].
    pub fn write(&mut self, ops: impl IntoIterator<Item = Op>) -> Written {
        let mut staged = Staged::default();
        self.builder.begin();
        for op in ops {
            let done = match op {
                Op::Append(entries, done) => {
                    for e in entries {
                        let at = self.builder.entry(e.pos, e.kind, &e.data);
                        let crc = super::crc(&[&e.data]);
                        let place = Place { segment: 0, offset: at as u64, len: e.data.len() as u32, crc };
                        staged.places.push((e.pos.index, e.stamp, place));
                        self.last_index = e.pos.index;
                    }
                    done
                }
                Op::Vote(vote, done) => {
                    self.builder.vote(vote);
                    self.vote = Some(vote);
                    done
                }
                Op::Truncate(from, done) => {
                    self.builder.truncate(from);
                    done
                }
                Op::Purge(upto, done) => {
                    self.builder.purge(upto);
                    self.purged = Some(upto);
                    staged.purged = true;
                    done
                }
                Op::Flush(done) => done,
                Op::Step(step) => {
                    staged.steps.push_back(step);
                    Box::new(drop)
                }
            };
            staged.done.push(done);
            self.taken += 1;
        }
        if let Some(broken) = &self.broken {
            return Err((io::Error::other(broken.clone()), staged));
        }
        let wanted = *self.wanted.lock();
        if let Some((p, after)) = wanted
            && after <= self.taken
            && Some(p) != self.committed
        {
            self.builder.committed(p);
            self.committed = Some(p);
        }
        staged.body_len = self.builder.body_len();
        if staged.body_len == 0 && staged.steps.is_empty() { Ok(staged) } else { self.retry(staged) }
    }

    /// Writes the batch that [`Self::commit`] returned.
    pub fn retry(&mut self, mut staged: Staged) -> Written {
        self.segments.gauge().begin();
        let written = match (staged.offset, &self.file) {
            // A failed sync may have marked the pages as clean.
            (Some(offset), Some(file)) => file.write_at(self.builder.finished(), offset),
            _ => self.put(&mut staged),
        };
        match written {
            Ok(()) => Ok(staged),
            Err(error) => Err((error, staged)),
        }
    }

    fn put(&mut self, staged: &mut Staged) -> io::Result<()> {
        while let Some(step) = staged.steps.front() {
            step()?;
            staged.steps.pop_front();
        }
        if staged.body_len == 0 {
            return Ok(());
        }
        self.builder.rewind(staged.body_len);
        // The largest that frame and checkpoint can become.
        let need = (self.builder.body_len() + 256).next_multiple_of(ALIGN) as u64;
        let is_full = self.file.is_none() || self.end + need > self.room;
        self.is_rolling |= is_full || (self.is_slow() && self.segments.has_zeroed_spare());
        if self.is_rolling {
            self.roll(need)?;
            self.is_rolling = false;
        }
        if self.end == HEADER as u64 {
            self.checkpoint();
        }
        let file = self.file.clone().ok_or(io::ErrorKind::NotFound)?;
        let bytes = self.builder.finish(self.segment, self.end, self.frame + 1);
        file.write_at(bytes, self.end)?;
        for (_, _, place) in &mut staged.places {
            place.segment = self.segment;
            place.offset += self.end;
        }
        staged.offset = Some(self.end);
        self.frame += 1;
        self.end += bytes.len() as u64;
        self.written = (self.written.0 + 1, self.written.1 + bytes.len() as u64);
        Ok(())
    }

    /// Begins the next segment.
    fn roll(&mut self, need: u64) -> io::Result<()> {
        let next = self.segment + 1;
        let (file, fill) = self.segments.create(next, HEADER as u64 + need, self.next_fill())?;
        if let Some(full) = &self.file {
            self.sealed.push_back((self.segment, self.last_index));
            // A restore would otherwise fill the page cache with a second copy of the state.
            if self.fill == Fill::Reserved {
                full.evict();
            }
        }
        self.room = self.segments.size().max(HEADER as u64 + need);
        self.file = Some(file);
        (self.fill, self.written) = (fill, (0, 0));
        self.segment = next;
        self.end = HEADER as u64;
        Ok(())
    }

    /// Repeats what older segments knew: the first frame of every segment does, also where power failed between the making of
    /// the segment and that frame. Else the vote would go with the segment that holds it.
    fn checkpoint(&mut self) {
        if let Some(vote) = self.vote {
            self.builder.vote(vote);
        }
        if let Some(p) = self.purged {
            self.builder.purge(p);
        }
        if let Some(p) = self.committed {
            self.builder.committed(p);
        }
    }

    /// Syncs a written batch, and tells everyone. Segments that it has purged are left to [`Self::remove_obsolete`].
    ///
    /// If a resource is lacking, it returns the batch, which must get [`Self::retry`] or [`Self::abandon`] before any other. After
    /// any other error nothing can be written any more: what the disk holds is known again only after a restart.
    pub fn commit(&mut self, written: Written) -> Option<Staged> {
        let (staged, result) = match written {
            Ok(staged) => (staged, Ok(())),
            Err((e, staged)) => (staged, Err(e)),
        };
        let result = result.and_then(|()| match &self.file {
            Some(file) if staged.offset.is_some() => file.sync(),
            _ => Ok(()),
        });
        let gauge = self.segments.gauge();
        match result {
            Err(error) if is_shortage(&error) => {
                self.is_stalled = true;
                gauge.announce(|reading| {
                    (reading.shortage, reading.busy_since) = (Some(Arc::new(error)), None);
                });
                return Some(staged);
            }
            Ok(()) if std::mem::take(&mut self.is_stalled) => {
                gauge.announce(|reading| reading.shortage = None);
            }
            _ => {}
        }
        self.finish(staged, &result);
        None
    }

    /// Gives up the batch that [`Self::commit`] returned, and with it the log.
    pub fn abandon(&mut self, staged: Staged) {
        let shortage = self.segments.gauge().read().shortage;
        self.finish(staged, &Err(shortage.map_or(io::ErrorKind::Other.into(), io::Error::other)));
    }

    fn finish(&mut self, mut staged: Staged, result: &io::Result<()>) {
        match result {
            Ok(()) => {
                self.segments.gauge().synced(self.room.saturating_sub(self.end));
                (self.placed)(&staged.places);
            }
            Err(e) if self.broken.is_none() => {
                tracing::error!(error = %e, "the Raft log cannot be written; this server stops taking part");
                self.broken = Some(format!("the Raft log could not be written: {e}"));
                self.segments.gauge().announce(|reading| reading.failure.clone_from(&self.broken));
            }
            Err(_) => {}
        }
        for done in staged.done.drain(..) {
            done(match result {
                Ok(()) => Ok(()),
                Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
            });
        }
        // The current segment holds the vote and the purge point only once it has a frame.
        if result.is_ok() && (staged.purged || (staged.offset.is_some() && self.resumes_purge)) {
            self.resumes_purge = false;
            self.mark_obsolete();
        }
    }

    fn mark_obsolete(&mut self) {
        let Some(purged) = self.purged else { return };
        while self.sealed.front().is_some_and(|(_, last)| *last <= purged.index) {
            self.sealed.pop_front();
        }
        self.obsolete_before = Some(self.sealed.front().map_or(self.segment, |(segment, _)| *segment));
    }

    /// Whether [`Self::remove_obsolete`] may have work.
    pub fn has_obsolete(&self) -> bool {
        self.obsolete_before.is_some()
    }

    /// Deletes one purged segment, which takes milliseconds. Returns whether to call it again.
    pub fn remove_obsolete(&mut self) -> bool {
        self.obsolete_before = self.obsolete_before.filter(|first| {
            self.segments.gauge().begin();
            let removed = self.segments.remove_oldest_before(*first).unwrap_or_else(|e| {
                tracing::warn!(error = %e, "an old segment of the Raft log could not be deleted");
                false
            });
            self.segments.gauge().update(|reading| reading.busy_since = None);
            removed
        });
        self.has_obsolete()
    }
}
