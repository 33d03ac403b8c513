//! Joining until it works.

use crate::{
    JoinError, Pool,
    driver::{Driver, Occasion, SyncError},
    synthetic, target,
};
use futures_util::{StreamExt as _, stream};
use runtime::Shutdown;
use std::{net::SocketAddr, time::Duration};
use tokio::time::Instant;

/// Addresses that are dialled at a time.
const DIALLED_AT_ONCE: usize = 8;
/// First and longest wait between the quiet tries that fill the time until the next attempt.
const KNOCK: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// A plan of attempts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RetryJoin {
    /// Targets, resolved anew at each attempt.
    pub targets: Vec<String>,
    /// Wait between two attempts.
    pub interval: Duration,
    /// Attempts after the first one; 0 never gives up.
    pub max: u32,
}

/// The occasion of a call from [`RetryJoin::run`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Try {
    /// A counted and logged attempt.
    Attempt,
    /// One of the frequent tries between two attempts.
    Quiet,
}

/// Why joining was given up.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RetryJoinError {
    /// The number of attempts is used up; the agent should exit.
    #[error("max join {0} retry exhausted, exiting")]
    Exhausted(&'static str),
    /// Gossip has ended.
    #[error("gossip is shut down")]
    Shutdown,
}

/// Joins through each target once. With [`Occasion::Join`], a member that finds no server of its own cluster moves to the first other one.
pub(crate) async fn join(
    driver: &Driver,
    targets: &[String],
    occasion: Occasion,
) -> Result<usize, JoinError> {
    let default_port = driver.local_addr.port();
    let mut failures = Vec::new();
    let mut addrs: Vec<(Option<String>, SocketAddr)> = Vec::new();
    for target in targets {
        // A name before the address says more than the address that stands for it.
        let named = target.rsplit_once('/').map(|(name, _)| name.to_owned());
        match target::resolve(target, default_port).await {
            Ok(found) => addrs.extend(found.iter().map(|to| (named.clone(), *to))),
            Err(why) => failures.push(why.to_string()),
        }
    }
    if addrs.is_empty() && failures.is_empty() {
        failures.push("No servers to join".to_owned());
    }
    let tried: Vec<_> = stream::iter(addrs)
        .map(|(name, to)| async move {
            let former = name.as_deref().filter(|_| occasion == Occasion::Rejoin);
            let result = driver.sync(to, occasion, former).await;
            (name, to, result)
        })
        .buffered(DIALLED_AT_ONCE)
        .collect()
        .await;
    let mut joined = 0;
    for (name, to, mut result) in tried {
        if let Err(SyncError::OtherCluster(refusal)) = &result
            && occasion == Occasion::Join
            && driver.with_core(|core, now| core.follow(now, refusal))
        {
            result = driver.sync(to, occasion, None).await;
        }
        match result {
            Ok(_) => joined += 1,
            Err(why) => {
                if let SyncError::OtherCluster(refusal) = &why {
                    driver.refused(refusal);
                }
                failures.push(synthetic::join_failure(name.as_deref(), to, &why.to_string()));
            }
        }
    }
    if occasion == Occasion::Join {
        *driver.join_failure.lock() = failures.first().filter(|_| joined == 0).cloned();
    }
    if joined > 0 { Ok(joined) } else { Err(JoinError { failures }) }
}

impl RetryJoin {
    /// Calls `join` until it works.
    ///
    /// Attempts are made, counted and logged as documented. In the time between two of them the same targets are tried
    /// quietly at growing distances: agents that start together find each other as soon as one of them listens, not an
    /// interval later.
    ///
    /// # Errors
    /// [`RetryJoinError`] after the last attempt that was allowed.
    pub async fn run<F: Future<Output = Result<usize, JoinError>>>(
        &self,
        pool: Pool,
        shutdown: &Shutdown,
        join: impl Fn(Try) -> F,
    ) -> Result<usize, RetryJoinError> {
        let cluster = pool.as_str();
        let targets = Vec::from_iter(self.targets.iter().map(|text| synthetic::target(text)));
        let mut attempt = 0_u32;
        loop {
            tracing::info!(cluster, ?targets, "Retry join is attempting to join");
            match join(Try::Attempt).await {
                Ok(num_agents) => {
                    tracing::info!(cluster, num_agents, "Join cluster completed. Synced with initial agents");
                    return Ok(num_agents);
                }
                Err(error) => {
                    if shutdown.is_triggered() {
                        return Err(RetryJoinError::Shutdown);
                    }
                    attempt += 1;
                    if self.max > 0 && attempt > self.max {
                        tracing::error!(cluster, %error, "Join cluster failed");
                        return Err(RetryJoinError::Exhausted(cluster));
                    }
                    tracing::warn!(cluster, retry_interval = ?self.interval, %error, "Join cluster failed, will retry");
                }
            }
            let next = Instant::now() + self.interval;
            let mut knock = KNOCK.0;
            loop {
                let at = (Instant::now() + knock).min(next);
                // A dropped sleep loses nothing.
                tokio::select! {
                    biased;
                    () = shutdown.wait() => return Err(RetryJoinError::Shutdown),
                    () = tokio::time::sleep_until(at) => {}
                }
                if at >= next {
                    break;
                }
                if let Ok(num_agents) = join(Try::Quiet).await {
                    tracing::info!(cluster, num_agents, "Join cluster completed. Synced with initial agents");
                    return Ok(num_agents);
                }
                knock = (knock * 2).min(KNOCK.1);
            }
        }
    }
}
