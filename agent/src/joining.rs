//! Joining and rejoining the gossip pools.

use crate::{
    base::Base,
    convert,
    outage::{Outage, has_lost_servers, lost_datacenters},
    server::Server,
    tunnels,
};
use auto_join::{Host, Targets};
use config::{auto_join::redact, settings::NodeSettings};
use federation::Dialer;
use futures_util::future;
use gossip_driver::{GossipHandle, JoinError, RetryJoin, RetryJoinError, Try};
use membership::{GossipPools, bootstrap, members};
use rpc::Pool;
use runtime::Shutdown;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};
use types::{Str, member::MemberStatus};

/// Retry interval for known addresses while a slow lookup is still running.
const RETRY_DURING_LOOKUP: Duration = Duration::from_secs(1);

/// Starts the Raft bootstrap and the joins. Triggers `joined` once a join succeeds, or if there are no join addresses.
pub(crate) async fn start(
    base: &Base,
    gossip: &GossipPools,
    server: Option<&Server>,
    pool: &Pool,
    joined: &Shutdown,
) {
    let config = base.config.load_full();
    let tried_to_join = Shutdown::new();
    if let Some(server) = server {
        let raft = server.consensus.raft();
        if raft.has_state() {
            tracing::info!("Raft data found, not bootstrapping");
        } else if !raft.is_initialized()
            && (config.dev_mode || (config.bootstrap && config.join.lan.is_empty()))
        {
            if let Err(error) = bootstrap::alone(
                server.consensus.raft(),
                base.server_id.0,
                &config.node.name,
                config.net.rpc_advertise,
            )
            .await
            {
                tracing::error!(%error, "failed to bootstrap");
            }
        } else if config.bootstrap || config.bootstrap_expect > 0 || raft.is_initialized() {
            let bootstrap = bootstrap::Bootstrap {
                raft: raft.clone(),
                consensus: server.consensus.clone(),
                pool: pool.clone(),
                members: gossip.members.clone(),
                tried_to_join: tried_to_join.clone(),
            };
            bootstrap.start(&convert::membership(&config, &base.node_id), &base.tasks);
        }
    }
    let join = &config.join;
    let lan = Plan { pool: gossip_driver::Pool::Lan, interval: join.interval_lan, max: join.max_lan };
    let wan = Plan { pool: gossip_driver::Pool::Wan, interval: join.interval_wan, max: join.max_wan };
    if join.lan.is_empty() {
        joined.trigger();
        tried_to_join.trigger();
    } else {
        keep_joining(base, gossip, lan, &join.lan, Signals { joined: joined.clone(), tried: tried_to_join });
    }
    let node = &config.node;
    if let Some(dialer) = server.and_then(|server| server.dialer.clone())
        && node.datacenter != node.primary_datacenter
    {
        tunnels::discover_gateways(base, dialer.clone());
        // Join through a wildcard server name, which the mesh gateway routes to any server of the primary datacenter.
        let any = members::any_server(&node.primary_datacenter);
        let signals = Signals::default();
        if let Some(pool) = gossip.wan.clone() {
            let catch_up = catch_up(dialer, pool, any.clone(), signals.joined.clone());
            base.tasks.spawn_cancellable("WAN catch-up", catch_up);
        }
        keep_joining(base, gossip, wan, &[Str::from(any)], signals);
    }
    if !join.wan.is_empty() {
        match gossip.wan {
            Some(_) => keep_joining(base, gossip, wan, &join.wan, Signals::default()),
            None => tracing::error!(cluster = "WAN", "couldn't join: Must be a server to join WAN cluster"),
        }
    }
}

/// Once the server has `joined` the WAN pool, asks `primary` for the members of any datacenter that it knows only by its gateways.
async fn catch_up(dialer: Arc<Dialer>, wan: GossipHandle, primary: String, joined: Shutdown) {
    joined.wait().await;
    let is_member =
        |datacenter: &str| wan.members().iter().any(|m| m.tag("dc").eq_ignore_ascii_case(datacenter));
    let exchange = || async {
        if wan.local_member().status == MemberStatus::Alive
            && let Err(error) = wan.rejoin(std::slice::from_ref(&primary)).await
        {
            tracing::debug!(%error, "failed to fetch the WAN members from the primary datacenter");
        }
    };
    federation::catch_up(&dialer, is_member, exchange).await;
}

/// The gossip pool to join, with the retry interval and the retry limit.
#[derive(Clone, Copy)]
struct Plan {
    pool: gossip_driver::Pool,
    interval: Duration,
    max: u32,
}

#[derive(Default)]
struct Signals {
    /// A join has succeeded.
    joined: Shutdown,
    /// Triggered once every entry of the join list has been tried.
    tried: Shutdown,
}

/// Joins the pool, and rejoins whenever a client has lost all servers or a server has lost a datacenter.
fn keep_joining(base: &Base, gossip: &GossipPools, plan: Plan, entries: &[Str], signals: Signals) {
    let Plan { pool, interval, max } = plan;
    let retry = RetryJoin { targets: entries.iter().map(|entry| redact(entry)).collect(), interval, max };
    let joiner = Joiner {
        gossip: gossip.clone(),
        pool,
        targets: Targets::new(entries),
        host: Host::new(base.world.clock.clone()).with_metrics(&base.metrics),
        signals,
    };
    let shutdown = base.tasks.shutdown().clone();
    let (config, mut rng) = (base.config.load_full(), base.world.seed.fork("retry join"));
    base.tasks.spawn_cancellable("retry join", async move {
        let outcome = retry.run(pool, &shutdown, |occasion| joiner.join_all(occasion)).await;
        if let Err(error @ RetryJoinError::Exhausted(_)) = outcome {
            tracing::error!("{error}");
            shutdown.trigger();
            return;
        }

        match (pool, &joiner.gossip.wan) {
            (gossip_driver::Pool::Wan, Some(wan)) => {
                let outage = Outage::new(wan.member_changes(), &mut rng);
                joiner.keep_datacenters(wan, &config.node, outage, interval).await;
            }
            _ if config.server => {}
            _ => {
                let outage = Outage::new(joiner.gossip.members.changes(), &mut rng);
                joiner.keep_servers(&config.node.datacenter, outage, interval).await;
            }
        }
    });
}

/// Joins one gossip pool by contacting the configured join targets.
struct Joiner {
    gossip: GossipPools,
    pool: gossip_driver::Pool,
    targets: Targets,
    host: Host,
    signals: Signals,
}

impl Joiner {
    /// Rejoins every `interval` while this client has no live server. Replacement servers may have different addresses.
    async fn keep_servers(&self, datacenter: &str, mut outage: Outage, interval: Duration) {
        let is_lost = || has_lost_servers(&self.gossip.members, datacenter);
        loop {
            outage.search_due(is_lost).await;
            match self.join_all(Try::Attempt).await {
                Ok(_) if is_lost() => {
                    tracing::warn!("no live server, and none among the agents of retry_join");
                }
                Ok(_) => tracing::info!("found servers through retry_join"),
                Err(error) => tracing::warn!(%error, "no live server, and retry_join failed"),
            }
            outage.repeat_after(interval);
        }
    }

    /// Every `interval`, tries to rejoin the datacenters that have no live server. It does not retry the rest of the join list, which may
    /// name datacenters that have left the federation on purpose.
    async fn keep_datacenters(
        &self,
        wan: &GossipHandle,
        node: &NodeSettings,
        mut outage: Outage,
        interval: Duration,
    ) {
        let mut refusals = 0;
        loop {
            let lost = move || {
                let mut members = wan.members().to_vec();
                // After a refused WAN join, treat the primary datacenter as unreachable, so that the join is retried. The primary refuses a
                // rebuilt datacenter until that datacenter's old servers are marked dead.
                if wan.counters().clusters_refused > refusals {
                    members.retain(|member| !member.tag("dc").eq_ignore_ascii_case(&node.primary_datacenter));
                }
                let has_left = wan.local_member().status != MemberStatus::Alive;
                if has_left {
                    Vec::new()
                } else {
                    lost_datacenters(&members, &node.datacenter, &node.primary_datacenter)
                }
            };
            outage.search_due(|| !lost().is_empty()).await;
            let addresses = self.targets.resolve(&self.host).await;
            let datacenters = lost();
            refusals = wan.counters().clusters_refused;
            for datacenter in datacenters {
                let of_datacenter =
                    |entry: &String| format!("*.{datacenter}/{}", entry.rsplit('/').next().unwrap_or(entry));
                let targets: Vec<_> = addresses.iter().map(of_datacenter).collect();
                match wan.rejoin(&targets).await {
                    Ok(_) => tracing::info!(%datacenter, "joined a server of a lost datacenter"),
                    Err(error) => {
                        tracing::warn!(%datacenter, %error, "datacenter has no live server, and joining it failed");
                    }
                }
            }
            outage.repeat_after(interval);
        }
    }

    /// Joins the fixed addresses and each cloud auto-join query concurrently, so that a slow cloud API delays nothing else.
    ///
    /// With [`Try::Quiet`], the last query results are reused, to stay within the cloud API's rate limits.
    async fn join_all(&self, occasion: Try) -> Result<usize, JoinError> {
        let lookups = &watch::Sender::new(self.targets.sources.len());
        let discovered = future::join_all(self.targets.sources.iter().map(|source| async move {
            if occasion == Try::Attempt {
                source.refresh(&self.host).await;
            }
            lookups.send_modify(|running| *running -= 1);
            let addresses: Vec<_> = source.addresses().iter().map(ToString::to_string).collect();
            self.join_during(lookups, &addresses).await
        }));
        let (fixed, discovered) =
            future::join(self.join_during(lookups, &self.targets.fixed), discovered).await;
        self.signals.tried.trigger();
        let (mut joined, mut failures) = (0, Vec::new());
        for outcome in std::iter::once(fixed).chain(discovered) {
            match outcome {
                Ok(agents) => joined += agents,
                Err(error) => failures.extend(error.failures),
            }
        }
        if failures.is_empty() {
            failures.push("No servers to join".to_owned());
        }
        if joined > 0 { Ok(joined) } else { Err(JoinError { failures }) }
    }

    /// Joins the gossip pool through `addresses`. A failed join is retried for as long as `lookups` counts running address lookups.
    async fn join_during(
        &self,
        lookups: &watch::Sender<usize>,
        addresses: &[String],
    ) -> Result<usize, JoinError> {
        let mut lookups = lookups.subscribe();
        loop {
            let outcome = self.join(addresses).await;
            if outcome.is_ok()
                || timeout(RETRY_DURING_LOOKUP, lookups.wait_for(|running| *running == 0)).await.is_ok()
            {
                return outcome;
            }
        }
    }

    async fn join(&self, addresses: &[String]) -> Result<usize, JoinError> {
        let agents = match (self.pool, &self.gossip.wan) {
            (gossip_driver::Pool::Lan, _) if !addresses.is_empty() => self.gossip.join_lan(addresses).await?,
            (gossip_driver::Pool::Wan, Some(wan)) if !addresses.is_empty() => wan.join(addresses).await?,
            _ => return Ok(0),
        };
        self.signals.joined.trigger();
        Ok(agents)
    }
}
