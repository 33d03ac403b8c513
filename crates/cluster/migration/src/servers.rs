//! Finds each of Consul's servers, freezes them, and reads their last state.

use crate::{
    consul::{Consul, Patience, Stop, ask, json, listed, none_of, refusal, succeeded},
    rows::{Agent, Member, Raft},
};
use api_client::{ApiResponse, Client, ClientError, RelayError};
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use rpc::migration::is_rate_limited;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// How often a server must show that it lives, while it prepares a snapshot. That takes as long as its state requires.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A key that does not exist. Deleting it changes nothing, and its index is that of all keys.
const NO_KEY: &str = "/v1/kv/praetor-migrate/none";
const SELF: &str = "/v1/agent/self";
const RELOAD: &str = "/v1/agent/reload";
const SNAPSHOT: &str = "/v1/snapshot";
const AUTOPILOT: &str = "/v1/operator/autopilot/configuration";

/// A server of Consul that has responded.
pub(crate) struct Server<'a> {
    consul: &'a Consul,
    client: &'a Client,
    pub(crate) own: Agent,
}

impl Server<'_> {
    fn name(&self) -> &str {
        &self.own.config.node_name
    }

    async fn call(&self, method: &str, target: &str, body: Bytes) -> Result<ApiResponse, RelayError> {
        ask(self.client, (method, target), &self.consul.token, body, Patience::default()).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Stop> {
        json(target, self.call("GET", target, Bytes::new()).await)
    }

    /// A refusal alone proves too little: the limit could be a higher one, or the leader's.
    async fn is_frozen(&self) -> Result<bool, Stop> {
        let rate = self.get::<Agent>(SELF).await?.debug_config.request_limits_write_rate;
        if rate.and_then(|rate| rate.as_f64()) != Some(0.0) {
            return Ok(false);
        }
        match self.call("DELETE", NO_KEY, Bytes::new()).await {
            Ok(answer) if is_rate_limited(answer.status, &answer.body) => Ok(true),
            other => succeeded(NO_KEY, other).map(|_| false),
        }
    }

    /// Returns once the writes in Consul's log are applied. Operator requests are exempt from the limit.
    pub(crate) async fn flush(&self) -> Result<(), Stop> {
        let settings: Value = self.get(AUTOPILOT).await?;
        succeeded(AUTOPILOT, self.call("PUT", AUTOPILOT, settings.to_string().into()).await).map(drop)
    }

    /// The last change of any key.
    pub(crate) async fn keys_index(&self) -> Result<u64, Stop> {
        let target = &format!("{NO_KEY}?consistent");
        match self.call("GET", target, Bytes::new()).await {
            Ok(answer) if answer.status == 404 => Ok(answer.index),
            other => Ok(succeeded(target, other)?.index),
        }
    }

    /// Fails if keys have changed after `index`, as they do when a session expires, or if Consul accepts writes again.
    pub(crate) async fn unchanged(&self, index: u64) -> Result<(), Stop> {
        match self.keys_index().await? == index && self.is_frozen().await? {
            true => Ok(()),
            false => Err(Stop::Failed("Consul's data has changed since its snapshot".to_owned())),
        }
    }

    /// Sends the archive of a new snapshot to `to` as it arrives. It ends early if the receiver does.
    pub(crate) async fn download(&self, to: mpsc::Sender<Bytes>) -> Result<(), Stop> {
        let broken =
            |why: &dyn std::fmt::Display| Stop::Failed(format!("cannot download Consul's snapshot: {why}"));
        let receive = async {
            let mut body = self.client.download(SNAPSHOT, &[]).await.map_err(|error| match error {
                ClientError::Status { status, body } => refusal(SNAPSHOT, status, body.as_bytes()),
                other => broken(&other),
            })?;
            while let Some(frame) =
                timeout(DOWNLOAD_IDLE_TIMEOUT, body.frame()).await.map_err(|e| broken(&e))?
            {
                if let Ok(data) = frame.map_err(|e| broken(&e))?.into_data()
                    && to.send(data).await.is_err()
                {
                    break;
                }
            }
            Ok(())
        };
        let probe = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if let Err(silent) = self.call("GET", "/v1/status/leader", Bytes::new()).await {
                    return Err(broken(&silent));
                }
            }
        };
        tokio::select! {
            biased;
            received = receive => received,
            silent = probe => silent,
        }
    }
}

/// The servers that respond.
pub(crate) struct Servers<'a> {
    pub(crate) leader: Server<'a>,
    followers: Vec<Server<'a>>,
}

/// Which of Consul's servers refuse writes, as far as this leader has seen.
#[derive(Default)]
pub(crate) struct Frozen {
    names: BTreeSet<String>,
    /// Whether its leader is among them, whose limit also stops what the others pass on.
    pub(crate) stops_writes: bool,
}

impl Frozen {
    /// For a leader that finds the work of another.
    pub(crate) fn new(stops_writes: bool) -> Self {
        Self { stops_writes, ..Self::default() }
    }

    fn record(&mut self, server: &Server<'_>, is_frozen: bool) {
        match is_frozen {
            true => self.names.insert(server.name().to_owned()),
            false => self.names.remove(server.name()),
        };
        if server.own.is_leader() {
            self.stops_writes = is_frozen;
        }
    }

    /// `stop`, with the state in which it leaves Consul.
    pub(crate) fn explain(&self, stop: &Stop) -> String {
        match listed(&self.names) {
            _ if self.stops_writes => format!(
                "{stop}\nConsul is frozen, so neither cluster accepts writes until this is finished, or you remove the limit and reload Consul's servers"
            ),
            Some(names) => format!(
                "{stop}\nConsul accepts writes only while none of its frozen servers leads. Finish, or remove the limit and reload them: {names}"
            ),
            None => stop.to_string(),
        }
    }
}

impl<'a> Servers<'a> {
    /// Asks every address, and updates `frozen`.
    pub(crate) async fn find(consul: &'a Consul, frozen: &mut Frozen) -> Result<Self, Stop> {
        let read = consul.servers.iter().map(|client| async move {
            let own = json(
                SELF,
                ask(client, ("GET", SELF), &consul.token, Bytes::new(), Patience::default()).await,
            )?;
            let server = Server { consul, client, own };
            Ok((server.is_frozen().await?, server))
        });
        let mut followers = Vec::new();
        let mut why = Stop::Failed("none of migration.consul_addresses is Consul's leader".to_owned());
        for server in join_all(read).await {
            match server {
                Ok((is_frozen, server)) => {
                    frozen.record(&server, is_frozen);
                    followers.push(server);
                }
                Err(refused @ Stop::Refused(_)) => return Err(refused),
                Err(failed) => why = failed,
            }
        }
        let at = followers.iter().position(|server| server.own.is_leader()).ok_or(why)?;
        Ok(Self { leader: followers.remove(at), followers })
    }

    /// A server that is not frozen could become the leader, and accept writes again. Once writes have stopped, one that is down must not
    /// prolong that: it reads its files when it starts.
    pub(crate) async fn require_all(&self, members: &[Member], frozen: &Frozen) -> Result<(), Stop> {
        const MISSING: &str = "these servers of Consul do not respond at migration.consul_addresses";
        let raft: Raft = self.leader.get("/v1/operator/raft/configuration").await?;
        let responds = |id: &str| {
            self.followers.iter().chain([&self.leader]).any(|server| server.own.config.node_id == id)
        };
        let missing = raft.servers.iter().filter(|peer| !responds(&peer.id)).map(|peer| &peer.node);
        if !frozen.stops_writes {
            return none_of(MISSING, missing);
        }
        let is_alive = |name: &str| members.iter().any(|one| one.name == name && one.status == Member::ALIVE);
        let open = listed(missing.filter(|name| !frozen.names.contains(*name) && is_alive(name)));
        open.map_or(Ok(()), |names| Err(Stop::Failed(format!("{MISSING}: {names}"))))
    }

    /// Reloads those that accept writes. The leader is last, so a follower that lacks the limit is found before writes stop.
    pub(crate) async fn freeze(&self, frozen: &mut Frozen) -> Result<(), Stop> {
        for group in [&self.followers[..], std::slice::from_ref(&self.leader)] {
            let open = Vec::from_iter(group.iter().filter(|server| !frozen.names.contains(server.name())));
            let reloads = open.iter().map(|server| async move {
                let reloaded = succeeded(RELOAD, server.call("PUT", RELOAD, Bytes::new()).await);
                (reloaded, server.is_frozen().await)
            });
            let results = join_all(reloads).await;
            for (server, (_, is_frozen)) in open.iter().zip(&results) {
                // One that does not answer may have reloaded.
                frozen.record(server, !matches!(is_frozen, Ok(false)));
            }
            for (reloaded, is_frozen) in results {
                reloaded.and(is_frozen)?;
            }
            none_of(
                "these servers of Consul accept writes after a reload, so their files do not enforce a limits.request_limits.write_rate of 0",
                open.iter().map(|server| server.name()).filter(|name| !frozen.names.contains(*name)),
            )?;
        }
        Ok(())
    }
}
