//! One simulated machine: its clock, its disk and its configuration.

use crate::shape::Shape;
use config::{
    Built, Env, Sources,
    resolve::{NoDisk, SourceText},
    text::Format,
};
use parking_lot::Mutex;
use praetor::Agent;
use raft::{
    ServerId,
    storage::{Driver, MemFiles, Storage},
};
use runtime::{Shutdown, Tasks, WallClock};
use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

pub const PRIMARY: &str = "dc1";
pub const SECONDARY: &str = "dc2";
/// The token of every agent and application, where ACLs are enabled.
pub const SECRET: &str = "e0000000-0000-4000-8000-00000000000e";
/// The CA's root key. RSA signatures have a fixed length, which keeps the root certificate the same size in every run.
const ROOT_KEY: &str = include_str!("root-key.pem");

pub fn ip(address_index: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, address_index as u8 + 1).into()
}

/// A wall clock that follows tokio's, with an offset and a drift.
pub struct HostClock {
    since: Instant,
    /// The clock's error: its offset in milliseconds, its drift as a fraction, and when both were set.
    error: Mutex<(i64, f64, Instant)>,
}

impl HostClock {
    pub fn new(since: Instant) -> Arc<Self> {
        Arc::new(Self { since, error: Mutex::new((0, 0.0, since)) })
    }

    pub fn set_error(&self, offset_ms: i64, drift: f64) {
        *self.error.lock() = (offset_ms, drift, Instant::now());
    }
}

impl WallClock for HostClock {
    fn unix_ms(&self) -> u64 {
        let (offset_ms, drift, set_at) = *self.error.lock();
        let drifted = (set_at.elapsed().as_millis() as f64 * drift) as i64;
        (1_700_000_000_000 + self.since.elapsed().as_millis() as u64)
            .saturating_add_signed(offset_ms + drifted)
    }
}

pub struct Host {
    pub name: String,
    pub id: ServerId,
    pub datacenter: &'static str,
    pub is_server: bool,
    pub expect: usize,
    /// The host's version for automated upgrades.
    pub version: u32,
    /// The host's redundancy zone, which it shares only with its replacements.
    pub zone: usize,
    /// The index that [`ip`] maps to the host's current address.
    pub address_index: usize,
    pub clock: Arc<HostClock>,
    pub files: MemFiles,
    /// The host's files were corrupted, so it may refuse to start.
    pub is_damaged: bool,
    /// The host was excluded by a quorum recovery, but still has its data.
    pub is_left_out: bool,
    /// `None` while the host is down.
    pub agent: Option<Arc<Agent>>,
    /// Tasks that monitor the running agent.
    pub watchers: Tasks,
    /// Serializes stopping and starting the host.
    pub operator: Arc<tokio::sync::Mutex<()>>,
}

impl Host {
    pub fn new(
        address_index: usize,
        name: String,
        datacenter: &'static str,
        expect: Option<usize>,
        since: Instant,
    ) -> Self {
        Self {
            name,
            id: ServerId(address_index as u128 + 1),
            datacenter,
            is_server: expect.is_some(),
            expect: expect.unwrap_or(0),
            version: 1,
            zone: address_index,
            address_index,
            clock: HostClock::new(since),
            files: MemFiles::new(),
            is_damaged: false,
            is_left_out: false,
            agent: None,
            watchers: Tasks::new(Shutdown::new()),
            operator: Arc::default(),
        }
    }

    /// The host-specific settings. `lan` and `wan` are the addresses to join.
    pub fn settings(&self, shape: &Shape, lan: &[String], wan: &[String]) -> String {
        let Self { name, id, datacenter, expect, version, zone, .. } = self;
        let mut text = format!(
            r#"
            node_name = "{name}"
            node_id = "{id}"
            datacenter = "{datacenter}"
            retry_join = {lan:?}
            service {{ name = "file-{name}"  port = 80 }}
            "#
        );
        if self.is_server {
            text += &format!(
                r#"
                server = true
                bootstrap_expect = {expect}
                node_meta {{ version = "{version}"  zone = "{zone}" }}
                raft_snapshot_threshold = {}
                raft_snapshot_interval = "1s"
                raft_trailing_logs = 20
                raft_prevote_disabled = {}
                "#,
                shape.snapshot_threshold, !shape.has_prevote
            );
        }
        if self.is_server && shape.secondary_servers > 0 {
            text += &format!(
                "ports {{ serf_wan = 8302 }}\nretry_join_wan = {wan:?}\nretry_interval_wan = \"1s\"\n"
            );
        }
        text
    }
}

/// The files with this extension, oldest first.
pub fn files_named(disk: &MemFiles, extension: &str) -> Vec<PathBuf> {
    disk.paths().into_iter().filter(|path| path.extension().is_some_and(|e| e == extension)).collect()
}

pub fn storage(files: &MemFiles, delay: Duration) -> Storage {
    Storage { files: Arc::new(files.clone()), dir: "/raft".into(), driver: Driver::Simulated { delay } }
}

/// Builds an agent's configuration from the shared settings, overridden by `own`. `address_index` selects its IP address.
pub fn configuration(address_index: usize, shape: &Shape, own: &str) -> config::RuntimeConfig {
    let tokens =
        ["initial_management", "agent", "default", "replication"].map(|name| format!("{name} = {SECRET:?}"));
    let shared = format!(
        r#"
        data_dir = "/nowhere"
        bind_addr = "{}"
        primary_datacenter = "{PRIMARY}"
        encrypt = "qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqo="
        retry_interval = "1s"
        ports {{ http = -1  dns = -1  grpc = -1  grpc_tls = -1  serf_wan = -1 }}
        performance {{ raft_multiplier = {} }}
        acl {{ enabled = {}  default_policy = "{}"  enable_token_replication = true  tokens {{ {} }} }}
        "#,
        ip(address_index),
        shape.multiplier,
        shape.has_acls,
        if shape.has_acls { "deny" } else { "allow" },
        if shape.has_acls { tokens.join(" ") } else { String::new() },
    );
    let ca = if own.contains(SECONDARY) {
        String::new()
    } else {
        format!("connect {{ ca_config {{ private_key = {ROOT_KEY:?} }} }}")
    };
    let file = |name: &str, text| SourceText { name: name.into(), text, format: Format::Hcl };
    let sources = Sources {
        files: vec![file("all.hcl", shared + &ca), file("host.hcl", own.to_owned())],
        flags: config::flags::parse(&[] as &[&str]).expect("no flags"),
        warnings: Vec::new(),
    };
    let env = Env {
        host_name: "host".into(),
        interfaces: Vec::new(),
        intro_token: None,
        open_files: None,
        disk: &NoDisk,
    };
    let Built { mut config, .. } = config::build(&sources, &env).unwrap_or_else(|e| panic!("{e}"));
    // No data directory is needed: only Raft writes files, and it uses the simulated disk.
    config.data_dir = None;
    config
}
