//! Keeps a server that may have lost acknowledged data from voting.
//!
//! A server that starts with an empty disk cannot tell whether it is new or has lost entries and votes that its peers rely on. It therefore
//! rejects replication until a leader admits it (`admission.rs`). It also neither votes nor campaigns until it has caught up with that
//! leader's log; otherwise it could elect a candidate that lacks an acknowledged write. An election without this server is safe, because
//! the electing quorum still intersects the quorum that committed the write.
//!
//! The same applies to a log whose last segments were deleted (`lost_log.rs`). It also applies to a disk restored from a backup, but only
//! once the leader detects the rollback; until then the server votes with the log it has.
//!
//! A marker file next to the log preserves this state across restarts. Only servers that bootstrap a new cluster vote at once.

use crate::{ServerId, storage::Files};
use parking_lot::Mutex;
use std::{io, path::PathBuf, sync::Arc};

/// Name of the file that marks the log as incomplete.
const MARKER: &str = "incomplete";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The log holds every acknowledged entry.
    Complete,
    /// The log may lack acknowledged entries, and no leader has yet admitted this server to replication.
    NotAdmitted,
    /// A leader has admitted this server, which must catch up to the given log index.
    CatchingUp(u64),
}

struct Inner {
    state: State,
    /// The other voter, if the cluster has exactly two.
    /// It holds every committed entry, so voting for it is safe even with an incomplete log.
    only_peer: Option<ServerId>,
    requesting: bool,
}

/// Keeps a server that may have lost log entries from voting until it has caught up. A marker file persists that state.
pub(crate) struct DiskLossGuard {
    files: Arc<dyn Files>,
    dir: PathBuf,
    inner: Mutex<Inner>,
}

impl DiskLossGuard {
    /// Loads the state from `dir`, with blocking I/O. `lacks_log` means that the log is empty or has lost its last segments.
    pub(crate) fn load(files: Arc<dyn Files>, dir: PathBuf, lacks_log: bool) -> io::Result<Self> {
        let marked = files.list(&dir)?.iter().any(|name| name == MARKER);
        let state = if lacks_log || marked { State::NotAdmitted } else { State::Complete };
        let inner = Mutex::new(Inner { state, only_peer: None, requesting: false });
        let found = Self { files, dir, inner };
        if lacks_log && !marked {
            found.mark()?;
        }
        Ok(found)
    }

    /// Creates the incomplete-log marker file. Does blocking I/O.
    pub(crate) fn mark(&self) -> io::Result<()> {
        self.files.create(&self.dir.join(MARKER))?.sync()?;
        self.files.sync_dir(&self.dir)
    }

    /// Records that this server has lost log entries that it acknowledged. The leader must readmit it to replication, and it must catch up
    /// again.
    pub(crate) fn set_incomplete(&self) {
        let mut inner = self.inner.lock();
        (inner.state, inner.only_peer) = (State::NotAdmitted, None);
    }

    /// Removes the incomplete-log marker file from `dir`, so that the server starts as a voter with the log that it has. Does blocking I/O.
    pub(crate) fn remove_marker(files: &dyn Files, dir: &std::path::Path) -> io::Result<()> {
        if files.list(dir)?.iter().any(|name| name == MARKER) {
            files.remove(&dir.join(MARKER))?;
        }
        // Sync even if the file is already gone, because an earlier attempt may have failed at this step.
        files.sync_dir(dir)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.inner.lock().state == State::Complete
    }

    /// Whether entries from a leader may be appended.
    pub(crate) fn accepts_entries(&self) -> bool {
        self.inner.lock().state != State::NotAdmitted
    }

    pub(crate) fn may_vote_for(&self, candidate: ServerId) -> bool {
        let inner = self.inner.lock();
        inner.state == State::Complete || inner.only_peer == Some(candidate)
    }

    /// Allows only one admission step at a time: asking the leader for admission, or finishing the catch-up. Returns false if a step is in
    /// progress. Otherwise the caller must later call [`Self::end_request`].
    pub(crate) fn begin_request(&self) -> bool {
        !std::mem::replace(&mut self.inner.lock().requesting, true)
    }

    pub(crate) fn end_request(&self) {
        self.inner.lock().requesting = false;
    }

    /// Records that a leader has admitted this server, which must now catch up to the log index `until`.
    pub(crate) fn admit(&self, until: u64, only_peer: Option<ServerId>) {
        let mut inner = self.inner.lock();
        if inner.state == State::NotAdmitted {
            inner.state = State::CatchingUp(until);
            inner.only_peer = only_peer;
        }
    }

    /// Whether this server is catching up and the applied index `applied` has reached the target index.
    pub(crate) fn is_reached_by(&self, applied: u64) -> bool {
        matches!(self.inner.lock().state, State::CatchingUp(until) if applied >= until)
    }

    /// Marks the log as complete, which allows this server to vote.
    pub(crate) fn complete(&self) {
        self.inner.lock().state = State::Complete;
    }

    /// Returns a blocking closure that removes the incomplete-log marker file.
    pub(crate) fn unmark(&self) -> impl Fn() -> io::Result<()> + Send + 'static {
        let (files, dir) = (self.files.clone(), self.dir.clone());
        move || Self::remove_marker(&*files, &dir)
    }
}
