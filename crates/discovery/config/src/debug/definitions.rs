//! Configured services and checks. Fields that may hold credentials are redacted, because this output requires only `agent:read`.

use super::{dur, hidden, joined, secret, url};
use crate::settings::RuntimeConfig;
use serde_json::{Map, Value as Json, json};
use types::{
    Opaque,
    definition::{CheckDefinition, ServiceDefinition},
    record::{ExposePath, ServiceProxy, Upstream},
};

pub(super) fn all(c: &RuntimeConfig) -> Json {
    json!({
        "Services": c.services.iter().map(service).collect::<Json>(),
        "Checks": c.checks.iter().map(standalone_check).collect::<Json>(),
    })
}

fn standalone_check(c: &CheckDefinition) -> Json {
    joined([check(c), json!({ "ID": c.id, "ServiceID": c.service_id, "Token": secret(&c.token) })])
}

fn service_check(c: &CheckDefinition) -> Json {
    joined([check(c), json!({ "CheckID": c.id, "ProxyGRPC": "", "ProxyHTTP": "" })])
}

fn check(c: &CheckDefinition) -> Json {
    let header = c.header.iter().map(|(name, all)| (name.to_string(), json!(vec![hidden(true); all.len()])));
    let args =
        c.script_args.iter().enumerate().map(|(i, arg)| if i == 0 { json!(arg) } else { hidden(true) });
    json!({
        "AliasNode": c.alias_node,
        "AliasService": c.alias_service,
        "Body": hidden(!c.body.is_empty()),
        "DeregisterCriticalServiceAfter": dur(c.deregister_critical_service_after),
        "DisableRedirects": c.disable_redirects,
        "DockerContainerID": c.docker_container_id,
        "FailuresBeforeCritical": c.failures_before_critical,
        "FailuresBeforeWarning": c.failures_before_warning,
        "GRPC": c.grpc,
        "GRPCUseTLS": c.grpc_use_tls,
        "H2PING": c.h2ping,
        "H2PingUseTLS": c.h2ping_use_tls.unwrap_or(!c.h2ping.is_empty()),
        "HTTP": url(&c.http),
        "Header": header.collect::<Map<_, _>>(),
        "Interval": dur(c.interval),
        "Method": c.method,
        "Name": c.name,
        "Notes": c.notes,
        "OSService": c.os_service,
        "OutputMaxSize": c.output_max_size,
        "ScriptArgs": args.collect::<Json>(),
        "Shell": c.shell,
        "Status": c.status,
        "SuccessBeforePassing": c.success_before_passing,
        "TCP": c.tcp,
        "TCPUseTLS": c.tcp_use_tls,
        "TLSServerName": c.tls_server_name,
        "TLSSkipVerify": c.tls_skip_verify,
        "TTL": dur(c.ttl),
        "Timeout": dur(c.timeout),
        "UDP": c.udp,
    })
}

fn service(s: &ServiceDefinition) -> Json {
    let tagged = s.tagged_addresses.iter().flatten();
    let tagged = tagged.map(|(name, a)| (name.to_string(), json!({ "Address": a.address, "Port": a.port })));
    let (passing, warning) = s.weights.as_ref().map_or((1, 1), |w| (w.passing, w.warning));
    let connect = (s.native || s.sidecar.is_some())
        .then(|| json!({ "Native": s.native, "SidecarService": s.sidecar.as_deref().map(service) }));
    json!({
        "Address": s.address,
        // Always empty, because a single `check` block is appended to `Checks`.
        "Check": service_check(&CheckDefinition::default()),
        "Checks": s.checks.iter().map(service_check).collect::<Json>(),
        "Connect": connect,
        "EnableTagOverride": s.enable_tag_override,
        "ID": s.id,
        "Kind": s.kind,
        "Locality": s.locality.as_ref().map(|l| json!({ "Region": l.region, "Zone": l.zone })),
        "Meta": s.meta.clone().unwrap_or_default(),
        "Name": s.name,
        "Port": s.port,
        "Proxy": s.proxy.as_deref().map(proxy),
        "SocketPath": s.socket_path,
        "TaggedAddresses": tagged.collect::<Map<_, _>>(),
        "Tags": s.tags.as_deref().unwrap_or_default(),
        "Token": secret(&s.token),
        "Weights": { "Passing": passing, "Warning": warning },
    })
}

fn proxy(p: &ServiceProxy) -> Json {
    let transparent = p.transparent_proxy.as_ref();
    json!({
        "Config": keys_only(p.config.as_ref()),
        "DestinationServiceID": p.destination_service_id,
        "DestinationServiceName": p.destination_service_name,
        "Expose": { "Checks": p.expose.checks, "Paths": p.expose.paths.iter().map(exposed).collect::<Json>() },
        "LocalServiceAddress": p.local_service_address,
        "LocalServicePort": p.local_service_port,
        "LocalServiceSocketPath": p.local_service_socket_path,
        "MeshGateway": { "Mode": p.mesh_gateway.mode },
        "Mode": p.mode,
        "TransparentProxy": {
            "DialedDirectly": transparent.is_some_and(|t| t.dialed_directly),
            "OutboundListenerPort": transparent.map_or(0, |t| t.outbound_listener_port),
        },
        "Upstreams": p.upstreams.iter().map(upstream).collect::<Json>(),
    })
}

fn exposed(p: &ExposePath) -> Json {
    json!({
        "ListenerPort": p.listener_port,
        "LocalPathPort": p.local_path_port,
        "Path": p.path,
        "Protocol": p.protocol,
    })
}

fn upstream(u: &Upstream) -> Json {
    json!({
        "Config": keys_only(u.config.as_ref()),
        "Datacenter": u.datacenter,
        "DestinationName": u.destination_name,
        "DestinationNamespace": u.destination_namespace,
        "DestinationPartition": u.destination_partition,
        "DestinationPeer": u.destination_peer,
        "DestinationType": u.destination_type,
        "LocalBindAddress": u.local_bind_address,
        "LocalBindPort": u.local_bind_port,
        "LocalBindSocketMode": u.local_bind_socket_mode,
        "LocalBindSocketPath": u.local_bind_socket_path,
        "MeshGateway": { "Mode": u.mesh_gateway.mode },
    })
}

/// Shows only the keys, because a free-form `config` can hold Envoy resources with private keys.
fn keys_only(config: Option<&Opaque>) -> Map<String, Json> {
    match config.map(Opaque::to_json) {
        Some(Json::Object(fields)) => fields.into_iter().map(|(key, _)| (key, hidden(true))).collect(),
        _ => Map::new(),
    }
}
