//! The leader's work for `migrate finish`. Each attempt starts from the beginning, and every step can be repeated.

use crate::{
    consul::{Consul, REQUEST_TIMEOUT, Stop, ask, json, succeeded},
    obstacles::{self, items, none_of, text},
};
use api_client::{ApiResponse, Client, RelayError};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::join_all;
use rpc::{Consensus, Restore, RestoreError, Service, ViewHub, Writer as _, migration::is_rate_limited};
use serde_json::Value;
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

/// How long failed requests are repeated, which outlasts an election in either cluster.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
/// A key that does not exist. Deleting it changes nothing, and its index is that of all keys.
const NO_KEY: &str = "/v1/kv/praetor-migrate/none";
const SELF: &str = "/v1/agent/self";
const AUTOPILOT: &str = "/v1/operator/autopilot/configuration";

/// Passes the chunks of an archive's state to the callback, and returns a description of each kind of record that cannot be converted. With
/// any, it passes nothing unless the flag allows their loss. It blocks.
pub type Unpack = fn(&[u8], bool, &mut dyn FnMut(Bytes) -> io::Result<()>) -> io::Result<Vec<String>>;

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
    /// Converts Consul's snapshot.
    pub unpack: Unpack,
}

/// A server of Consul that has responded.
struct Server<'a> {
    client: &'a Client,
    /// Its `/v1/agent/self`.
    own: Value,
}

impl Server<'_> {
    fn is_leader(&self) -> bool {
        self.own["Stats"]["consul"]["leader"] == "true"
    }

    async fn call(&self, consul: &Consul, method: &str, target: &str) -> Result<ApiResponse, RelayError> {
        ask(self.client, (method, target), &consul.token, Bytes::new(), REQUEST_TIMEOUT).await
    }

    /// A refusal alone proves too little: the limit could be a higher one, or the leader's.
    async fn is_frozen(&self, consul: &Consul) -> Result<bool, Stop> {
        if json(SELF, self.call(consul, "GET", SELF).await)?["DebugConfig"]["RequestLimitsWriteRate"].as_f64()
            != Some(0.0)
        {
            return Ok(false);
        }
        match self.call(consul, "DELETE", NO_KEY).await {
            Ok(answer) if is_rate_limited(answer.status, &answer.body) => Ok(true),
            other => succeeded(NO_KEY, other).map(|_| false),
        }
    }
}

/// The servers that respond, the leader first.
async fn servers(consul: &Consul) -> Result<Vec<Server<'_>>, Stop> {
    let read = consul.servers.iter().map(|client| async move {
        let own = json(SELF, ask(client, ("GET", SELF), &consul.token, Bytes::new(), REQUEST_TIMEOUT).await)?;
        Ok(Server { client, own })
    });
    let (mut found, mut why) =
        (Vec::new(), Stop::Failed("none of migration.consul_addresses is Consul's leader".to_owned()));
    for server in join_all(read).await {
        match server {
            Ok(server) => found.push(server),
            Err(refused @ Stop::Refused(_)) => return Err(refused),
            Err(failed) => why = failed,
        }
    }
    found.sort_by_key(|server| !server.is_leader());
    if found.first().is_some_and(Server::is_leader) { Ok(found) } else { Err(why) }
}

/// A server that is not frozen could become the leader, and accept writes again.
async fn require_all(consul: &Consul, servers: &[Server<'_>]) -> Result<(), Stop> {
    let raft = consul.get("/v1/operator/raft/configuration").await?;
    let is_missing =
        |peer: &&Value| servers.iter().all(|server| server.own["Config"]["NodeID"] != peer["ID"]);
    let missing = items(&raft["Servers"]).iter().filter(is_missing).map(|peer| text(peer, "Node"));
    none_of("these servers of Consul do not respond at migration.consul_addresses", missing)
}

async fn freeze(consul: &Consul, servers: &[Server<'_>]) -> Result<(), Stop> {
    const RELOAD: &str = "/v1/agent/reload";
    // The leader is last, because its limit also stops what the others pass on: one that lacks the file is found before writes stop.
    for group in [&servers[1..], &servers[..1]] {
        let reloads = group.iter().map(|server| async move {
            succeeded(RELOAD, server.call(consul, "PUT", RELOAD).await)?;
            Ok::<_, Stop>((!server.is_frozen(consul).await?).then(|| text(&server.own["Config"], "NodeName")))
        });
        let open: Vec<_> = join_all(reloads).await.into_iter().collect::<Result<_, _>>()?;
        none_of(
            "these servers of Consul accept writes after a reload, so their files do not enforce a limits.request_limits.write_rate of 0 (any others are frozen now)",
            open.into_iter().flatten(),
        )?;
    }
    Ok(())
}

/// Returns once Consul has applied every write that passed its limit before the freeze. Operator requests are exempt from it.
async fn flush(consul: &Consul) -> Result<(), Stop> {
    let settings = consul.get(AUTOPILOT).await?;
    succeeded(AUTOPILOT, consul.call("PUT", AUTOPILOT, settings.to_string().into()).await).map(drop)
}

async fn snapshot(consul: &Consul, leader: &Server<'_>) -> Result<ApiResponse, Stop> {
    let target = "/v1/snapshot";
    succeeded(
        target,
        ask(leader.client, ("GET", target), &consul.token, Bytes::new(), SNAPSHOT_TIMEOUT).await,
    )
}

/// Fails if keys have changed after `index`, as they do when a session expires, or if Consul accepts writes again.
async fn unchanged(consul: &Consul, leader: &Server<'_>, index: u64) -> Result<(), Stop> {
    let target = &format!("{NO_KEY}?consistent");
    let latest = match leader.call(consul, "GET", target).await {
        Ok(answer) if answer.status == 404 => answer.index,
        other => succeeded(target, other)?.index,
    };
    match latest <= index && leader.is_frozen(consul).await? {
        true => Ok(()),
        false => Err(Stop::Failed("Consul's data has changed since its snapshot".to_owned())),
    }
}

fn failed(error: RequestError) -> Stop {
    match error {
        RequestError::Refused(why) => Stop::Refused(why.to_string()),
        other => Stop::Failed(other.to_string()),
    }
}

impl Finisher {
    /// Runs until the server stops.
    pub async fn run(self) {
        let (mut leadership, mut began) = (self.consensus.leadership_changes(), self.service.finish_began());
        loop {
            let is_leader = leadership.borrow_and_update().is_leader;
            let work = async {
                loop {
                    if is_leader && self.consul.load().is_some() {
                        self.persist().await;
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
        self.service.submit(None, self.service.server_token(), command).await.map(drop).map_err(failed)
    }

    /// Returns once the state no longer says that it is running.
    async fn persist(&self) {
        let (give_up, mut is_frozen) = (Instant::now() + RETRY_FOR, false);
        for attempt in 0u64.. {
            if attempt > 0 {
                sleep(RETRY_INTERVAL).await;
            }
            if self.consensus.read_point().await.is_err() {
                continue;
            }
            let Some(&Finish::Running { allow_loss }) = self.hub.load().finish() else { return };
            let why = match self.attempt(allow_loss, attempt, &mut is_frozen).await {
                Ok(()) => return tracing::info!("this datacenter has taken over from Consul"),
                Err(Stop::Failed(why)) if Instant::now() < give_up => {
                    tracing::warn!(%why, "cannot take over from Consul yet");
                    continue;
                }
                Err(stop) if is_frozen => format!(
                    "{stop}\nConsul is frozen: run it again, or remove the limit and reload Consul's servers"
                ),
                Err(stop) => stop.to_string(),
            };
            tracing::error!(%why, "cannot take over from Consul");
            // The next round reads whether it was stored.
            let _unknown = self.submit(Command::Migration(MigrationCommand::Fail(why.into()))).await;
        }
    }

    async fn attempt(&self, allow_loss: bool, number: u64, is_frozen: &mut bool) -> Result<(), Stop> {
        let consul = self
            .consul
            .load_full()
            .ok_or_else(|| Stop::Refused("migration.consul_addresses was removed".to_owned()))?;
        let servers = servers(&consul).await?;
        let leader = &servers[0];
        *is_frozen = leader.is_frozen(&consul).await?;
        obstacles::none(&consul, &self.service, &self.datacenter, &leader.own["Config"]).await?;
        // Once writes have stopped, a server that is down must not prolong that. It reads its files when it starts.
        if !*is_frozen {
            require_all(&consul, &servers).await?;
            self.convert(snapshot(&consul, leader).await?.body, allow_loss, None).await?;
        }
        let frozen = freeze(&consul, &servers).await;
        *is_frozen |= frozen.is_ok();
        frozen?;
        flush(&consul).await?;
        let archive = snapshot(&consul, leader).await?;
        // An earlier leader's chunks would block the restore.
        if self.hub.load().is_restoring() {
            self.submit(Command::RestoreAbort).await?;
        }
        let (sender, chunks) = mpsc::channel(1);
        let source = async {
            self.convert(archive.body, allow_loss, Some(sender)).await?;
            unchanged(&consul, leader, archive.index).await
        };
        let id = format!("migration-{}-{}-{number}", self.consensus.leadership().term, self.hub.applied());
        let restore =
            Restore::new(&*self.service, None, self.service.server_token(), id.into()).taking_over();
        restore.run(chunks, source).await.map_err(|error| match error {
            RestoreError::Source(stop) => stop,
            RestoreError::Request(error) => failed(error),
        })
    }

    /// Converts `archive`, and sends its chunks, if there is a `sender`.
    async fn convert(
        &self,
        archive: Bytes,
        allow_loss: bool,
        sender: Option<mpsc::Sender<Bytes>>,
    ) -> Result<(), Stop> {
        let unpack = self.unpack;
        let converted = tokio::task::spawn_blocking(move || {
            let ended = |_closed| io::Error::from(io::ErrorKind::BrokenPipe);
            unpack(&archive, allow_loss, &mut |chunk| {
                sender.as_ref().map_or(Ok(()), |sender| sender.blocking_send(chunk).map_err(ended))
            })
        });
        let losses = converted.await.unwrap_or_else(|stopped| Err(io::Error::other(stopped)));
        let losses = losses.map_err(|e| Stop::Refused(format!("cannot convert Consul's snapshot: {e}")))?;
        if allow_loss {
            losses.iter().for_each(|loss| tracing::warn!(%loss, "records of Consul are dropped"));
            return Ok(());
        }
        none_of(
            "these records cannot be converted; fix them in Consul, or drop them with -allow-loss",
            losses,
        )
    }
}
