//! Schedules backups. Each destination has its own schedule, so a slow or failing one does not delay the others.

use crate::{
    BACKUP_TIMEOUT, Config,
    destination::{Destination, Failing, Snapshot},
    error::{BackupError, DestinationError, StartError},
    plan,
    scratch::{STALL_TIMEOUT, Scratch},
    storage::Storage,
    within,
};
use api_client::Client;
use futures_util::{StreamExt, TryStreamExt, future::join_all};
use http_body_util::BodyExt;
use runtime::WallClock;
use std::{
    cell::Cell,
    convert::Infallible,
    rc::{Rc, Weak},
    time::Duration,
};
use tokio::{
    sync::{Mutex, Notify, watch},
    time::{Instant, sleep, sleep_until},
};

/// How often each destination's backups are listed to update the metrics. If the backup interval is shorter, that is used instead.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Backup destinations share one snapshot if it was requested at most this long before their backups were due.
const SHARE_WINDOW: Duration = Duration::from_millis(500);

/// An instance's role in the leader election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Standby,
    Leader,
    /// The instance no longer holds the lock, and has not seen a successor.
    FormerLeader,
}

/// The state that determines when a leader steps down.
struct Term {
    /// The number of destinations with work in progress.
    busy: usize,
    /// Whether a destination has reached `max_failures`.
    failed: bool,
}

/// Schedules and runs the backups of one snapshot agent.
pub struct Backups<'a> {
    pub(crate) config: &'a Config,
    pub(crate) clock: &'a dyn WallClock,
    pub(crate) destinations: Vec<Destination>,
    pub(crate) role: Cell<Role>,
    /// Notified when the role or a destination's status changes.
    pub(crate) changed: Notify,
    /// The snapshot being stored, which other destinations may reuse. It is freed once no destination uses it.
    current: Mutex<Weak<Snapshot>>,
}

impl<'a> Backups<'a> {
    /// Sets up the destinations without making a request.
    ///
    /// # Errors
    /// The settings of a destination, or the scratch directory, cannot be used.
    pub fn new(config: &'a Config, clock: &'a dyn WallClock) -> Result<Self, StartError> {
        tempfile::tempfile_in(&config.scratch)
            .map_err(|error| StartError::Scratch { path: config.scratch.clone(), error })?;
        let destinations = config.targets.iter().map(|target| {
            let storage = Storage::new(&target.location)
                .map_err(|reason| StartError::Destination { label: target.label.clone(), reason })?;
            Ok(Destination::new(target.label.clone(), storage))
        });
        Ok(Self {
            config,
            clock,
            destinations: destinations.collect::<Result<_, StartError>>()?,
            role: Cell::new(Role::Standby),
            changed: Notify::new(),
            current: Mutex::default(),
        })
    }

    /// Makes one backup in every destination, without an election.
    ///
    /// # Errors
    /// The backup or retention failed in at least one destination.
    pub async fn once(&self, client: &Client) -> Result<(), BackupError> {
        let now = Instant::now();
        let is_leader = async || true;
        join_all(self.destinations.iter().map(|d| self.attempt(d, client, now, &is_leader))).await;
        let failures: Vec<_> = self.destinations.iter().filter_map(problem).collect();
        if failures.is_empty() { Ok(()) } else { Err(BackupError { failures }) }
    }

    /// Makes backups on schedule, until a destination has failed `max_failures` times and no backup is in progress. `is_leader` is checked
    /// before each deletion. Call [`Self::step_down`] afterwards, even after cancellation.
    pub async fn lead(&self, client: &Client, is_leader: impl AsyncFn() -> bool) {
        self.role.set(Role::Leader);
        self.changed.notify_one();
        let (term, mut watched) = watch::channel(Term { busy: self.destinations.len(), failed: false });
        let schedules = self.destinations.iter().map(|d| self.schedule(d, client, &is_leader, &term));
        tokio::select! {
            _ = join_all(schedules) => {}
            _ = watched.wait_for(|term| term.failed && term.busy == 0) => {}
        }
    }

    /// Gives up the leader role and aborts unfinished uploads.
    pub async fn step_down(&self) {
        if self.role.get() == Role::Leader {
            self.role.set(Role::FormerLeader);
            self.changed.notify_one();
        }
        join_all(self.destinations.iter().map(Destination::abort)).await;
    }

    /// Marks this instance as a standby. The instance that holds the lock reports the health of backups.
    pub fn stand_by(&self) {
        self.role.set(Role::Standby);
        for destination in &self.destinations {
            destination.status.lock().retention_error = None;
        }
        self.changed.notify_one();
    }

    /// Polls each destination for its last good backup, whichever instance wrote it.
    pub(crate) async fn poll_destinations(&self) -> Infallible {
        join_all(self.destinations.iter().map(async |destination| {
            loop {
                self.scan(destination).await;
                sleep(SCAN_INTERVAL.min(self.config.interval)).await;
            }
        }))
        .await;
        std::future::pending().await
    }

    async fn scan(&self, destination: &Destination) {
        if let Err(error) = within(BACKUP_TIMEOUT, destination.scan(&self.config.scratch, self.clock)).await {
            tracing::warn!(destination = destination.label, error, "cannot find the last backup");
        }
    }

    async fn schedule(
        &self,
        destination: &Destination,
        client: &Client,
        is_leader: &impl AsyncFn() -> bool,
        term: &watch::Sender<Term>,
    ) {
        let Config { interval, max_failures, .. } = *self.config;
        self.scan(destination).await;
        let mut due = {
            let mut status = destination.status.lock();
            let wait = plan::wait(status.last_good.map(|good| good.taken_ms), self.clock.unix_ms(), interval);
            if !wait.is_zero() {
                status.failing = None;
                tracing::info!(
                    destination = destination.label,
                    "the next backup is due in {}s",
                    wait.as_secs()
                );
            }
            status.failing.as_ref().map_or(Instant::now() + wait, |failing| failing.retry_at)
        };
        loop {
            self.changed.notify_one();
            if due > Instant::now() {
                term.send_modify(|term| term.busy -= 1);
                sleep_until(due).await;
                term.send_modify(|term| term.busy += 1);
            }
            let started = Instant::now();
            let taken = self.attempt(destination, client, started, is_leader).await;
            due = match &destination.status.lock().failing {
                Some(failing) => {
                    term.send_modify(|term| term.failed |= failing.count.is_multiple_of(max_failures));
                    failing.retry_at
                }
                None => taken.unwrap_or(started) + interval,
            };
        }
    }

    /// Attempts a backup and records the outcome in the destination's status. Returns the time at which the stored snapshot was
    /// taken.
    async fn attempt(
        &self,
        destination: &Destination,
        client: &Client,
        due: Instant,
        is_leader: &impl AsyncFn() -> bool,
    ) -> Option<Instant> {
        let saved = within(BACKUP_TIMEOUT, async {
            let snapshot =
                self.snapshot(client, due).await.map_err(|e| format!("cannot take a snapshot: {e}"))?;
            destination.save(&snapshot, self.config.retain, is_leader).await.map(|()| snapshot.taken)
        });
        let error = match saved.await {
            Ok(taken) => return Some(taken),
            Err(error) => error,
        };
        tracing::error!(destination = destination.label, error, "Snapshot failed");
        {
            let mut status = destination.status.lock();
            let count = status.failing.as_ref().map_or(1, |failing| failing.count.saturating_add(1));
            let retry_at = Instant::now() + plan::retry(count, self.config.interval);
            status.failing = Some(Failing { count, error, retry_at });
            status.failed_total += 1;
        }
        destination.abort().await;
        None
    }

    /// Returns a snapshot for the backup that is `due`. Destinations that are due together share one download.
    async fn snapshot(&self, client: &Client, due: Instant) -> Result<Rc<Snapshot>, String> {
        let mut current = self.current.lock().await;
        if let Some(shared) = current.upgrade().filter(|snapshot| snapshot.taken + SHARE_WINDOW >= due) {
            return Ok(shared);
        }
        let (taken, taken_ms) = (Instant::now(), self.clock.unix_ms());
        let mut query = client.scope();
        query.retain(|(name, _)| matches!(*name, "dc" | "stale"));
        let response = async { client.download("/v1/snapshot", &query).await.map_err(|e| e.to_string()) };
        let chunks = within(STALL_TIMEOUT, response).await?.into_data_stream().map_err(|e| e.to_string());
        let mut archive = Scratch::download(&self.config.scratch, chunks.boxed()).await?;
        let index = archive.verify().await.map_err(|e| e.to_string())?.index;
        let snapshot = Rc::new(Snapshot { archive, index, taken_ms, taken });
        *current = Rc::downgrade(&snapshot);
        Ok(snapshot)
    }
}

pub(crate) fn problem(destination: &Destination) -> Option<DestinationError> {
    let status = destination.status.lock();
    let label = destination.label.clone();
    Some(match &status.failing {
        Some(failing) => DestinationError::Backup { label, reason: failing.error.clone() },
        None => DestinationError::Retention { label, reason: status.retention_error.clone()? },
    })
}
