//! Module names in log lines: `agent.server.raft` rather than a Rust path.

/// Crate (first part of a Rust path) and the name under which its lines appear.
const NAMES: &[(&str, &str)] = &[
    ("praetor", "agent"),
    ("config", "agent"),
    ("local", "agent"),
    ("runtime", "agent"),
    ("telemetry", "agent"),
    ("types", "agent"),
    ("cli", "agent"),
    ("api", "agent.http"),
    ("http_api", "agent.http"),
    ("dns", "agent.dns"),
    ("dns_server", "agent.dns"),
    ("disk", "agent.disk"),
    ("checks", "agent.checks"),
    ("outbound", "agent.checks"),
    ("rpc", "agent.rpc"),
    ("platform", "agent"),
    ("tls", "agent.tlsutil"),
    ("raft", "agent.server.raft"),
    ("catalog", "agent.server.fsm"),
    ("leader", "agent.leader"),
    ("gateway_process", "agent.gateway"),
    ("proxy", "agent.proxy"),
    ("proxy_process", "agent.proxy"),
    ("praetor_k8s", "k8s"),
    ("grpc", "agent.envoy.xds"),
    ("xds", "agent.envoy.xds"),
    ("connect_ca", "agent.server.connect"),
    ("authority", "agent.server.connect"),
    ("vault", "agent.server.connect"),
    ("auto_join", "agent"),
    ("cloud_credentials", "agent"),
    ("membership", "agent"),
    ("backup", "snapshot"),
    ("auth_methods", "agent.server.acl"),
    ("federation", "agent.server.federation"),
    ("migration", "agent.server.migration"),
    ("peering_driver", "agent.server.peering"),
    ("gossip", "agent.serf.lan"),
    ("gossip_driver", "agent.serf.lan"),
];

/// The name for `target`; `None` if it is a library's. Targets that already are dotted names stay as they are.
pub(super) fn module_of(target: &str) -> Option<&str> {
    if target == "agent" || target.starts_with("agent.") {
        return Some(target);
    }
    let crate_name = target.split("::").next()?;
    NAMES.iter().find(|(name, _)| *name == crate_name).map(|(_, module)| *module)
}
