//! Fault injection and healing.
//!
//! A `Mix` names the nemeses of a run, and `attack` runs each on its own schedule. `injector` injects and heals one kind of fault.
//! `processes` stops two nemeses from controlling the same server. `progress` checks liveness with a slow disk or link.

mod attack;
mod flood;
mod injector;
mod mix;
mod processes;
mod progress;
mod replay;

pub use attack::Attack;
pub use mix::Mix;

use anyhow::{Context, Result};
use std::time::{Duration, Instant};

const STEP: Duration = Duration::from_millis(20);

fn pause(length: Duration, stop: &dyn Fn() -> bool) {
    let begin = Instant::now();
    while begin.elapsed() < length && !stop() {
        std::thread::sleep(STEP.min(length));
    }
}

/// Kinds of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Nemesis {
    /// No fault.
    None,
    /// SIGKILL of one server, the leader, a majority or all.
    Kill,
    /// SIGSTOP of one server, the leader or a majority.
    Pause,
    /// Network partitions: halves, an isolated leader, non-transitive and one-way.
    Partition,
    /// Packets between servers are delayed, with jitter.
    Delay,
    /// A share of the packets between servers is lost.
    Loss,
    /// Wall clocks jump forward and backward.
    Clock,
    /// Disks are full.
    DiskFull,
    /// A server leaves and rejoins, with or without its data.
    Membership,
    /// Old gossip packets are replayed.
    Replay,
    /// `fsync` calls are slow or hang.
    SlowDisk,
    /// One server's links have little bandwidth.
    Bandwidth,
    /// A server cannot open files or sockets.
    Descriptors,
    /// A server gets more costly requests than it can answer.
    Overload,
}

impl Nemesis {
    /// All nemeses.
    pub const ALL: [Self; 14] = [
        Self::None,
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::Delay,
        Self::Loss,
        Self::Clock,
        Self::DiskFull,
        Self::Membership,
        Self::Replay,
        Self::SlowDisk,
        Self::Bandwidth,
        Self::Descriptors,
        Self::Overload,
    ];

    /// The name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::Delay => "delay",
            Self::Loss => "loss",
            Self::Clock => "clock",
            Self::DiskFull => "disk-full",
            Self::Membership => "membership",
            Self::Replay => "replay",
            Self::SlowDisk => "slow-disk",
            Self::Bandwidth => "bandwidth",
            Self::Descriptors => "descriptors",
            Self::Overload => "overload",
        }
    }

    /// A one-line description.
    pub const fn about(self) -> &'static str {
        match self {
            Self::None => "nothing",
            Self::Kill => "SIGKILL of one server, the leader, a majority, all; restarted after a while",
            Self::Pause => "SIGSTOP and SIGCONT of one server, the leader, a majority",
            Self::Partition => "halves, isolated leader, non-transitive, inbound only, outbound only",
            Self::Delay => "packets between servers take 20 to 240 ms, out of order",
            Self::Loss => "5 to 30 % of the packets between servers are lost",
            Self::Clock => "wall clocks of single servers jump by up to a day, forward or backward",
            Self::DiskFull => "the disk of one server, or of the leader, is full for a while",
            Self::Membership => "a server leaves and joins again, with its data and without",
            Self::Replay => "old gossip packets are replayed",
            Self::SlowDisk => "syncs of all servers or of one take up to 2 s, or the leader's hang",
            Self::Bandwidth => "one server's links carry 1 to 8 Mbit/s",
            Self::Descriptors => "one server has no free descriptors, or two",
            Self::Overload => {
                "100 callers send costly requests to one server, or to the leader, without a pause"
            }
        }
    }

    /// Whether the nemesis needs the switch between namespaces.
    pub const fn needs_net(self) -> bool {
        matches!(self, Self::Partition | Self::Delay | Self::Loss | Self::Replay | Self::Bandwidth)
    }

    /// The minimum number of servers for this nemesis. Network faults need two, and liveness checks need a quorum with one server down.
    pub const fn servers_min(self) -> usize {
        match self {
            Self::Partition | Self::Delay | Self::Loss | Self::Membership | Self::Replay => 2,
            Self::None
            | Self::Kill
            | Self::Pause
            | Self::Clock
            | Self::DiskFull
            | Self::Descriptors
            | Self::Overload => 1,
            // The liveness checks of these nemeses stop one server, and the others must still form a quorum.
            Self::SlowDisk | Self::Bandwidth => 3,
        }
    }

    /// Parses a nemesis name.
    ///
    /// # Errors
    /// The name is unknown.
    pub fn of(name: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|n| n.name() == name).with_context(|| {
            let known = Self::ALL.map(Self::name).join(", ");
            format!("unknown nemesis {name:?}; valid names: {known}, combined, all")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_server_cannot_be_partitioned() {
        let alone = Nemesis::ALL.into_iter().filter(|n| n.servers_min() == 1).collect::<Vec<_>>();
        assert!(!alone.contains(&Nemesis::Partition) && alone.contains(&Nemesis::Kill));
        assert!(Nemesis::ALL.into_iter().filter(|n| n.needs_net()).all(|n| n.servers_min() >= 2));
    }
}
