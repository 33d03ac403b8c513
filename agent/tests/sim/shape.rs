//! The parameters that a seed selects before a run: datacenters, settings and enabled fault kinds.

use rand::{RngExt, seq::IndexedRandom};
use runtime::RngSeed;

/// Declares the `Kind` enum of faults, and the list of its variants from which each run picks.
macro_rules! kinds {
    ($($kind:ident),+ $(,)?) => {
        /// A kind of fault. `nemesis.rs` causes them.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind {
            $($kind),+
        }

        const KINDS: &[Kind] = &[$(Kind::$kind),+];
    };
}

kinds![
    Crash,
    CrashOfLeader,
    CrashOfServers,
    Leave,
    Transfer,
    Isolation,
    Split,
    CutPair,
    Loss,
    SlowLinks,
    Pause,
    ClockStep,
    SlowDisks,
    HungDisk,
    FullDisks,
    ReadOnlyDisk,
    NoDescriptors,
    Damage,
    LiveDamage,
    Recovery,
    NewServers,
    Restore,
];

#[derive(Clone, Debug)]
pub struct Shape {
    /// The number of servers in the primary datacenter, which also has two clients.
    pub servers: usize,
    /// Number of servers in the secondary datacenter; 0 if there is no secondary.
    pub secondary_servers: usize,
    pub has_acls: bool,
    /// Whether the load requests leaf certificates and rotates the CA.
    pub has_certificates: bool,
    pub multiplier: u32,
    pub has_prevote: bool,
    /// Entries between snapshots. With a high value, a lagging server catches up from the log instead of a snapshot.
    pub snapshot_threshold: u64,
    /// Whether servers still have `bootstrap_expect` when they restart.
    pub keeps_expect: bool,
    /// Whether hosts boot with wrong clocks.
    pub has_wrong_clocks: bool,
    /// How many faults are active at a time.
    pub nemeses: usize,
    /// The fault kinds enabled for this run. Only a few are, so that each occurs often and none masks the others.
    pub kinds: Vec<Kind>,
}

impl Shape {
    pub fn of(seed: u64) -> Self {
        let mut rng = RngSeed::fixed(seed).fork("shape");
        let mut pick = |from: &[usize]| *from.choose(&mut rng).expect("not empty");
        let (servers, secondary_servers) = (pick(&[1, 3, 3, 3, 3, 5]), pick(&[0, 0, 0, 0, 1, 3]));
        let (nemeses, kinds) = (pick(&[1, 2, 2, 3]), pick(&[2, 4, 6, 10]));
        let kinds: Vec<_> = KINDS.sample(&mut rng, kinds).copied().collect();
        Self {
            servers,
            secondary_servers,
            has_acls: rng.random_bool(if secondary_servers > 0 { 0.7 } else { 0.3 }),
            has_certificates: secondary_servers > 0 || rng.random_bool(0.2),
            multiplier: if rng.random_bool(0.6) { 1 } else { 5 },
            has_prevote: rng.random_bool(0.9),
            keeps_expect: rng.random_bool(0.5),
            has_wrong_clocks: kinds.contains(&Kind::ClockStep) || rng.random_bool(0.1),
            snapshot_threshold: if rng.random_bool(0.65) { 60 } else { 3000 },
            nemeses,
            kinds,
        }
    }

    /// Returns the baseline configuration: three servers and no faults.
    pub fn plain() -> Self {
        Self {
            servers: 3,
            secondary_servers: 0,
            has_acls: false,
            has_certificates: false,
            multiplier: 1,
            has_prevote: true,
            snapshot_threshold: 60,
            keeps_expect: true,
            has_wrong_clocks: false,
            nemeses: 0,
            kinds: Vec::new(),
        }
    }

    pub fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }
}
