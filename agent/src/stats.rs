//! What `/v1/agent/self` shows of the running agent, and what `/v1/agent/host` says of the machine.

use crate::agent::Agent;
use rpc::Consensus;
use serde_json::json;
use std::collections::BTreeMap;
use types::{API_LEVEL, Str};

/// Revision that version answers show: our own version, since the API level has its own field.
pub const REVISION: &str = concat!("praetor-", env!("CARGO_PKG_VERSION"));

type Group = BTreeMap<Str, Str>;

fn group(pairs: impl IntoIterator<Item = (&'static str, String)>) -> Group {
    pairs.into_iter().map(|(k, v)| (Str::new_static(k), Str::from(v))).collect()
}

impl Agent {
    /// Group, name, value.
    pub(crate) fn stats(&self) -> BTreeMap<Str, Group> {
        let mut out = BTreeMap::new();
        let mut put = |name: &'static str, g: Group| {
            out.insert(Str::new_static(name), g);
        };
        let checks = self.local.all_checks();
        let of_kind = |kind: &str| checks.iter().filter(|c| *c.kind == *kind).count().to_string();
        put(
            "agent",
            group([
                ("check_monitors", of_kind("script")),
                ("check_ttls", of_kind("ttl")),
                ("checks", checks.len().to_string()),
                ("services", self.local.all_services().len().to_string()),
            ]),
        );
        put(
            "build",
            group([
                ("prerelease", String::new()),
                ("revision", REVISION.to_owned()),
                ("version", API_LEVEL.to_owned()),
                ("version_metadata", String::new()),
            ]),
        );
        put(
            "runtime",
            group([
                (
                    "arch",
                    if cfg!(target_arch = "x86_64") { "amd64" } else { std::env::consts::ARCH }.to_owned(),
                ),
                ("cpu_count", std::thread::available_parallelism().map_or(1, usize::from).to_string()),
                ("goroutines", tokio::runtime::Handle::current().metrics().num_alive_tasks().to_string()),
                ("max_procs", tokio::runtime::Handle::current().metrics().num_workers().to_string()),
                ("os", std::env::consts::OS.to_owned()),
                ("version", concat!("praetor", env!("CARGO_PKG_VERSION")).to_owned()),
            ]),
        );
        put("serf_lan", group(self.gossip.members.pool().stats()));
        match &self.server {
            Some(server) => {
                if let Some(wan) = &self.gossip.wan {
                    put("serf_wan", group(wan.stats()));
                }
                let status = server.consensus.raft().status_now();
                let (leadership, has_leader) = (server.consensus.leadership(), server.consensus.has_leader());
                let leader = leadership.leader.filter(|_| has_leader);
                put(
                    "consul",
                    group([
                        (
                            "acl",
                            if self.base.config.load().acl.enabled { "enabled" } else { "disabled" }
                                .to_owned(),
                        ),
                        ("bootstrap", self.base.config.load().bootstrap.to_string()),
                        ("known_datacenters", self.service.known_datacenters().to_string()),
                        ("leader", (leadership.is_leader && has_leader).to_string()),
                        ("leader_addr", leader.map(|a| a.to_string()).unwrap_or_default()),
                        ("server", "true".to_owned()),
                    ]),
                );
                let peers = status.membership.voters().count();
                let state = match status.role {
                    raft::Role::Leader if has_leader => "Leader",
                    raft::Role::Leader | raft::Role::Candidate => "Candidate",
                    raft::Role::Follower | raft::Role::Learner => "Follower",
                    raft::Role::Stopped => "Shutdown",
                };
                let contact = match (status.is_leader() && has_leader, status.last_contact) {
                    (true, _) => "0".to_owned(),
                    (false, Some(at)) => format!("{}ms", at.elapsed().as_millis()),
                    (false, None) => "never".to_owned(),
                };
                let configuration: Vec<_> = status
                    .membership
                    .servers
                    .iter()
                    .map(|s| {
                        format!(
                            "{{Suffrage:{} ID:{} Address:{}}}",
                            if s.voter { "Voter" } else { "Nonvoter" },
                            s.id,
                            s.peer.addr
                        )
                    })
                    .collect();
                put(
                    "raft",
                    group([
                        ("applied_index", status.applied.to_string()),
                        ("commit_index", status.commit.to_string()),
                        ("fsm_pending", "0".to_owned()),
                        ("last_contact", contact),
                        ("last_log_index", status.last_log.to_string()),
                        ("last_log_term", status.last_log_term.to_string()),
                        ("last_snapshot_index", status.snapshot.to_string()),
                        ("last_snapshot_term", status.snapshot_term.to_string()),
                        ("latest_configuration", format!("[{}]", configuration.join(" "))),
                        ("latest_configuration_index", status.membership.index.to_string()),
                        ("num_peers", peers.saturating_sub(1).to_string()),
                        ("protocol_version", "3".to_owned()),
                        ("protocol_version_max", "3".to_owned()),
                        ("protocol_version_min", "0".to_owned()),
                        ("snapshot_version_max", "1".to_owned()),
                        ("snapshot_version_min", "0".to_owned()),
                        ("state", state.to_owned()),
                        ("term", status.term.to_string()),
                    ]),
                );
            }
            None => put(
                "consul",
                group([
                    (
                        "acl",
                        if self.base.config.load().acl.enabled { "enabled" } else { "disabled" }.to_owned(),
                    ),
                    ("known_servers", self.known_servers().to_string()),
                    ("server", "false".to_owned()),
                ]),
            ),
        }
        out
    }

    fn known_servers(&self) -> usize {
        self.gossip
            .members
            .servers(&self.base.config.load().node.datacenter)
            .iter()
            .filter(|s| s.status == types::member::MemberStatus::Alive)
            .count()
    }
}

/// Facts about the machine, from the kernel's tables.
pub fn host(now_unix_ms: u64) -> Result<serde_json::Value, std::io::Error> {
    use platform::host;
    let percent = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 };
    let host::Memory { total, available, free, details } = host::memory()?;
    let used = total.saturating_sub(available);
    let mut memory = json!({"total": total, "available": available, "used": used, "usedPercent": percent(used, total), "free": free});
    for (name, bytes) in details {
        memory[name] = bytes.into();
    }
    let cpu = |cpu: host::Cpu| -> serde_json::Value {
        let fields = [
            ("cpu", json!(cpu.number)),
            ("vendorId", json!(cpu.vendor)),
            ("modelName", json!(cpu.model)),
            ("mhz", json!(cpu.mhz)),
            ("cores", json!(cpu.cores)),
        ];
        fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
    };
    let uptime = host::uptime()?.as_secs();
    let disk = platform::fs::space("/".as_ref())?;
    Ok(json!({
        "Memory": memory,
        "CPU": Vec::from_iter(host::cpus()?.into_iter().map(cpu)),
        "Host": {"hostname": host::name(), "uptime": uptime, "bootTime": (now_unix_ms / 1000).saturating_sub(uptime),
                 "os": std::env::consts::OS, "platform": std::env::consts::OS, "kernelVersion": host::kernel_version(),
                 "kernelArch": std::env::consts::ARCH, "hostId": host::machine_id().unwrap_or_default()},
        "Disk": {"path": "/", "total": disk.total, "free": disk.available, "used": disk.used, "usedPercent": percent(disk.used, disk.total)},
        "CollectionTime": now_unix_ms * 1_000_000,
        "Errors": null,
    }))
}
