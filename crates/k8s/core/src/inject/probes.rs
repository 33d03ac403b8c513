//! Moves probes to listeners of the proxy, because redirection would send the kubelet to the mTLS listener.

use super::{
    Refusal,
    reader::{Reader, named_port},
    redirect::{INBOUND_PORTS, OVERWRITE_PROBES, port_range},
    values::Values,
};
use crate::{annotations::PREFIX, sidecar::Redirect};
use k8s_openapi::{
    api::core::v1::{Container, HTTPGetAction, PodSpec, Probe},
    apimachinery::pkg::util::intstr::IntOrString,
};
use serde::Serialize;

type ProbeField = fn(&mut Container) -> &mut Option<Probe>;

/// Each kind of probe with its first listener port. The container at position `i` adds `i`.
const KINDS: [(&str, u16, ProbeField); 3] = [
    ("liveness", 20300, |container| &mut container.liveness_probe),
    ("readiness", 20400, |container| &mut container.readiness_probe),
    ("startup", 20500, |container| &mut container.startup_probe),
];
const CONTAINERS_MAX: u16 = 100;

/// An entry of the proxy's `Expose.Paths`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Exposed {
    listener_port: u16,
    local_path_port: u16,
    path: String,
    protocol: &'static str,
}

/// Rewrites the HTTP and gRPC probes in `spec`, and warns about requests of the kubelet that will fail.
pub(super) fn rewrite(
    reader: &Reader<'_>,
    values: &Values,
    redirect: &Redirect,
    spec: &mut PodSpec,
) -> Result<Vec<Exposed>, Refusal> {
    let overwrite = reader.annotations.boolean(OVERWRITE_PROBES)?;
    let overwrite = overwrite.unwrap_or(values.transparent_proxy.default_overwrite_probes);
    let excluded: Vec<_> =
        redirect.exclude_inbound_ports.iter().filter_map(|text| port_range(text)).collect();
    let warn_if_redirected = |what: &str, port: u16| {
        if !excluded.iter().any(|range| range.contains(&port)) {
            reader.warn(format_args!(
                "{what} will fail, because port {port} requires mTLS; use exec or {PREFIX}{INBOUND_PORTS}"
            ));
        }
    };
    let mut exposed = Vec::new();
    let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
    for (position, container) in containers.enumerate() {
        for (kind, first_port, field) in KINDS {
            let Some(mut probe) = field(container).take() else { continue };
            let what = format!("the {kind} probe of container {:?}", container.name);
            if let Some((port, request)) =
                request(container, &probe).map_err(|e| Refusal::Spec(format!("{what}: {e}")))?
            {
                match request.filter(|_| overwrite) {
                    Some((path, protocol)) => {
                        let position = u16::try_from(position).ok().filter(|i| *i < CONTAINERS_MAX);
                        let listener_port = first_port
                            + position.ok_or_else(|| {
                                Refusal::Spec(format!(
                                    "{what}: at most {CONTAINERS_MAX} containers can have probes"
                                ))
                            })?;
                        set_port(&mut probe, listener_port);
                        exposed.push(Exposed { listener_port, local_path_port: port, path, protocol });
                    }
                    None => warn_if_redirected(&what, port),
                }
            }
            *field(container) = Some(probe);
        }
        let hooks = container.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]);
        for http in hooks.flatten().filter_map(|hook| hook.http_get.as_ref()).filter(|http| is_local(http)) {
            if let Ok(port) = resolve(container, &http.port) {
                warn_if_redirected(&format!("the HTTP hook of container {:?}", container.name), port);
            }
        }
    }
    Ok(exposed)
}

/// The path and protocol of a request that the proxy can forward.
type Forwardable = Option<(String, &'static str)>;

/// The port of the pod to which the probe sends a request, if it sends one.
fn request(container: &Container, probe: &Probe) -> Result<Option<(u16, Forwardable)>, String> {
    if let Some(grpc) = &probe.grpc {
        let port = resolve(container, &IntOrString::Int(grpc.port))?;
        return Ok(Some((port, Some(("/grpc.health.v1.Health/Check".to_owned(), "http2")))));
    }
    let Some(http) = probe.http_get.as_ref().filter(|http| is_local(http)) else { return Ok(None) };
    // The proxy matches the path without its query.
    let path = http.path.as_deref().unwrap_or_default().split(['?', '#']).next().unwrap_or_default();
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
    let plain = http.scheme.as_deref() != Some("HTTPS");
    Ok(Some((resolve(container, &http.port)?, plain.then_some((path, "http")))))
}

fn is_local(http: &HTTPGetAction) -> bool {
    http.host.as_deref().is_none_or(str::is_empty)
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

fn set_port(probe: &mut Probe, port: u16) {
    if let Some(http) = &mut probe.http_get {
        http.port = IntOrString::Int(port.into());
    }
    if let Some(grpc) = &mut probe.grpc {
        grpc.port = port.into();
    }
}
