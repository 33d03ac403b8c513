//! One attack with everything around it: what this machine gives, servers, network, and taking it all away again.

use crate::{
    cluster::{Cluster, Setup, try_disk, try_net, try_preload},
    nemesis::{Mix, Nemesis},
    run::{Outcomes, Plan, run},
    workload::Workload,
};
use anyhow::Result;
use std::path::Path;

/// The default `raft_multiplier`. The timeouts of 1 are meant for fast disks and links.
pub(crate) const DEFAULT_MULTIPLIER: u32 = 5;

/// What cannot be had on this machine, and why.
#[derive(Clone, Debug, Default)]
pub struct Here {
    /// Namespaces and a switch between them.
    pub net: Option<String>,
    /// Small file systems.
    pub disk: Option<String>,
}

/// Why a nemesis cannot run with this machine, binary or number of servers.
#[derive(Debug)]
pub struct Unsupported(pub String);

impl Here {
    /// Tries everything once, below `dir`.
    pub fn look(dir: &Path) -> Self {
        Self { net: why(try_net()), disk: why(try_disk(dir)) }
    }

    /// Adds what the nemeses need to a setup.
    ///
    /// # Errors
    /// One of them cannot run here.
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

/// Whether an attack could be made.
#[derive(Debug)]
pub enum Tried {
    /// It was.
    Done(Box<Outcomes>),
    /// Not on this machine, or not on this program; why.
    NotHere(String),
}

/// Starts servers, attacks them, and takes everything away. With `keep`, their directory and the history stay.
///
/// # Errors
/// When servers cannot be started or do not become well before anybody does them harm, or when the attack panics.
pub fn attack(
    setup: &Setup,
    workload: &dyn Workload,
    mix: &Mix,
    plan: &Plan,
    here: &Here,
    keep: bool,
    interrupted: &(dyn Fn() -> bool + Sync),
) -> Result<Tried> {
    let setup = match here.equip(setup, mix) {
        Ok(setup) => setup,
        Err(Unsupported(why)) => return Ok(Tried::NotHere(why)),
    };
    let outcomes = with_cluster(&setup, &workload.settings(), interrupted, |cluster| {
        run(cluster, workload, mix, plan, keep.then_some(&*setup.dir), interrupted)
    });
    if !keep {
        // The next run needs the space; what cannot be removed goes with the parent.
        let _ = std::fs::remove_dir_all(&setup.dir);
    }
    outcomes.map(|o| Tried::Done(Box::new(o)))
}

/// Starts a cluster, runs `work` once it is healthy, and stops it.
pub(crate) fn with_cluster<T: Send>(
    setup: &Setup,
    settings: &str,
    interrupted: &(dyn Fn() -> bool + Sync),
    work: impl FnOnce(&Cluster) -> Result<T> + Send,
) -> Result<T> {
    std::fs::create_dir_all(&setup.dir)?;
    let cluster = Cluster::new(setup, settings)?;
    // Every thread that asks servers has to be where they can be reached; this one lives as long as the cluster.
    let done = std::thread::scope(|scope| {
        let work = || {
            if let Some(net) = &cluster.net {
                net.enter()?;
            }
            cluster.start_all()?;
            cluster.wait_well(interrupted)?;
            work(&cluster)
        };
        scope.spawn(work).join()
    });
    done.map_err(|_panic| anyhow::anyhow!("the run panicked"))?
}
