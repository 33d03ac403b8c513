//! Segment files: names, headers, creation ahead of need, reading.

use super::{EndMarker, Gauge, LogEnd, Place, crc};
use crate::{
    ServerId, StartError,
    storage::{File, Files},
};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Bytes of a segment's header.
pub const HEADER: usize = 64;
const MAGIC: &[u8; 8] = b"PRTRWAL\n";
/// Version of the format.
const VERSION: u32 = 1;
const SPARE: &str = "spare.tmp";

/// How the blocks of a new segment are prepared. Both kinds read as zeros.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fill {
    /// Only allocated: every sync also writes file metadata.
    Reserved,
    /// Written once in advance: syncs are cheap, but the disk takes every byte twice.
    Zeroed,
}

/// The segments of one log.
pub struct Segments {
    files: Arc<dyn Files>,
    dir: PathBuf,
    server: ServerId,
    size: u64,
    open: RwLock<BTreeMap<u64, Arc<dyn File>>>,
    /// The segments before this one are deleted on purpose.
    first_kept: AtomicU64,
    /// Held while the spare is made or taken.
    spare: Mutex<Option<Fill>>,
    end_marker: Option<EndMarker>,
    gauge: Gauge,
}

impl Segments {
    /// The segments in `dir`, of `size` bytes each.
    pub fn new(files: Arc<dyn Files>, dir: PathBuf, server: ServerId, size: u64) -> Self {
        Self {
            files,
            dir,
            server,
            size,
            open: RwLock::default(),
            first_kept: AtomicU64::new(0),
            spare: Mutex::new(None),
            end_marker: None,
            gauge: Gauge::default(),
        }
    }

    /// Has each new segment recorded in `marker`.
    #[must_use]
    pub fn with_end_marker(self, marker: EndMarker) -> Self {
        Self { end_marker: Some(marker), ..self }
    }

    /// What was observed of the disk.
    pub fn gauge(&self) -> &Gauge {
        &self.gauge
    }

    /// Measures the free space, and checks that the segments still exist. Blocks.
    pub fn probe(&self) {
        let space = self.files.space(&self.dir);
        let numbers: Vec<u64> = self.open.read().keys().copied().collect();
        let lost = |segment: &u64| {
            // In this order, because a purge may run meanwhile.
            Some(self.path(*segment)).filter(|path| {
                self.files.is_missing(path) && *segment >= self.first_kept.load(Ordering::Acquire)
            })
        };
        let lost_segment = numbers.iter().rev().skip(1).find_map(lost).map(Arc::from);
        let deletion = numbers.last().and_then(lost).map(|path| {
            Arc::new(io::Error::other(format!(
                "{} was deleted or moved: put it back, or run `praetor snapshot save` before this server stops",
                path.display()
            )))
        });
        self.gauge.update(|reading| {
            (reading.space, reading.deletion, reading.lost_segment) = (space, deletion, lost_segment);
        });
    }

    /// How many segments are open.
    pub fn count(&self) -> usize {
        self.open.read().len()
    }

    /// The newest open segment.
    ///
    /// # Errors
    /// The disk fails.
    pub fn end(&self) -> io::Result<LogEnd> {
        let newest = self.open.read().last_key_value().map(|(segment, file)| (*segment, file.clone()));
        newest.map_or(Ok(LogEnd::default()), |(segment, file)| Ok(LogEnd { segment, len: file.len()? }))
    }

    /// Records [`Self::end`] in the marker. A failure only leaves a later loss unnoticed, so it is logged.
    pub fn mark_end(&self) {
        if let Some(marker) = &self.end_marker
            && let Err(error) = self.end().and_then(|end| marker.write(end))
        {
            tracing::warn!(%error, "failed to record the newest segment of the Raft log");
        }
    }

    /// Directory of the segments.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The file system of the segments.
    pub fn files(&self) -> &dyn Files {
        &*self.files
    }

    /// Path of a segment.
    pub fn path(&self, segment: u64) -> PathBuf {
        self.dir.join(format!("{segment:016x}.wal"))
    }

    /// Bytes that a fresh segment has.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Creates the directory and answers the numbers of the segments in it, ascending.
    pub fn list(&self) -> io::Result<Vec<u64>> {
        self.files.create_dir(&self.dir)?;
        let mut numbers: Vec<u64> = self
            .files
            .list(&self.dir)?
            .iter()
            .filter_map(|name| u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok())
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Opens an existing segment and answers all its bytes, header checked.
    ///
    /// # Errors
    /// Foreign, unknown or unreadable segments.
    pub fn load(&self, segment: u64) -> Result<Vec<u8>, StartError> {
        let path = self.path(segment);
        let io = |source| StartError::Io { path: path.clone(), source };
        let file = self.files.open(&path).map_err(io)?;
        let mut bytes = vec![0; file.len().map_err(io)? as usize];
        let n = file.read_at(&mut bytes, 0).map_err(io)?;
        bytes.truncate(n);
        self.check_header(segment, &bytes)?;
        self.open.write().insert(segment, file);
        Ok(bytes)
    }

    fn check_header(&self, segment: u64, bytes: &[u8]) -> Result<(), StartError> {
        let corrupt = |what: String| StartError::Corrupt { path: self.path(segment), offset: 0, what };
        let Some(head) = bytes.get(..HEADER) else {
            return Err(corrupt("the header is cut off".into()));
        };
        let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        if &head[..8] != MAGIC || word(40) != crc(&[&head[..40]]) {
            return Err(corrupt("the header is damaged".into()));
        }
        if word(8) != VERSION {
            return Err(corrupt(format!("format version {} is not known", word(8))));
        }
        if head[16..24] != segment.to_le_bytes() {
            return Err(corrupt("the header belongs to another segment".into()));
        }
        let mut id = [0; 16];
        id.copy_from_slice(&head[24..40]);
        let found = ServerId(u128::from_le_bytes(id));
        if found != self.server {
            return Err(StartError::OtherServer { path: self.dir.clone(), found, expected: self.server });
        }
        Ok(())
    }

    fn header(&self, segment: u64) -> [u8; HEADER] {
        let mut head = [0; HEADER];
        head[..8].copy_from_slice(MAGIC);
        head[8..12].copy_from_slice(&VERSION.to_le_bytes());
        head[16..24].copy_from_slice(&segment.to_le_bytes());
        head[24..40].copy_from_slice(&self.server.0.to_le_bytes());
        let sum = crc(&[&head[..40]]);
        head[40..44].copy_from_slice(&sum.to_le_bytes());
        head
    }

    /// Makes the next segment's file ahead of need.
    ///
    /// # Errors
    /// The disk is full or fails; nothing of the log is touched.
    pub fn prepare_spare(&self, fill: Fill) -> io::Result<()> {
        let mut ready = self.spare.lock();
        if *ready < Some(fill) {
            *ready = None;
            let made = self.make_spare(self.size, fill, File::preallocate_in_steps);
            *ready = made.as_ref().ok().copied();
            let error = made.err().map(Arc::new);
            self.probe();
            self.gauge.announce(|reading| {
                (reading.has_spare, reading.spare_error) = (ready.is_some(), error.clone());
            });
            return error.map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error)));
        }
        Ok(())
    }

    fn make_spare(
        &self,
        len: u64,
        fill: Fill,
        zero: impl Fn(&(dyn File + 'static), u64) -> io::Result<()>,
    ) -> io::Result<Fill> {
        let path = self.dir.join(SPARE);
        let file = self.files.create(&path)?;
        let filled = match fill {
            Fill::Reserved => file.reserve(len),
            Fill::Zeroed => zero(&*file, len),
        };
        // It may have taken all the space that was left.
        filled.map(|()| fill).inspect_err(|_| drop(self.files.remove(&path)))
    }

    /// Whether a zeroed file is ready for the next segment. It never waits.
    pub fn has_zeroed_spare(&self) -> bool {
        self.spare.try_lock().is_some_and(|ready| *ready == Some(Fill::Zeroed))
    }

    /// Creates `segment`, with room for at least `room` bytes, durably and under its name. `fill` applies unless a spare is ready.
    ///
    /// # Errors
    /// The disk is full or fails; nothing of the log is touched.
    pub fn create(&self, segment: u64, room: u64, fill: Fill) -> io::Result<(Arc<dyn File>, Fill)> {
        let from = self.dir.join(SPARE);
        let mut ready = self.spare.lock();
        self.gauge.begin();
        self.gauge.update(|reading| reading.has_spare = false);
        let fill = match ready.take().filter(|_| room <= self.size) {
            Some(prepared) => prepared,
            None => self.make_spare(room.max(self.size), fill, File::preallocate)?,
        };
        let file = self.files.open(&from)?;
        file.write_at(&self.header(segment), 0)?;
        file.sync()?;
        self.files.rename(&from, &self.path(segment))?;
        self.files.sync_dir(&self.dir)?;
        self.open.write().insert(segment, file.clone());
        self.gauge.begin();
        self.mark_end();
        self.probe();
        self.gauge.announce(|reading| reading.spare_error = None);
        self.gauge.begin();
        Ok((file, fill))
    }

    /// The file of an open segment.
    pub fn file(&self, segment: u64) -> Option<Arc<dyn File>> {
        self.open.read().get(&segment).cloned()
    }

    /// Syncs a segment and its directory entry, if it exists.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sync(&self, segment: u64) -> io::Result<()> {
        let Some(file) = self.file(segment) else { return Ok(()) };
        file.sync()?;
        self.files.sync_dir(&self.dir)
    }

    /// Deletes the oldest segment if it is before `first`, and returns whether it was. A crash between two calls leaves no gap.
    ///
    /// # Errors
    /// The disk fails; what is left is read again at the next start.
    pub fn remove_oldest_before(&self, first: u64) -> io::Result<bool> {
        let oldest = self.open.read().keys().next().copied();
        let Some(segment) = oldest.filter(|segment| *segment < first) else { return Ok(false) };
        self.first_kept.store(segment + 1, Ordering::Release);
        match self.files.remove(&self.path(segment)) {
            // An earlier attempt failed after this step, or someone else has deleted it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        self.files.sync_dir(&self.dir)?;
        // Closing frees the blocks, which takes long, so it happens outside the lock.
        let file = self.open.write().remove(&segment);
        drop(file);
        Ok(true)
    }

    /// Reads an entry's bytes and checks them.
    ///
    /// # Errors
    /// The disk fails or the bytes are damaged.
    pub fn read(&self, place: &Place) -> io::Result<Vec<u8>> {
        let file = self.file(place.segment).ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("log segment {:016x} is gone", place.segment))
        })?;
        let mut bytes = vec![0; place.len as usize];
        let n = file.read_at(&mut bytes, place.offset)?;
        if n != bytes.len() || crc(&[&bytes]) != place.crc {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the Raft log is damaged: {} at byte {}",
                    self.path(place.segment).display(),
                    place.offset
                ),
            ));
        }
        Ok(bytes)
    }
}
