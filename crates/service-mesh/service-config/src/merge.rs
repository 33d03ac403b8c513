//! Merges central configuration into the registrations of proxies and gateways.
//!
//! For a proxy, the order of precedence is its registration, its service's `service-defaults`, then `proxy-defaults`. For an upstream, it
//! is the upstream's own settings, its item in `UpstreamConfig.Overrides`,
//! `UpstreamConfig.Defaults`, then the destination service's protocol.

use crate::{settings, view::View};
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Opaque, Str, Tenancy,
    entry::{PassiveHealthCheck, ServiceDefaults, UpstreamLimits, UpstreamSettings},
    record::{MeshGatewayConfig, NodeService, ServiceKind, ServiceProxy, TransparentProxy, Upstream},
};

type Object = Map<String, Json>;
/// Overrides by the upstream's tenancy, lowercase name and peer.
type Overrides<'a> = BTreeMap<(Tenancy, String, Str), &'a UpstreamSettings>;

/// Returns the service whose service-defaults apply to a proxy or gateway, or `None` for other instances.
pub fn configured_by(service: &NodeService) -> Option<&str> {
    match service.kind {
        ServiceKind::ConnectProxy => service.proxy.as_deref().map(|p| p.destination_service_name.as_str()),
        _ if service.kind.is_gateway() => Some(&service.service),
        _ => None,
    }
}

/// Returns the instance with central configuration merged in, or `None` if there is nothing to merge.
pub fn merged(view: &View<'_>, service: &NodeService) -> Option<NodeService> {
    let name = configured_by(service)?;
    let (all, own) = (view.proxy_defaults(), view.defaults(name));
    if all.is_none() && own.is_none() && service.proxy.as_ref().is_none_or(|p| p.upstreams.is_empty()) {
        return None;
    }
    let mut out = service.clone();
    let proxy = out.proxy.get_or_insert_default();
    // Save the registration's own mesh gateway mode before merging. It takes precedence over the upstream defaults, whereas a mode
    // inherited from central configuration does not.
    let registered_mode = proxy.mesh_gateway.mode.clone();
    fill_config(proxy, all.and_then(|d| d.config.as_ref()).map(Opaque::to_json), own);
    let first = |own: Option<&Str>, all: Option<&Str>| {
        own.into_iter().chain(all).find(|text| !text.is_empty()).cloned().unwrap_or_default()
    };
    if proxy.mode.is_empty() {
        proxy.mode = first(own.map(|d| &d.mode), all.map(|d| &d.mode));
    }
    if proxy.mesh_gateway.mode.is_empty() {
        proxy.mesh_gateway.mode = first(own.map(|d| &d.mesh_gateway.mode), all.map(|d| &d.mesh_gateway.mode));
    }
    let modes = [registered_mode, proxy.mesh_gateway.mode.clone()];
    if proxy.mode == "transparent" && !proxy.upstreams.iter().any(|u| u.destination_name == "*") {
        proxy.upstreams.push(wildcard_upstream(view.tenancy()));
    }
    // Collect in reverse, so that the first of several overrides for the same upstream wins.
    let overrides = own.iter().flat_map(|d| &d.upstream_config).flat_map(|c| &c.overrides).rev();
    let overrides: Overrides<'_> = overrides
        .map(|s| ((s.name.owner(view.tenancy()), s.name.to_ascii_lowercase(), s.peer.clone()), s))
        .collect();
    proxy.upstreams.iter_mut().for_each(|upstream| fill_upstream(view, own, &overrides, &modes, upstream));
    let transparent = own.map(|d| &d.transparent_proxy).into_iter().chain(all.map(|d| &d.transparent_proxy));
    fill_transparent(proxy, transparent);
    if !proxy.expose.checks && proxy.expose.paths.is_empty() {
        let exposed = own.map(|d| &d.expose).into_iter().chain(all.map(|d| &d.expose));
        proxy.expose =
            exposed.into_iter().find(|e| e.checks || !e.paths.is_empty()).cloned().unwrap_or_default();
    }
    if proxy.access_logs.is_none() {
        proxy.access_logs =
            all.map(|d| &d.access_logs).filter(|logs| **logs != Default::default()).cloned().map(Box::new);
    }
    if proxy.envoy_extensions.is_empty() {
        let extensions = all.map(|d| &d.envoy_extensions).into_iter().chain(own.map(|d| &d.envoy_extensions));
        proxy.envoy_extensions = extensions.flatten().cloned().collect();
    }
    Some(out)
}

/// Like [`merged`], but in the form that the HTTP API shows. For a transparent proxy, the result also lists each upstream that has an
/// override. The `*` upstream is listed only if it has settings.
pub fn displayed(view: &View<'_>, service: &NodeService) -> Option<NodeService> {
    let mut out = merged(view, service)?;
    if out.proxy.as_ref().is_none_or(|proxy| proxy.mode != "transparent") {
        return Some(out);
    }
    let mut extended = service.clone();
    let upstreams = &mut extended.proxy.get_or_insert_default().upstreams;
    let key = |u: &Upstream| {
        let owner = view.owner(view.tenancy(), &u.destination_namespace, &u.destination_partition);
        (owner, u.destination_name.to_ascii_lowercase(), u.destination_peer.clone())
    };
    let mut listed: BTreeSet<_> = upstreams.iter().map(key).collect();
    let config = view.defaults(configured_by(service)?).and_then(|d| d.upstream_config.as_ref());
    let overridden = config.iter().flat_map(|c| &c.overrides).map(|settings| Upstream {
        destination_name: settings.name.name.clone(),
        destination_peer: settings.peer.clone(),
        ..wildcard_upstream(&settings.name.owner(view.tenancy()))
    });
    upstreams.extend(overridden.filter(|upstream| listed.insert(key(upstream))));
    if config.is_some() {
        out = merged(view, &extended)?;
    }
    let bare = wildcard_upstream(view.tenancy());
    out.proxy.as_mut()?.upstreams.retain(|upstream| *upstream != bare);
    Some(out)
}

fn fill_transparent<'a>(proxy: &mut ServiceProxy, central: impl Iterator<Item = &'a TransparentProxy>) {
    let mut out = proxy.transparent_proxy.clone().unwrap_or_default();
    for from in central {
        if out.outbound_listener_port == 0 {
            out.outbound_listener_port = from.outbound_listener_port;
        }
        out.dialed_directly |= from.dialed_directly;
    }
    proxy.transparent_proxy = (out != TransparentProxy::default()).then_some(out);
}

fn fill_config(proxy: &mut ServiceProxy, all: Option<Json>, own: Option<&ServiceDefaults>) {
    let mut out = match all {
        Some(Json::Object(fields)) => fields,
        _ => Object::new(),
    };
    if let Some(own) = own {
        put_text(&mut out, "protocol", &own.protocol);
        put_text(&mut out, "balance_inbound_connections", &own.balance_inbound_connections);
        put_number(&mut out, "max_inbound_connections", own.max_inbound_connections);
        put_number(&mut out, "max_request_headers_kb", own.max_request_headers_kb.map_or(0, i64::from));
        put_number(&mut out, "local_connect_timeout_ms", own.local_connect_timeout_ms);
        put_number(&mut out, "local_request_timeout_ms", own.local_request_timeout_ms);
    }
    overlay(&mut out, proxy.config.as_ref());
    if !out.is_empty() {
        proxy.config = Some(Opaque::from_json(&Json::Object(out)));
    }
}

fn put_text(out: &mut Object, key: &str, text: &str) {
    if !text.is_empty() {
        out.insert(key.to_owned(), text.into());
    }
}

fn put_number(out: &mut Object, key: &str, number: i64) {
    if number != 0 {
        out.insert(key.to_owned(), number.into());
    }
}

fn overlay(out: &mut Object, registered: Option<&Opaque>) {
    if let Some(Json::Object(fields)) = registered.map(Opaque::to_json) {
        settings::overlay(out, fields);
    }
}

/// Builds the wildcard upstream, which represents a transparent proxy's implicit upstreams.
fn wildcard_upstream(tenancy: &Tenancy) -> Upstream {
    Upstream {
        destination_name: Str::new_static("*"),
        destination_namespace: Str::new(tenancy.namespace()),
        destination_partition: Str::new(tenancy.partition()),
        centrally_configured: true,
        ..Upstream::default()
    }
}

/// Merges central settings into an upstream. `registered` and `effective` are the proxy's mesh gateway mode before and after merging.
fn fill_upstream(
    view: &View<'_>,
    own: Option<&ServiceDefaults>,
    overrides: &Overrides<'_>,
    [registered, effective]: &[Str; 2],
    upstream: &mut Upstream,
) {
    let central = own.and_then(|d| d.upstream_config.as_ref());
    let of = view.owner(view.tenancy(), &upstream.destination_namespace, &upstream.destination_partition);
    let key = (of.clone(), upstream.destination_name.to_ascii_lowercase(), upstream.destination_peer.clone());
    let named_override = overrides.get(&key).copied();
    let upstream_defaults = central.and_then(|c| c.defaults.as_ref());
    let mut out = Object::new();
    let is_service = matches!(upstream.destination_type.as_str(), "" | "service");
    if is_service && upstream.destination_peer.is_empty() && upstream.destination_name != "*" {
        put_text(&mut out, "protocol", view.of(&of).upstream_protocol(&upstream.destination_name));
    }
    for settings in upstream_defaults.into_iter().chain(named_override) {
        put_settings(&mut out, settings);
    }
    let mode = |s: Option<&UpstreamSettings>| s.map(|s| s.mesh_gateway.mode.clone()).unwrap_or_default();
    let own_mode = upstream.mesh_gateway.mode.clone();
    let modes =
        [own_mode, mode(named_override), registered.clone(), mode(upstream_defaults), effective.clone()];
    if let Some(mode) = modes.into_iter().find(|mode| !mode.is_empty()) {
        if upstream.centrally_configured {
            out.insert("mesh_gateway".into(), json!({ "Mode": mode.as_str() }));
        }
        upstream.mesh_gateway = MeshGatewayConfig { mode, unknown: Default::default() };
    }
    overlay(&mut out, upstream.config.as_ref());
    if !out.is_empty() {
        upstream.config = Some(Opaque::from_json(&Json::Object(out)));
    }
}

/// Copies an upstream's central settings into `out`, under the key names that a registration's `Config` uses.
fn put_settings(out: &mut Object, s: &UpstreamSettings) {
    put_text(out, "envoy_listener_json", &s.envoy_listener_json);
    put_text(out, "envoy_cluster_json", &s.envoy_cluster_json);
    put_text(out, "protocol", &s.protocol);
    put_number(out, "connect_timeout_ms", s.connect_timeout_ms);
    put_text(out, "balance_outbound_connections", &s.balance_outbound_connections);
    if let Some(limits) = &s.limits {
        out.insert("limits".into(), limits_json(limits));
    }
    let nested = s.limits.as_ref().and_then(|limits| limits.passive_health_check.as_ref());
    if let Some(check) = s.passive_health_check.as_ref().or(nested) {
        out.insert("passive_health_check".into(), passive_json(check));
    }
}

fn without_null(value: Json) -> Json {
    match value {
        Json::Object(fields) => fields.into_iter().filter(|(_, v)| !v.is_null()).collect(),
        other => other,
    }
}

fn limits_json(l: &UpstreamLimits) -> Json {
    without_null(json!({
        "MaxConnections": l.max_connections,
        "MaxPendingRequests": l.max_pending_requests,
        "MaxConcurrentRequests": l.max_concurrent_requests,
    }))
}

/// Converts a passive health check to its form in an upstream's `Config`.
pub fn passive_json(c: &PassiveHealthCheck) -> Json {
    without_null(json!({
        "Interval": Some(c.interval.0).filter(|ns| *ns != 0),
        "MaxFailures": Some(c.max_failures).filter(|n| *n != 0),
        "EnforcingConsecutive5xx": c.enforcing_consecutive_5xx,
        "MaxEjectionPercent": c.max_ejection_percent,
        "BaseEjectionTime": c.base_ejection_time.map(|t| t.0),
        "Consecutive5xx": c.consecutive_5xx,
        "ConsecutiveGatewayFailure": c.consecutive_gateway_failure,
        "EnforcingConsecutiveGatewayFailure": c.enforcing_consecutive_gateway_failure,
    }))
}
