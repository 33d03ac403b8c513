//! Rewrites probes to target listeners of the sidecar. Otherwise traffic redirection would send the kubelet to the mTLS listener, where
//! HTTP probes always fail and TCP probes always succeed.

use super::{
    admission::Refusal,
    reader::{Reader, named_port},
    redirect::{INBOUND_PORTS, OVERWRITE_PROBES, port_range},
    values::Values,
};
use crate::{
    annotations::PREFIX,
    sidecar::{
        Redirect,
        probe::{self, Http},
    },
};
use k8s_openapi::{
    api::core::v1::{Container, HTTPGetAction, PodSpec, Probe},
    apimachinery::pkg::util::intstr::IntOrString,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

type ProbeField = fn(&mut Container) -> &mut Option<Probe>;

/// Each probe kind with its base listener port. Container `i` uses the base port plus `i`.
const KINDS: [(&str, u16, ProbeField); 3] = [
    ("liveness", 20300, |container| &mut container.liveness_probe),
    ("readiness", 20400, |container| &mut container.readiness_probe),
    ("startup", 20500, |container| &mut container.startup_probe),
];
const CONTAINERS_MAX: u16 = 100;
const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

/// An entry of the proxy's `Expose.Paths`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Exposed {
    listener_port: u16,
    local_path_port: u16,
    path: String,
    protocol: String,
}

/// The listeners that rewritten probes need.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// The exposed paths through which Envoy forwards gRPC probes.
    pub(super) exposed: Vec<Exposed>,
    /// The probes that the sidecar runs on the kubelet's behalf, each behind its own listener. gRPC probes are not among them.
    pub(super) probes: Vec<probe::Probe>,
}

/// The containers whose probes are rewritten in one admission.
pub(super) struct Batch<'a> {
    pub(super) names: &'a BTreeSet<String>,
    /// The offset from the base probe port for the first container being handled. Earlier invocations of the webhook have used the lower
    /// offsets.
    pub(super) first_position: usize,
    /// How many of the pod's init containers start before the sidecar.
    pub(super) before_sidecar: usize,
}

enum Check {
    Tcp,
    Http(Http),
    Grpc,
}

/// Rewrites the probes in `spec`, and warns about kubelet requests that will not reach the application.
pub(super) fn rewrite(
    reader: &Reader<'_>,
    values: &Values,
    redirect: &Redirect,
    minor_version: u32,
    batch: &Batch<'_>,
    spec: &mut PodSpec,
) -> Result<Listeners, Refusal> {
    let overwrite = reader.annotations.boolean(OVERWRITE_PROBES)?;
    let overwrite = overwrite.unwrap_or(values.transparent_proxy.default_overwrite_probes);
    let excluded: Vec<_> =
        redirect.exclude_inbound_ports.iter().filter_map(|text| port_range(text)).collect();
    let is_excluded = |port: u16| excluded.iter().any(|range| range.contains(&port));
    let warn_if_redirected = |what: &str, outcome: &str, port: u16| {
        if !is_excluded(port) {
            reader.warn(format_args!(
                "{what} will {outcome}, because port {port} is redirected to the mTLS listener; use exec or {PREFIX}{INBOUND_PORTS}"
            ));
        }
    };
    let mut listeners = Listeners::default();
    let first_init = spec.containers.len();
    let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
    let selected = containers.enumerate().filter(|(_, container)| batch.names.contains(&container.name));
    for (position, (index, container)) in (batch.first_position..).zip(selected) {
        let starts_first = (first_init..first_init + batch.before_sidecar).contains(&index);
        for (kind, first_port, field) in KINDS {
            let Some(mut probe) = field(container).take() else { continue };
            let what = format!("the {kind} probe of container {:?}", container.name);
            let found = check(container, &probe, minor_version);
            if let Some((port, check)) = found.map_err(|e| Refusal::Spec(format!("{what}: {e}")))? {
                // TCP and HTTPS probes of a port that bypasses the proxy stay as they are. Plain HTTP and gRPC probes are rewritten even
                // then, so that they reach an application that listens only on loopback.
                let is_direct = matches!(check, Check::Tcp | Check::Http(Http { tls: true, .. }));
                // Do not rewrite some probes of a container that starts before the sidecar. A rewritten startup probe could deadlock with
                // the sidecar, and a rewritten liveness probe could restart the container.
                let is_early = starts_first && (kind == "startup" || (is_direct && kind == "liveness"));
                if !overwrite || is_early || (is_direct && is_excluded(port)) {
                    let outcome = if matches!(check, Check::Tcp) { "always succeed" } else { "fail" };
                    let when = if is_early { " once the sidecar runs" } else { "" };
                    warn_if_redirected(&what, &format!("{outcome}{when}"), port);
                } else {
                    let position = u16::try_from(position).ok().filter(|i| *i < CONTAINERS_MAX);
                    let position = position.ok_or_else(|| {
                        Refusal::Spec(format!("{what}: at most {CONTAINERS_MAX} containers can have probes"))
                    })?;
                    listeners.take_over(&mut probe, check, port, first_port + position);
                }
            }
            *field(container) = Some(probe);
        }
        for port in hook_ports(container) {
            warn_if_redirected(&format!("the HTTP hook of container {:?}", container.name), "fail", port);
        }
    }
    Ok(listeners)
}

/// Returns the pod ports that a container's HTTP lifecycle hooks call. Hooks are not rewritten like probes, because anyone could then call
/// a hook through the sidecar and drain the application.
pub(crate) fn hook_ports(container: &Container) -> impl Iterator<Item = u16> {
    let hooks = container.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]);
    let requests = hooks.flatten().filter_map(|hook| hook.http_get.as_ref());
    requests
        .filter(|http| is_pod(http.host.as_deref()))
        .filter_map(|http| resolve(container, &http.port).ok())
}

/// Returns the ports that a container's probes connect to directly, leaving out probes that were rewritten to target the sidecar.
pub(crate) fn unmoved_probe_ports(container: &Container) -> impl Iterator<Item = u16> {
    let probes = [&container.liveness_probe, &container.readiness_probe, &container.startup_probe];
    let ports = probes.into_iter().flatten().filter_map(|probe| Some(check(container, probe, 0).ok()??.0));
    ports.filter(|port| !KINDS.iter().any(|(_, first, _)| (*first..first + CONTAINERS_MAX).contains(port)))
}

impl Listeners {
    /// Adds a listener for a probe of `port`, and points the probe at it.
    fn take_over(&mut self, probe: &mut Probe, check: Check, port: u16, listener_port: u16) {
        let http = match check {
            Check::Tcp => None,
            Check::Http(http) => Some(http),
            Check::Grpc => {
                probe.grpc.get_or_insert_default().port = listener_port.into();
                self.exposed.push(Exposed {
                    listener_port,
                    local_path_port: port,
                    path: GRPC_PATH.to_owned(),
                    protocol: "http2".to_owned(),
                });
                return;
            }
        };
        probe.tcp_socket = None;
        let request = probe.http_get.get_or_insert_default();
        if http.is_none() {
            request.path = Some(probe::TCP_PATH.to_owned());
        }
        request.port = IntOrString::Int(listener_port.into());
        request.scheme = request.scheme.take().map(|_| "HTTP".to_owned());
        let timeout_seconds = probe.timeout_seconds.unwrap_or(1).max(1).unsigned_abs();
        self.probes.push(probe::Probe { listener_port, port, timeout_seconds, http });
    }
}

/// Returns the pod port that the probe connects to, if any, and the kind of check.
fn check(container: &Container, probe: &Probe, minor_version: u32) -> Result<Option<(u16, Check)>, String> {
    let (port, check) = match (&probe.grpc, &probe.http_get, &probe.tcp_socket) {
        (Some(grpc), _, _) => (IntOrString::Int(grpc.port), Check::Grpc),
        (_, Some(http), _) if is_pod(http.host.as_deref()) => {
            (http.port.clone(), Check::Http(request(http, minor_version)))
        }
        (_, _, Some(tcp)) if is_pod(tcp.host.as_deref()) => (tcp.port.clone(), Check::Tcp),
        _ => return Ok(None),
    };
    Ok(Some((resolve(container, &port)?, check)))
}

/// Builds the probe request with the kubelet's default headers. An empty header value removes the default.
fn request(http: &HTTPGetAction, minor_version: u32) -> Http {
    // Escape `$`: the probes are passed in an environment variable, where the kubelet expands `$(NAME)` and reduces `$$` to `$`.
    let literal = |text: &str| text.replace('$', "$$");
    let given = http.http_headers.iter().flatten();
    let mut headers: Vec<_> = given.map(|header| (header.name.clone(), literal(&header.value))).collect();
    for (name, value) in
        [("User-Agent", format!("kube-probe/1.{minor_version}")), ("Accept", "*/*".to_owned())]
    {
        match headers.iter().position(|(given, _)| given.eq_ignore_ascii_case(name)) {
            Some(at) if headers[at].1.is_empty() => drop(headers.remove(at)),
            Some(_) => {}
            None => headers.push((name.to_owned(), value)),
        }
    }
    let path = http.path.as_deref().unwrap_or_default().split('#').next().unwrap_or_default();
    let path = format!("/{}", literal(path.strip_prefix('/').unwrap_or(path)));
    Http { tls: http.scheme.as_deref() == Some("HTTPS"), path, headers }
}

fn is_pod(host: Option<&str>) -> bool {
    host.is_none_or(str::is_empty)
}

fn resolve(container: &Container, port: &IntOrString) -> Result<u16, String> {
    match port {
        IntOrString::Int(number) => u16::try_from(*number)
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(|| format!("{number} is not a port")),
        IntOrString::String(name) => {
            named_port(container, name).ok_or_else(|| format!("the container has no port named {name:?}"))
        }
    }
}
