//! Runs one fault injection test ("attack"): probes the host, sets up the servers and the network, and tears them down.

use crate::{
    cluster::{Cluster, Setup, try_disk, try_net, try_preload},
    nemesis::{Mix, Nemesis},
    run::{Outcomes, Plan, run},
    workload::Workload,
};
use anyhow::Result;
use std::path::Path;

/// The default `raft_multiplier`. With a multiplier of 1, Raft's timeouts are so short that they need fast disks and links.
pub(crate) const DEFAULT_MULTIPLIER: u32 = 5;

/// The capabilities of this machine.
#[derive(Clone, Debug, Default)]
pub struct Capabilities {
    /// Why network namespaces and the switch are unavailable, if they are.
    pub net: Option<String>,
    /// Why size-limited file systems are unavailable, if they are.
    pub disk: Option<String>,
}

/// The reason why a nemesis cannot run: the machine, the binary or the number of servers does not support it.
#[derive(Debug)]
pub struct Unsupported(pub String);

impl Capabilities {
    /// Probes each capability once, using `dir` for temporary files.
    pub fn probe(dir: &Path) -> Self {
        Self { net: why(try_net()), disk: why(try_disk(dir)) }
    }

    /// Extends a setup with the features that the nemeses need.
    ///
    /// # Errors
    /// A nemesis cannot run with this machine or setup.
    pub fn equip(&self, setup: &Setup, mix: &Mix) -> Result<Setup, Unsupported> {
        let slow = mix.has(Nemesis::SlowDisk) || mix.has(Nemesis::Bandwidth);
        let setup = Setup {
            small_disks: mix.has(Nemesis::DiskFull),
            clocks: mix.has(Nemesis::Clock),
            slow_disks: mix.has(Nemesis::SlowDisk),
            raft_multiplier: if slow { DEFAULT_MULTIPLIER } else { setup.raft_multiplier },
            ..setup.clone()
        };
        let servers = mix.kinds().map(Nemesis::servers_min).max().unwrap_or(1);
        let missing = [
            (setup.datacenter_size() < servers).then(|| format!("it needs {servers} servers")),
            self.net.clone().filter(|_| setup.federated || mix.kinds().any(Nemesis::needs_net)),
            self.disk.clone().filter(|_| setup.small_disks),
            (setup.clocks || setup.slow_disks).then(|| why(try_preload(&setup.binary))).flatten(),
        ];
        missing.into_iter().flatten().next().map_or(Ok(setup), |why| Err(Unsupported(why)))
    }
}

fn why(tried: Result<()>) -> Option<String> {
    tried.err().map(|e| format!("{e:#}"))
}

/// The result of trying to run a workload under fault injection.
#[derive(Debug)]
pub enum Attempt {
    /// The attack ran.
    Done(Box<Outcomes>),
    /// This machine or binary does not support the nemeses of the test, for the given reason.
    Skipped(String),
}

/// Starts servers, runs the workload while injecting faults, and cleans up. `keep` preserves the servers' directory and the history.
///
/// # Errors
/// The servers do not start or do not become healthy before the first fault, or the attack panics.
pub fn attack(
    setup: &Setup,
    workload: &dyn Workload,
    mix: &Mix,
    plan: &Plan,
    capabilities: &Capabilities,
    keep: bool,
    interrupted: &(dyn Fn() -> bool + Sync),
) -> Result<Attempt> {
    let setup = match capabilities.equip(setup, mix) {
        Ok(setup) => setup,
        Err(Unsupported(why)) => return Ok(Attempt::Skipped(why)),
    };
    let outcomes = with_cluster(&setup, &workload.settings(), interrupted, |cluster| {
        run(cluster, workload, mix, plan, keep.then_some(&*setup.dir), interrupted)
    });
    if !keep {
        // Delete the servers' data to free disk space for the next run. If that fails, it is deleted later with the parent directory.
        let _ = std::fs::remove_dir_all(&setup.dir);
    }
    outcomes.map(|o| Attempt::Done(Box::new(o)))
}

/// Starts a cluster, runs `work` once it is healthy, and stops it.
///
/// # Errors
/// The cluster does not become healthy, or `work` fails or panics.
pub fn with_cluster<T: Send>(
    setup: &Setup,
    settings: &str,
    interrupted: &(dyn Fn() -> bool + Sync),
    work: impl FnOnce(&Cluster) -> Result<T> + Send,
) -> Result<T> {
    std::fs::create_dir_all(&setup.dir)?;
    let cluster = Cluster::new(setup, settings)?;
    // Use a separate thread, because it must enter the clients' network namespace to reach the servers.
    let done = std::thread::scope(|scope| {
        let work = || {
            if let Some(net) = &cluster.net {
                net.enter()?;
            }
            cluster.start_all()?;
            cluster.wait_ready(interrupted)?;
            work(&cluster)
        };
        scope.spawn(work).join()
    });
    done.map_err(|_panic| anyhow::anyhow!("the run panicked"))?
}
