//! The log clock, in which key TTLs and lock delays are measured.
//!
//! A deadline is stored as a log entry's timestamp plus a duration. If that timestamp were the leader's wall time, a clock step or leader
//! change would shift every deadline. Instead, each server extrapolates from the timestamps of applied entries with its monotonic clock.
//! The log clock stops while no server is running. A new leader resets it to wall time if no deadline is pending.

use crate::{
    log_store::LogStore,
    type_config::{LogId, term},
};
use faults::Fault;
use openraft::EntryPayload;
use parking_lot::Mutex;
use runtime::WallClock;
use std::sync::Arc;
use tokio::time::Instant;
use types::command::{Command, Proposal};

/// At startup, the log clock searches this many log entries before the snapshot for a timestamp to resume from.
const SEARCH_ENTRIES: u64 = 64;

#[derive(Clone, Copy)]
struct Anchor {
    term: u64,
    ms: u64,
    at: Instant,
}

impl Anchor {
    fn now(self) -> u64 {
        self.ms.saturating_add(self.at.elapsed().as_millis() as u64)
    }
}

pub(crate) struct LogClock {
    wall: Arc<dyn WallClock>,
    anchor: Mutex<Option<Anchor>>,
}

/// Whether `command` must be stamped with wall-clock time. ACL and peering commands must, because their timestamps are shown to users or
/// compared with wall clocks.
pub(crate) fn has_wall_time(command: &Command) -> bool {
    match command.unwrapped() {
        Command::Acl(_) | Command::Peering(_) => true,
        Command::Batch(commands) => commands.iter().any(has_wall_time),
        _ => false,
    }
}

/// Finds the last log entry up to `upto` that has a log clock timestamp. Returns its ID and that timestamp, which snapshots omit.
pub(crate) fn last_time(log: &LogStore, upto: u64) -> Option<(LogId, u64)> {
    let entries = (upto.saturating_sub(SEARCH_ENTRIES)..=upto).rev();
    entries.map_while(|index| log.entry(index).ok().flatten()).find_map(|entry| {
        let EntryPayload::Normal(data) = &entry.payload else { return None };
        let Proposal { proposed_at_ms, command } = types::codec::decode(&data.0).ok()?;
        (!has_wall_time(&command)).then_some((entry.log_id, proposed_at_ms))
    })
}

impl LogClock {
    pub(crate) fn new(wall: Arc<dyn WallClock>) -> Self {
        Self { wall, anchor: Mutex::default() }
    }

    /// Initializes the clock from the last entries up to `snapshot`, which are not reapplied at startup.
    pub(crate) fn resume(&self, log: &LogStore, snapshot: u64) {
        if let Some((id, ms)) = last_time(log, snapshot) {
            self.observe(term(&id), ms);
        }
    }

    /// Records the timestamp `ms` of an applied entry from `term`.
    pub(crate) fn observe(&self, term: u64, ms: u64) {
        let mut anchor = self.anchor.lock();
        if anchor.is_none_or(|known| term > known.term || (term == known.term && ms > known.now())) {
            *anchor = Some(Anchor { term, ms, at: Instant::now() });
        }
    }

    /// The current log time, extrapolated from the applied entries.
    pub(crate) fn now(&self) -> u64 {
        self.anchor.lock().map_or_else(|| self.wall.unix_ms(), Anchor::now)
    }

    /// Returns the current time of the log clock, on the leader of `term`. Call it only after all entries of earlier terms are applied.
    /// `last_deadline` returns the latest TTL or lock delay deadline in the state.
    pub(crate) fn lead(&self, term: u64, last_deadline: impl FnOnce() -> Option<u64>) -> u64 {
        if faults::on(Fault::WallClockDeadlines) {
            return self.wall.unix_ms();
        }
        let mut anchor = self.anchor.lock();
        if let Some(own) = anchor.filter(|known| known.term >= term) {
            return own.now();
        }
        let wall = self.wall.unix_ms();
        // Reset the log clock to wall time only if every stored deadline has passed on both clocks. Otherwise an expired lock delay could
        // become active again.
        let is_pending = |now: &u64| last_deadline().is_some_and(|deadline| deadline > wall.min(*now));
        let ms = anchor.map(Anchor::now).filter(is_pending).unwrap_or(wall);
        *anchor = Some(Anchor { term, ms, at: Instant::now() });
        ms
    }

    /// The timestamp to put on the log entry for `command`. `now` comes from [`Self::lead`].
    pub(crate) fn stamp(&self, command: &Command, now: u64) -> u64 {
        if has_wall_time(command) { self.wall.unix_ms() } else { now }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::TestClock;
    use std::time::Duration;
    use types::acl::AclCommand;

    const HOUR: u64 = 3_600_000;

    async fn after_an_entry(wall: u64) -> LogClock {
        let clock = LogClock::new(Arc::new(TestClock::at(wall)));
        clock.observe(1, 5 * HOUR);
        tokio::time::advance(Duration::from_secs(2)).await;
        // A delayed entry does not move the clock back.
        clock.observe(1, 5 * HOUR + 1000);
        clock
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_keeps_the_time_of_the_log_while_a_deadline_depends_on_it() {
        let (now, passed) = (5 * HOUR + 2000, 5 * HOUR + 1);
        for (wall, deadline, expected) in [
            (6 * HOUR, Some(now + 1), now),
            (4 * HOUR, Some(now + 1), now),
            (4 * HOUR, Some(passed), now),
            (6 * HOUR, Some(passed), 6 * HOUR),
            (4 * HOUR, None, 4 * HOUR),
        ] {
            let clock = after_an_entry(wall).await;
            assert_eq!(clock.lead(2, || deadline), expected, "{wall} {deadline:?}");
            assert_eq!(clock.lead(2, || None), expected, "it decides once a term");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tokens_get_wall_time_however_far_the_log_clock_is_behind() {
        let clock = after_an_entry(6 * HOUR).await;
        let stamp = |command| clock.stamp(&Command::Acl(Box::new(command)), 5 * HOUR);
        assert_eq!(stamp(AclCommand::TokenDelete { accessor: "a".into() }), 6 * HOUR);
        assert_eq!(stamp(AclCommand::TokensExpire { accessors: Vec::new() }), 6 * HOUR);
        assert_eq!(clock.stamp(&Command::Noop, 5 * HOUR), 5 * HOUR);
    }
}
