//! Paths that are open to callers outside the mesh.

use crate::{
    access_log,
    http::{Manager, RoutesFrom, upstream_options},
    json::{socket, some, static_cluster},
    kind::Kind,
    resources::Resources,
    routes,
};
use serde_json::{Value as Json, json};
use std::net::{IpAddr, Ipv6Addr};
use types::record::{AccessLogs, ExposePath};

const LOOPBACK: &str = "127.0.0.1";

/// The application behind a sidecar, and the paths that it exposes.
pub(crate) struct Application<'a> {
    /// Its address; empty for loopback.
    pub(crate) address: &'a str,
    pub(crate) port: i64,
    /// Whether the cluster `local_app` can carry HTTP/2.
    pub(crate) takes_http2: bool,
    /// The paths of its registration and of its checks.
    pub(crate) paths: [&'a [ExposePath]; 2],
}

impl Application<'_> {
    fn port_of(&self, exposed: &ExposePath) -> i64 {
        if exposed.local_path_port == 0 { self.port } else { exposed.local_path_port }
    }

    /// The name and host of a path's own cluster; `None` if `local_app` serves it. A cluster has one protocol, so HTTP/1.1 and
    /// HTTP/2 paths on the same port cannot share one.
    fn cluster_of(&self, exposed: &ExposePath) -> Option<(String, &str)> {
        let is_http2 = |path: &ExposePath| !upstream_options(&path.protocol).is_null();
        let (port, http2) = (self.port_of(exposed), is_http2(exposed));
        if port == self.port {
            let host = if self.address.is_empty() { LOOPBACK } else { self.address };
            return (http2 && !self.takes_http2).then(|| (format!("exposed_cluster_{port}"), host));
        }
        let mut all = self.paths.into_iter().flatten();
        let shared = http2 && all.any(|other| self.port_of(other) == port && !is_http2(other));
        Some((format!("exposed_cluster_{port}{}", if shared { "_http2" } else { "" }), LOOPBACK))
    }
}

/// Adds a listener for a path, and its cluster unless `local_app` serves it. Without `callers` it is open to all.
pub(crate) fn path(
    out: &mut Resources,
    exposed: &ExposePath,
    address: &str,
    application: &Application<'_>,
    callers: &[IpAddr],
    logs: Option<&AccessLogs>,
) {
    let plain: String = exposed.path.chars().filter(char::is_ascii_alphanumeric).collect();
    let port = exposed.listener_port;
    let local = application.port_of(exposed);
    if u16::try_from(local).is_err() {
        return out.report(Kind::Listener, &exposed.path, format!("LocalPathPort {local} is not a port"));
    }
    let cluster = match application.cluster_of(exposed) {
        None => "local_app".to_owned(),
        Some((cluster, host)) => {
            let mut value = static_cluster(&cluster, 5_000, socket(host, local));
            value["typed_extension_protocol_options"] = upstream_options(&exposed.protocol);
            out.add(Kind::Cluster, &cluster, &some(value));
            cluster
        }
    };
    let name = format!("exposed_path_filter_{plain}_{port}");
    let route = json!({ "match": { "path": exposed.path.as_str() }, "route": { "cluster": cluster } });
    let manager = Manager {
        stat_prefix: &name,
        protocol: &exposed.protocol,
        routes: RoutesFrom::Inline(routes::inline(&name, &name, &[route], out.has_cluster(&cluster))),
        filters: Vec::new(),
        logs,
        incoming: None,
        fetch_timeout: None,
    };
    let listener = format!("exposed_path_{plain}:{address}:{port}");
    let from = (!callers.is_empty()).then(|| json!({ "source_prefix_ranges": ranges(callers) }));
    let value = some(json!({
        "name": listener,
        "address": socket(address, port),
        "traffic_direction": "INBOUND",
        "filter_chains": [some(json!({ "filter_chain_match": from, "filters": [manager.build()] }))],
        "access_log": access_log::of_listener(logs),
    }));
    out.add(Kind::Listener, &listener, &value);
}

/// IPv4 loopback, the addresses of the agent, and IPv6 loopback. Envoy rejects a range that occurs twice.
fn ranges(agent: &[IpAddr]) -> Vec<Json> {
    let range = |ip: &str, length: u8| json!({ "address_prefix": ip, "prefix_len": length });
    let agent = agent.iter().filter(|ip| **ip != Ipv6Addr::LOCALHOST);
    let agent = agent.map(|ip| range(&ip.to_string(), if ip.is_ipv4() { 32 } else { 128 }));
    [range("127.0.0.1", 8)].into_iter().chain(agent).chain([range("::1", 128)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_http2_path_never_uses_an_http1_cluster() {
        let path = |local_path_port, protocol: &str| ExposePath {
            local_path_port,
            protocol: protocol.into(),
            ..ExposePath::default()
        };
        let own = [path(80, "http"), path(80, "http2"), path(81, "http2"), path(82, "http2")];
        let checks = [path(81, "http")];
        let clusters = |takes_http2| -> Vec<String> {
            let application =
                Application { address: "10.0.0.1", port: 80, takes_http2, paths: [&own, &checks] };
            let shown = |path| {
                application
                    .cluster_of(path)
                    .map_or("local_app".into(), |(name, host)| format!("{name} {host}"))
            };
            own.iter().chain(&checks).map(shown).collect()
        };
        let expected = [
            "local_app",
            "exposed_cluster_80 10.0.0.1",
            "exposed_cluster_81_http2 127.0.0.1",
            "exposed_cluster_82 127.0.0.1",
            "exposed_cluster_81 127.0.0.1",
        ];
        assert_eq!(clusters(false), expected);
        assert_eq!(clusters(true)[..2], ["local_app", "local_app"]);
    }
}
