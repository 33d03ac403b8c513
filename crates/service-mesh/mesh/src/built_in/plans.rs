//! Adapts listeners, routes and clusters to the features that the built-in proxy supports.

use super::{INBOUND_KEYS, LOCAL_CLUSTER_KEY, is_set};
use crate::{
    access_log,
    extensions::{Extensions, Side},
    function,
    kind::Kind,
    settings::Settings,
};
use proxy_plan::{
    Action, Certificate, Chain, Cluster, Destination, Direction, Discovery, Filter, Handler, Http, Listener,
    LogFormat, OPERATORS, Ppm, RouteTable, Routes, TlsParams, Tracing,
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    record::{NodeService, ServiceKind},
};

/// Unsupported `Config` keys that are safe to ignore, because they do not control access.
const IGNORED_KEYS: [&str; 10] = [
    "envoy_listener_tracing_json",
    "envoy_tracing_json",
    "envoy_stats_sinks_json",
    "envoy_extra_stats_sinks_json",
    "envoy_stats_config_json",
    "envoy_statsd_url",
    "envoy_dogstatsd_url",
    "envoy_telemetry_collector_bind_socket_dir",
    "envoy_extra_static_clusters_json",
    "envoy_extra_static_listeners_json",
];
/// Keys that only take effect through a bootstrap configuration.
const BOOTSTRAP_KEYS: [&str; 2] = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"];
const TLS_SETTINGS: &str = "the choice of TLS versions and cipher suites";
const CURVES: &str = "the choice of ECDH curves";
/// The built-in proxy's fixed limit on the headers of a request, in KiB.
const REQUEST_HEADERS_KB: u32 = 60;
const SDS: &str = "a certificate from SDS";

/// State for adapting resources to the built-in proxy: settings to add, and the listeners and clusters that must fail closed.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Plans {
    is_gateway: bool,
    /// The proxy's plan format.
    format: u32,
    /// The unsupported escape hatch, if any, that makes the public listener fail closed.
    inbound: Option<&'static str>,
    has_custom_application: bool,
    pub(crate) tracing: Option<Tracing>,
    /// Clusters that fail closed, each with the unsupported setting responsible.
    closed: BTreeMap<Str, Str>,
    /// The settings and format operators that the proxy ignores.
    pub(crate) ignored: BTreeSet<Str>,
}

impl Plans {
    pub(crate) fn new(service: &NodeService, settings: &Settings, format: u32, has_bootstrap: bool) -> Self {
        let is_gateway = service.kind != ServiceKind::ConnectProxy;
        let keys = IGNORED_KEYS.into_iter().chain(BOOTSTRAP_KEYS.into_iter().filter(|_| !has_bootstrap));
        let mut out = Self {
            is_gateway,
            format,
            inbound: INBOUND_KEYS.into_iter().find(|key| !is_gateway && is_set(settings, key)),
            has_custom_application: is_set(settings, LOCAL_CLUSTER_KEY),
            ignored: keys.filter(|key| is_set(settings, key)).map(Str::new).collect(),
            ..Self::default()
        };
        if crate::http::max_request_headers_kb(settings).is_some_and(|size| size != REQUEST_HEADERS_KB) {
            out.ignored.insert("max_request_headers_kb".into());
        }
        if let Some(log) =
            access_log::of_traffic(service.proxy.as_ref().and_then(|p| p.access_logs.as_deref()))
        {
            let (LogFormat::Text(format) | LogFormat::Json(format)) = &log.format;
            out.note_operators(format);
        }
        out
    }

    /// Whether the public listener fails closed because of an escape hatch that the built-in proxy does not support.
    pub(crate) fn closes_inbound(&self) -> bool {
        self.inbound.is_some()
    }

    fn note_operators(&mut self, format: &str) {
        let unknown = envoy::format::operators(format)
            .filter(|name| !OPERATORS.split_whitespace().any(|known| known == *name));
        self.ignored.extend(unknown.map(|name| Str::from(format!("%{name}%"))));
    }

    /// Records the format operators, such as `%NAME%`, in the table's header values that the built-in proxy does not expand.
    pub(crate) fn check_routes(&mut self, table: &RouteTable) {
        let mut all = Vec::new();
        for host in &table.hosts {
            all.push(&host.headers);
            for route in &host.routes {
                all.push(&route.headers);
                if let Action::Forward(forward) = &route.action
                    && let Destination::Weighted(shares) = &forward.to
                {
                    all.extend(shares.iter().map(|share| &share.headers));
                }
            }
        }
        for header in
            all.into_iter().flat_map(|headers| headers.request.add.iter().chain(&headers.response.add))
        {
            self.note_operators(&header.value);
        }
    }

    /// Returns the setting that prevents the proxy from using a cluster, if any.
    pub(crate) fn unsupported_in(&self, cluster: &Cluster, extensions: &Extensions) -> Option<Str> {
        let tls = cluster.tls.as_deref();
        let is_application = Side::of(Kind::Cluster, &cluster.name) == Some(Side::Inbound);
        // The built-in proxy cannot apply a custom cluster for the local application, so disable the default cluster too. Closing the
        // public listener is not enough, because exposed paths also use that cluster.
        (self.has_custom_application && is_application)
            .then_some(LOCAL_CLUSTER_KEY)
            .or_else(|| matches!(cluster.discovery, Discovery::Lambda(_)).then_some(function::NAME))
            .or_else(|| {
                tls.and_then(|tls| self.unsupported_tls(tls.params.as_ref(), tls.certificate.as_slice()))
            })
            .or_else(|| extensions.patching(&cluster.name))
            .map(Str::new)
    }

    /// Marks a cluster as closed, so that TCP filter chains targeting it reject connections.
    pub(crate) fn close_cluster(&mut self, name: &str, setting: &str) {
        self.closed.insert(name.into(), setting.into());
    }

    /// Whether a cluster fails closed because of an unsupported setting. The endpoints of such a cluster are not sent.
    pub(crate) fn is_closed(&self, cluster: &str) -> bool {
        self.closed.contains_key(cluster)
    }

    /// Adapts a listener to the built-in proxy. A filter chain that needs Envoy is kept but rejects connections, so that they do not fall
    /// through to a broader chain.
    ///
    /// Returns the listener (`None` if it should be omitted) and the unsupported settings.
    pub(crate) fn adapt(
        &mut self,
        mut listener: Listener,
        extensions: &Extensions,
    ) -> (Option<Listener>, BTreeSet<Str>) {
        let (name, mut settings) = (&listener.name, BTreeSet::new());
        for chain in listener.chains.iter_mut().chain(listener.default_chain.as_deref_mut()) {
            let misplaced = extensions.add_authorizers(name, &mut chain.handler, self.is_gateway);
            if let Some(setting) = misplaced.or_else(|| self.closing(name, chain, extensions)) {
                settings.insert(Str::new(setting));
                *chain = Chain { matches: std::mem::take(&mut chain.matches), ..Chain::default() };
            } else if let Handler::Http(http) = &mut chain.handler {
                self.complete(name, http, extensions);
            }
        }
        // Omit a listener whose chains all fail closed, so that the proxy also fails its health check. A transparent proxy's outbound
        // listener has no health check and is kept.
        let is_useful = settings.is_empty()
            || listener.all_chains().any(|chain| chain.handler != Handler::Close)
            || listener.original_destination && listener.direction == Some(Direction::Outbound);
        (is_useful.then_some(listener), settings)
    }

    /// Returns the unsupported setting, if any, that forces a filter chain to reject its connections.
    fn closing<'a>(&'a self, listener: &str, chain: &Chain, extensions: &'a Extensions) -> Option<&'a str> {
        let (target, own) = match &chain.handler {
            Handler::Close => return None,
            Handler::Tcp(tcp) => {
                let cluster = tcp.cluster.as_deref().unwrap_or_default();
                ((Kind::Cluster, cluster), self.closed.get(cluster).map(Str::as_str))
            }
            Handler::Http(http) => {
                let routes = match &http.routes {
                    Routes::Inline(table) => &table.name,
                    Routes::Named(name) => name,
                };
                let calls_function =
                    http.filters.iter().any(|filter| matches!(filter, Filter::Lambda { .. }));
                ((Kind::Route, routes.as_str()), calls_function.then_some(function::NAME))
            }
        };
        let inbound = self.inbound.filter(|_| Side::of(Kind::Listener, listener) == Some(Side::Inbound));
        inbound.or_else(|| extensions.needing_envoy(listener, target, self.is_gateway)).or(own).or_else(
            || chain.tls.as_ref().and_then(|tls| self.unsupported_tls(Some(&tls.params), &tls.certificates)),
        )
    }

    /// Adds the fault injection filters and tracing settings to a listener's HTTP handler.
    fn complete(&mut self, listener: &str, http: &mut Http, extensions: &Extensions) {
        http.filters.extend(extensions.faults(listener).map(Filter::Fault));
        http.tracing = self.tracing.clone().map(|mut tracing| {
            // Do not trace exposed paths, which serve health checks and metrics scrapes.
            if listener.starts_with("exposed_path_") {
                tracing.sampling = Ppm(0);
            }
            Box::new(tracing)
        });
        let settings = [
            (
                "MaxRequestHeadersKB",
                http.max_request_headers_kb.is_some_and(|size| size != REQUEST_HEADERS_KB),
            ),
            ("envoy_server_header_name", !http.server_header.is_empty()),
            ("envoy_suppress_envoy_headers", http.suppress_envoy_headers),
        ];
        self.ignored.extend(settings.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| Str::new(key)));
        if let Routes::Inline(table) = &http.routes {
            self.check_routes(table);
        }
    }

    fn unsupported_tls(
        &self,
        params: Option<&TlsParams>,
        certificates: &[Certificate],
    ) -> Option<&'static str> {
        if certificates.iter().any(|certificate| matches!(certificate, Certificate::Sds(..))) {
            return Some(SDS);
        }
        let params = params?;
        let has_curve = self.format >= TlsParams::CURVES_SINCE_FORMAT
            && params.curves.iter().any(|name| proxy_plan::CURVES.contains(&name.as_str()));
        match params.curves.is_empty() || has_curve {
            true => (!params.is_built_in()).then_some(TLS_SETTINGS),
            false => Some(CURVES),
        }
    }
}
