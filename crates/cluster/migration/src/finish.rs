//! The leader's work for `migrate finish`. Each attempt starts from the beginning, and every step can be repeated.

use crate::{
    consul::{Consul, Stop, none_of},
    obstacles,
    rows::Member,
    servers::{Frozen, Server, Servers},
};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use catalog::{Store, TakeOverTrial};
use poll::Backoff;
use rpc::{Consensus, Restore, RestoreError, Service, ViewHub, Writer as _, migration::RESTORE_PREFIX};
use runtime::WallClock;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use types::{
    RequestError, Str,
    command::Command,
    migration::{Finish, MigrationCommand},
};

/// How long failures are retried while Consul accepts writes, which outlasts an election in either cluster. Once it is frozen, there is no limit.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const QUEUED_FRAMES_MAX: usize = 8;

type Sink<'a> = &'a mut dyn FnMut(Bytes) -> io::Result<()>;

/// Passes the chunks of an archive's state to the callback, and returns a description of each kind of record that cannot be converted. With
/// any, it passes nothing unless the flag allows their loss. It blocks.
pub type Unpack =
    fn(mpsc::Receiver<Bytes>, bool, &mut dyn FnMut(Bytes) -> io::Result<()>) -> io::Result<Vec<String>>;

/// Finishes a migration while this server leads.
pub struct Finisher {
    /// The name of this datacenter.
    pub datacenter: Str,
    /// For writes, and for questions to other datacenters.
    pub service: Arc<Service>,
    /// This server's consensus.
    pub consensus: Arc<dyn Consensus>,
    /// Its state.
    pub hub: Arc<ViewHub>,
    /// Consul's servers, while they are configured.
    pub consul: Arc<ArcSwapOption<Consul>>,
    /// The time, for the trial.
    pub clock: Arc<dyn WallClock>,
    /// The bytes that this server can store before its disk counts as full, if that is known.
    pub spare_bytes: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// Converts Consul's snapshot.
    pub unpack: Unpack,
}

/// The trial has shown that the state accepts the take-over, so any refusal may pass.
fn failed(error: &RequestError) -> Stop {
    Stop::Failed(error.to_string())
}

/// Consul's snapshot while it arrives.
struct Archive {
    frames: mpsc::Receiver<Bytes>,
    unpack: Unpack,
    allow_loss: bool,
}

impl Archive {
    /// Passes its state to `sink`, and returns the losses that are allowed. It blocks.
    fn convert(self, sink: Sink<'_>) -> Result<Vec<String>, Stop> {
        // The cause may be a full disk.
        let losses = (self.unpack)(self.frames, self.allow_loss, sink)
            .map_err(|e| Stop::Failed(format!("cannot convert Consul's snapshot: {e}")))?;
        if !self.allow_loss {
            none_of(
                "these records cannot be converted; fix them in Consul, or drop them with -allow-loss",
                &losses,
            )?;
        }
        Ok(losses)
    }
}

impl Finisher {
    /// Runs until the server stops.
    pub async fn run(self) {
        let (mut leadership, mut began) = (self.consensus.leadership_changes(), self.service.finish_began());
        loop {
            let is_leader = leadership.borrow_and_update().is_leader;
            self.service.set_finish_delay(None);
            let work = async {
                loop {
                    if is_leader && self.consul.load().is_some() {
                        self.persist().await;
                        self.service.set_finish_delay(None);
                    }
                    if began.changed().await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                () = work => return,
            }
        }
    }

    async fn submit(&self, command: Command) -> Result<(), Stop> {
        self.service
            .submit(None, self.service.server_token(), command)
            .await
            .map(drop)
            .map_err(|e| failed(&e))
    }

    /// Returns once the state no longer says that it is running.
    async fn persist(&self) {
        let (mut frozen, mut failing_since) = (None, None);
        for attempt in 0.. {
            if attempt > 0 {
                sleep(RETRY.nth(attempt - 1)).await;
            }
            if self.consensus.read_point().await.is_err() {
                continue;
            }
            let finish = self.hub.load().finish().cloned();
            let Some(allow_loss) = finish.as_ref().and_then(Finish::running) else { return };
            let frozen =
                frozen.get_or_insert_with(|| Frozen::new(matches!(finish, Some(Finish::Sealed { .. }))));
            let Err(stop) = self.attempt(allow_loss, attempt, frozen).await else {
                return tracing::info!("this datacenter has taken over from Consul");
            };
            let is_early = failing_since.get_or_insert_with(Instant::now).elapsed() < RETRY_FOR;
            let why = Str::from(frozen.explain(&stop));
            if matches!(stop, Stop::Failed(_)) && (is_early || frozen.stops_writes) {
                tracing::warn!(%why, "cannot take over from Consul yet");
                self.service.set_finish_delay(Some(why));
                continue;
            }
            tracing::error!(%why, "cannot take over from Consul");
            self.service.set_finish_delay(None);
            // Otherwise the next round reads whether it was stored.
            if self.submit(Command::Migration(MigrationCommand::Fail(why))).await.is_ok() {
                return;
            }
        }
    }

    async fn attempt(&self, allow_loss: bool, number: u32, frozen: &mut Frozen) -> Result<(), Stop> {
        let consul = self
            .consul
            .load_full()
            .ok_or_else(|| Stop::Refused("migration.consul_addresses was removed".to_owned()))?;
        let servers = Servers::find(&consul, frozen).await?;
        let leader = &servers.leader;
        let members: Vec<Member> = leader.get("/v1/agent/members").await?;
        obstacles::none(&consul, &self.service, &self.datacenter, &leader.own.config, &members).await?;
        servers.require_all(&members, frozen).await?;
        // An earlier leader's chunks would block the restore.
        if self.hub.load().is_restoring() {
            self.submit(Command::RestoreAbort).await?;
        }
        let id = Str::from(format!(
            "{RESTORE_PREFIX}{}-{}-{number}",
            self.consensus.leadership().term,
            self.hub.applied()
        ));
        // Once writes have stopped, a trial would only prolong that.
        if !frozen.stops_writes {
            self.try_out(leader, allow_loss, &id).await?;
        }
        servers.freeze(frozen).await?;
        leader.flush().await?;
        self.take_over(leader, allow_loss, id).await
    }

    /// Applies a snapshot to a copy of the state, and finds out whether the servers could store it.
    async fn try_out(&self, leader: &Server<'_>, allow_loss: bool, id: &Str) -> Result<(), Stop> {
        let (own, now_ms) = (Store::clone(&self.hub.load()), self.clock.unix_ms());
        let applied = self.with_snapshot(leader, allow_loss, move |archive| {
            let (mut trial, mut first, mut bytes) = (TakeOverTrial::default(), None, 0);
            archive.convert(&mut |chunk| {
                trial.push(&chunk);
                bytes += chunk.len() as u64;
                first.get_or_insert(chunk);
                Ok(())
            })?;
            trial.finish(&own, now_ms).map_err(|why| Stop::Refused(format!("cannot take over {why}")))?;
            Ok((first.unwrap_or_default(), bytes))
        });
        let (first, bytes) = applied.await?;
        // It is written to the log, and then to a snapshot.
        if (self.spare_bytes)().is_some_and(|spare| spare < 2 * bytes) {
            let needed = (2 * bytes).div_ceil(1 << 20);
            return Err(Stop::Refused(format!(
                "the leader's disk lacks room for Consul's data: free {needed} MiB on each server"
            )));
        }
        // The leader refuses this if other disks are full, or if a server is too old for the data.
        self.submit(Command::RestoreChunk { id: id.clone(), at: 0, data: first }).await?;
        self.submit(Command::RestoreAbort).await
    }

    async fn take_over(&self, leader: &Server<'_>, allow_loss: bool, id: Str) -> Result<(), Stop> {
        self.submit(Command::Migration(MigrationCommand::Seal(id.clone()))).await?;
        let index = leader.keys_index().await?;
        let (sender, chunks) = mpsc::channel(1);
        let source = async {
            self.with_snapshot(leader, allow_loss, move |archive| {
                let ended = |_closed| io::Error::from(io::ErrorKind::BrokenPipe);
                for loss in archive.convert(&mut |chunk| sender.blocking_send(chunk).map_err(ended))? {
                    tracing::warn!(%loss, "records of Consul are dropped");
                }
                Ok(())
            })
            .await?;
            leader.unchanged(index).await
        };
        let restore = Restore::new(&*self.service, None, self.service.server_token(), id).taking_over();
        restore.run(chunks, source).await.map_err(|error| match error {
            RestoreError::Source(stop) => stop,
            RestoreError::Request(error) => failed(&error),
        })
    }

    /// Runs `work` on a thread of its own, with a new snapshot.
    async fn with_snapshot<T: Send + 'static>(
        &self,
        leader: &Server<'_>,
        allow_loss: bool,
        work: impl FnOnce(Archive) -> Result<T, Stop> + Send + 'static,
    ) -> Result<T, Stop> {
        let (sender, frames) = mpsc::channel(QUEUED_FRAMES_MAX);
        let archive = Archive { frames, unpack: self.unpack, allow_loss };
        let worked = tokio::task::spawn_blocking(move || work(archive));
        let downloaded = leader.download(sender).await;
        // A failed download fails the work too, and is the cause.
        downloaded.and(worked.await.unwrap_or_else(|stopped| Err(Stop::Failed(stopped.to_string()))))
    }
}
