//! Imports AWS App Mesh from Kubernetes objects, AWS CLI documents or CloudFormation templates.
//!
//! A virtual node becomes a service or a subset.
//! A virtual service becomes a `service-router` in front of its nodes. Each backend of a node becomes an intention.

mod gateways;
mod matches;
mod nodes;
mod references;
mod routes;
mod services;
#[cfg(test)]
mod tests;
mod unresolved;

use crate::{
    Context, Level, Note,
    budget::ITEM_BYTES,
    names::Name,
    object::{APP_MESH_GROUP as GROUP, Field, Object},
};
use references::{Directory, ServiceNames};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    entry::{IntentionSource, Span},
    names::ANY,
    record::AccessLogs,
};

const PROTOCOLS: [&str; 4] = ["http", "http2", "grpc", "tcp"];
const TLS_REPLACED: &str = "the mesh has its own mTLS";

/// The allowed callers of each service, each with the object that allows it.
type Allowed<'a> = BTreeMap<Name, BTreeMap<Name, &'a Object>>;

/// The estimated memory of one caller in [`Allowed`], with its intention.
const ALLOWED_BYTES: usize = 2 * size_of::<IntentionSource>() + ITEM_BYTES;

pub(crate) fn convert(cx: &mut Context<'_>) {
    let is_open = meshes(cx);
    let (mut names, mut allowed) = (ServiceNames::default(), Allowed::new());
    let nodes = nodes::convert(cx, &mut names);
    let services = services::convert(cx, &nodes, &mut names);
    services::backends(cx, &nodes, &services, &mut allowed);
    gateways::convert(cx, &nodes, &services, &mut names, &mut allowed);
    for (service, callers) in allowed {
        for (caller, origin) in callers {
            let (name, namespace) = (caller.name.clone(), caller.namespace_from(&service.namespace));
            let source = IntentionSource { name, namespace, action: "allow".into(), ..Default::default() };
            cx.entries.intentions(&service, origin).sources.push(source);
        }
    }
    let mut closed = BTreeSet::new();
    let verifying =
        nodes.all.iter().filter(|node| node.verifies_clients).map(|node| (node.service.clone(), node.object));
    for (service, origin) in
        verifying.chain(nodes::unresolved(cx)).filter(|(service, _)| closed.insert(service.clone()))
    {
        let others = IntentionSource {
            name: ANY.into(),
            namespace: ANY.into(),
            action: "deny".into(),
            ..Default::default()
        };
        cx.entries.intentions(&service, origin).sources.push(others);
    }
    injection(cx);
    cx.note("callers without a proxy are refused; set MutualTLSMode = \"permissive\" on services that the old mesh still calls");
    if !is_open && !nodes.all.is_empty() {
        // App Mesh lets a virtual node call only its backends. Report that this is not enforced. Enforcing it would need a wildcard deny
        // intention, which would also block services that are not in the input.
        let text = "nodes can also call services that are not their backends, unless default_intention_policy is \"deny\"";
        cx.notes.push(differs("VirtualNode", "spec.backends", text));
        if Directory::new(cx, "Mesh").objects.is_empty() {
            let text = "no mesh is in the input, so destinations outside the mesh stay reachable; add it";
            cx.notes.push(differs("Mesh", "spec.egressFilter", text));
        }
    }
    if nodes.all.iter().any(|node| !node.subset.is_empty()) {
        cx.note("subsets select by Service.Meta, so instances need their Cloud Map attributes as metadata or pod labels");
    }
}

/// Builds a note about a behaviour difference that affects all objects of a kind.
fn differs(kind: &str, field: &str, text: &str) -> Note {
    Note { object: kind.to_owned(), field: field.to_owned(), ..Note::general(Level::Differs, text) }
}

/// An object's `spec`, without the fields that only identify it or its pods.
fn spec(object: &Object) -> Field<'_> {
    let spec = object.spec();
    for key in ["awsName", "meshRef", "podSelector"] {
        spec.get(key).skip();
    }
    spec
}

/// A `{unit, value}` duration.
fn duration(field: &Field<'_>) -> Option<Span> {
    let (unit, value) = (field.get("unit").word(&["s", "ms"]), field.get("value").u32());
    let span = unit
        .zip(value)
        .map(|(unit, value)| Span(i64::from(value) * if unit == "s" { 1_000_000_000 } else { 1_000_000 }));
    if span.is_none() && field.exists() && field.is_converted() {
        return field.malformed("a unit and a value");
    }
    span
}

/// Returns the first listener of a node or router. Only one is converted, because a service has one protocol and one routed port.
fn first_listener<'a>(spec: &Field<'a>) -> Option<Field<'a>> {
    let mut listeners = spec.get("listeners").items().into_iter();
    let first = listeners.next();
    listeners.for_each(|further| further.lost("only the first listener is converted"));
    first
}

/// Sets a value that several objects share. The first value wins, and a conflicting one is reported.
fn share<T: Default + PartialEq>(slot: &mut T, value: T, field: &Field<'_>) {
    if *slot == T::default() {
        *slot = value;
    } else if *slot != value && value != T::default() {
        field.lost("another object sets this differently for the same entry, and its value is used");
    }
}

/// Converts the meshes. Returns whether all of them are known to allow egress beyond a node's backends.
fn meshes(cx: &mut Context<'_>) -> bool {
    let mut open = Vec::new();
    let meshes = Directory::new(cx, "Mesh").objects;
    for mesh in &meshes {
        let spec = spec(mesh);
        ["namespaceSelector", "meshOwner"].iter().for_each(|key| spec.get(key).skip());
        ip_preference(&spec.get("serviceDiscovery"));
        let filter = spec.get("egressFilter");
        if filter.get("type").word(&["ALLOW_ALL", "DROP_ALL"]) == Some("ALLOW_ALL") {
            open.push(filter);
        } else {
            cx.entries.mesh(mesh).transparent_proxy.mesh_destinations_only = true;
            filter.differs("AWS's own addresses, such as S3, were reachable and are now blocked like all others outside the mesh");
        }
    }
    if open.len() < meshes.len() {
        open.iter().for_each(|filter| {
            filter.differs("another mesh in the input drops egress, which now applies to all services");
        });
    }
    !meshes.is_empty() && open.len() == meshes.len()
}

fn ip_preference(parent: &Field<'_>) {
    if let Some(preference) = parent.get("ipPreference").present() {
        preference.ignored("proxies use the address that an instance registers");
    }
}

/// Converts the settings that virtual nodes and virtual gateways have in common.
fn proxy_settings<'a>(cx: &mut Context<'a>, spec: &Field<'a>) {
    if let Some(tls) = spec.at("backendDefaults.clientPolicy.tls").present() {
        tls.ignored(TLS_REPLACED);
    }
    let Some(file) = spec.at("logging.accessLog.file").present() else { return };
    let mut logs =
        AccessLogs { enabled: true, text_format: file.at("format.text").text(), ..Default::default() };
    match file.get("path").str() {
        None | Some("/dev/stdout") => {}
        Some("/dev/stderr") => logs.kind = "stderr".into(),
        Some(path) => (logs.kind, logs.path) = ("file".into(), path.into()),
    }
    let pair = |item: &Field<'_>| Some((item.get("key").str()?.to_owned(), item.get("value").str()?.into()));
    let json: serde_json::Map<_, _> = file.at("format.json").items().iter().filter_map(pair).collect();
    if !json.is_empty() {
        logs.json_format = serde_json::Value::from(json).to_string().into();
    }
    share(&mut cx.entries.proxy_defaults(spec.object).access_logs, logs, &file);
    if file.is_converted() {
        file.differs("every proxy of the mesh writes this access log");
    }
}

fn health_check(listener: &Field<'_>) {
    if let Some(check) = listener.get("healthCheck").present() {
        check.skip();
        check.todo("make this a readiness probe, or a check of the service");
    }
}

/// Reports the changes that users must make to namespaces and pods for sidecar injection.
fn injection(cx: &Context<'_>) {
    for namespace in cx.cluster.namespaces.values() {
        let labels = namespace.root().at("metadata.labels");
        if labels.get("appmesh.k8s.aws/sidecarInjectorWebhook").str() == Some("enabled") {
            labels.todo("replace appmesh.k8s.aws/sidecarInjectorWebhook with connect-inject=enabled, and restart the pods");
        }
    }
    for workload in &cx.cluster.workloads {
        for (key, annotation) in workload.pod.at("metadata.annotations").members() {
            let rename = |to: &str| annotation.todo(format!("rename it to consul.hashicorp.com/{to}"));
            match key.strip_prefix("appmesh.k8s.aws/") {
                Some("egressIgnoredPorts") => rename("transparent-proxy-exclude-outbound-ports"),
                Some("egressIgnoredIPs") => rename("transparent-proxy-exclude-outbound-cidrs"),
                Some("sidecarInjectorWebhook") => {
                    annotation.todo("replace it with consul.hashicorp.com/connect-inject");
                }
                Some(_) => annotation.ignored("it configured App Mesh's sidecar"),
                None => {}
            }
        }
    }
}
