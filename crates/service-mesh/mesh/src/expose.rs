//! Paths that are open to callers outside the mesh.

use crate::{
    bind_host::BindHost,
    http,
    kind::Kind,
    plan::{
        clusters::{self, upstream_protocol},
        routes::{catch_all, to_cluster},
    },
    resources::{Resources, Style},
    routes,
};
use proxy_plan::{
    Address, Cluster, Direction, Discovery, Handler, PathMatch, UpstreamProtocol, defaults::CONNECT_TIMEOUT,
};
use std::net::IpAddr;
use types::record::{AccessLogs, ExposePath};

const LOOPBACK: &str = "127.0.0.1";

/// The application behind a sidecar, and the paths that it exposes.
pub(crate) struct Application<'a> {
    /// The application's address; empty for loopback.
    pub(crate) address: &'a str,
    pub(crate) port: i64,
    /// Whether the cluster `local_app` can carry HTTP/2.
    pub(crate) takes_http2: bool,
    /// The paths exposed by the registration, and those exposed for health checks.
    pub(crate) paths: [&'a [ExposePath]; 2],
}

impl Application<'_> {
    fn port_of(&self, exposed: &ExposePath) -> i64 {
        if exposed.local_path_port == 0 { self.port } else { exposed.local_path_port }
    }

    /// The name and host of an exposed path's dedicated cluster, or `None` if `local_app` serves the path. HTTP/1.1 and HTTP/2 paths on the
    /// same port need separate clusters, because a cluster has a single protocol.
    fn cluster_of(&self, exposed: &ExposePath) -> Option<(String, &str)> {
        let is_http2 = |path: &ExposePath| upstream_protocol(&path.protocol) == UpstreamProtocol::Http2;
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

/// Adds a listener for an exposed path, plus a cluster unless `local_app` serves the path. If `callers` is empty, any client may connect.
pub(crate) fn path(
    out: &mut Resources,
    exposed: &ExposePath,
    address: &BindHost,
    application: &Application<'_>,
    callers: &[IpAddr],
    logs: Option<&AccessLogs>,
) {
    let plain: String = exposed.path.chars().filter(char::is_ascii_alphanumeric).collect();
    let port = exposed.listener_port;
    let local = application.port_of(exposed);
    let Ok(local) = u16::try_from(local) else {
        return out.report(Kind::Listener, &exposed.path, format!("LocalPathPort {local} is not a port"));
    };
    let cluster = match application.cluster_of(exposed) {
        None => "local_app".to_owned(),
        Some((cluster, host)) => {
            let plan = clusters::plain(
                &cluster,
                Discovery::Static(Address::Tcp(host.into(), local)),
                CONNECT_TIMEOUT,
            );
            out.add_cluster(Cluster { protocol: upstream_protocol(&exposed.protocol), ..plan }, Style::Plain);
            cluster
        }
    };
    let name = format!("exposed_path_filter_{plain}_{port}");
    let mut route = catch_all(to_cluster(&cluster, None));
    route.matches.path = PathMatch::Exact(exposed.path.clone());
    let routes = routes::inline(&name, &name, vec![route], out.has_cluster(&cluster));
    let mut chain = http::chain(Handler::Http(http::routed(&name, &exposed.protocol, routes, logs)));
    chain.matches.loopback_or = callers.to_vec();
    let name = format!("exposed_path_{plain}:{address}:{port}");
    out.add_listener_at(address, port, http::listener(&name, Some(Direction::Inbound), vec![chain], logs));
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
