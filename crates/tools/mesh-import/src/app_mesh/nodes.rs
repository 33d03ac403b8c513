//! Virtual nodes: their services and subsets, and the settings of their listeners.

use super::{
    GROUP, PROTOCOLS, TLS_REPLACED, duration, first_listener, health_check, ip_preference, proxy_settings,
    references::{Directory, ServiceNames, dns_label, host_service},
    share, spec,
};
use crate::{
    Context,
    budget::LOOKUP_STEPS,
    names::{Name, meta_filter},
    object::{Field, Labels, Object, UNRESOLVED},
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{DestinationPolicy, EntryBody, EntryKind, OutlierDetection, PoolLimits, Subset},
    names::fold,
};

pub(super) struct Node<'a> {
    pub object: &'a Object,
    pub service: Name,
    /// The node's subset. Empty if the node represents its whole service.
    pub subset: Str,
    /// The service's protocol; empty if the virtual node has no listener.
    pub protocol: Str,
    pub port: Option<u32>,
    pub outlier_detection: Option<OutlierDetection>,
    /// Whether the node's listener requires client certificates.
    pub verifies_clients: bool,
}

pub(super) struct Nodes<'a> {
    pub directory: Directory<'a>,
    /// The virtual nodes, in the same order as `Directory::objects`.
    pub all: Vec<Node<'a>>,
    /// Indexes of the virtual nodes that belong to each service.
    pub by_service: BTreeMap<Name, Vec<usize>>,
}

/// A node's service discovery key. Nodes with the same key belong to the same service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Discovery<'a> {
    /// A Kubernetes Service. This variant sorts first, so that it wins a name conflict and keeps the name under which its pods register.
    Kubernetes(Name),
    Host {
        name: Name,
        host: String,
        mesh: &'a str,
    },
    /// A virtual node that only makes calls, and has no service discovery settings.
    None(Name, usize),
}

fn discovery<'a>(cx: &Context<'a>, i: usize, object: &'a Object) -> (Discovery<'a>, Labels<'a>) {
    let (field, mesh) = (object.spec().get("serviceDiscovery"), object.scope[0].as_str());
    let (dns, cloud_map) = (field.get("dns"), field.get("awsCloudMap"));
    [&dns, &cloud_map].into_iter().for_each(ip_preference);
    dns.get("responseType").skip();
    if let Some(service) = cloud_map.get("serviceName").str() {
        let host = format!("{service}.{}", cloud_map.get("namespaceName").text()).to_ascii_lowercase();
        let pair = |item: &Field<'a>| item.get("key").str().zip(item.get("value").str());
        let attributes = cloud_map.get("attributes").items().iter().filter_map(pair).collect();
        return (
            Discovery::Host { name: Name::new(&object.namespace, &fold(service)), host, mesh },
            attributes,
        );
    }
    let discovery =
        match dns.get("hostname").str().map(|host| (host, host_service(cx, host, &object.namespace))) {
            Some((_, (name, true))) => Discovery::Kubernetes(name),
            Some((host, (name, false))) => {
                if object.group == GROUP && !object.spec().get("podSelector").exists() {
                    dns.get("hostname").todo(format!(
                        "register {host} as the service {name} and link it to a terminating gateway"
                    ));
                }
                Discovery::Host { name, host: host.to_ascii_lowercase(), mesh }
            }
            None => {
                let labels = object.spec().at("podSelector.matchLabels").labels();
                let selected = if labels.is_empty() {
                    Vec::new()
                } else {
                    cx.cluster.selected(Some(&object.namespace), &labels)
                };
                match &selected[..] {
                    [one] if one.all_pods => Discovery::Kubernetes(one.service.clone()),
                    _ => Discovery::None(object.id(), i),
                }
            }
        };
    (discovery, Labels::new())
}

pub(super) fn convert<'a>(cx: &mut Context<'a>, names: &mut ServiceNames) -> Nodes<'a> {
    let directory = Directory::new(cx, "VirtualNode");
    let mut groups = BTreeMap::<_, Vec<(usize, Labels<'a>)>>::new();
    for (i, object) in directory.objects.iter().enumerate() {
        let (discovery, attributes) = discovery(cx, i, object);
        groups.entry(discovery).or_default().push((i, attributes));
    }
    let (mut all, mut by_service) = (BTreeMap::new(), BTreeMap::new());
    for (discovery, members) in groups {
        let (wanted, fallback) = match &discovery {
            Discovery::Kubernetes(name) | Discovery::None(name, _) => (name, name.name.as_str()),
            Discovery::Host { name, host, .. } => (name, host.as_str()),
        };
        let service = names.unique(wanted, fallback);
        // Always use subsets if some virtual node could not be evaluated from its CloudFormation template. That node might belong to this
        // service too.
        let has_subsets = !cx.objects(UNRESOLVED, "VirtualNode").is_empty()
            || members.iter().any(|(_, attributes)| *attributes != members[0].1);
        let mut subset_names = ServiceNames::default();
        for (i, attributes) in &members {
            let object = directory.objects[*i];
            let (spec, mut subset) = (spec(object), Str::default());
            if service != *wanted {
                spec.get("serviceDiscovery").todo(format!(
                    "register its instances as {service}, because {wanted} is another node's service"
                ));
            } else if matches!(discovery, Discovery::None(..)) {
                cx.note(&format!(
                    "{} has no service discovery; its instances must register as {service}",
                    object.title()
                ));
            }
            if has_subsets && !attributes.is_empty() {
                subset = subset_names.unique(&Name::new("", &dns_label(&object.name)), &object.name).name;
                let filter = Subset { filter: meta_filter(attributes), ..Default::default() };
                cx.entries.resolver(&service, object).subsets.insert(subset.clone(), filter);
            } else if !attributes.is_empty() {
                spec.at("serviceDiscovery.awsCloudMap.attributes")
                    .differs("no other node has different ones, so instances without them also get traffic");
            }
            let (service, protocol) = (service.clone(), Str::default());
            let mut node = Node {
                object,
                service,
                subset,
                protocol,
                port: None,
                outlier_detection: None,
                verifies_clients: false,
            };
            proxy_settings(cx, &spec);
            if let Some(field) = first_listener(&spec) {
                listener(cx, &mut node, &field);
            }
            all.insert(*i, node);
        }
        by_service.insert(service, members.iter().map(|(i, _)| *i).collect());
    }
    Nodes { directory, all: all.into_values().collect(), by_service }
}

/// Returns the services of unresolved virtual nodes: those that could not be evaluated from their CloudFormation template and may require
/// client certificates. Skips a node whose service is unknown.
pub(super) fn unresolved<'a>(cx: &Context<'a>) -> Vec<(Name, &'a Object)> {
    let service = |object: &'a Object| match discovery(cx, 0, object).0 {
        Discovery::Kubernetes(name) | Discovery::Host { name, .. } => Some((name, object)),
        Discovery::None(..) => None,
    };
    cx.objects(UNRESOLVED, "VirtualNode").iter().filter_map(service).collect()
}

/// Returns a service's protocol according to the entries converted so far.
pub(super) fn protocol(cx: &Context<'_>, service: &Name) -> Option<Str> {
    let Some(EntryBody::ServiceDefaults(defaults)) = cx.entries.get(EntryKind::ServiceDefaults, service)
    else {
        return None;
    };
    Some(defaults.protocol.clone()).filter(|protocol| !protocol.is_empty())
}

fn listener<'a>(cx: &mut Context<'a>, node: &mut Node<'a>, listener: &Field<'a>) {
    let defaults = cx.entries.defaults(&node.service, node.object);
    let protocol = listener.at("portMapping.protocol");
    share(&mut defaults.protocol, protocol.word(&PROTOCOLS).unwrap_or("tcp").into(), &protocol);
    (node.protocol, node.port) = (defaults.protocol.clone(), listener.at("portMapping.port").u32());
    health_check(listener);
    if let Some(tls) = listener.get("tls").present() {
        node.verifies_clients = tls.get("validation").exists()
            && tls
                .get("mode")
                .word(&["STRICT", "PERMISSIVE", "DISABLED"])
                .is_none_or(|mode| mode == "STRICT");
        if node.verifies_clients {
            tls.get("validation").differs("instead of the listed certificates, the nodes that have it as a backend are allowed, and no others");
        }
        tls.ignored(TLS_REPLACED);
    }
    let mut limits = PoolLimits::default();
    for protocol in PROTOCOLS {
        let (timeout, pool) =
            (listener.get("timeout").get(protocol), listener.get("connectionPool").get(protocol));
        if let Some(span) = duration(&timeout.get("perRequest")) {
            share(
                &mut defaults.local_request_timeout_ms,
                if span.0 == 0 { -1 } else { span.0 / 1_000_000 },
                &timeout.get("perRequest"),
            );
        }
        if let Some(idle) = timeout.get("idle").present() {
            idle.lost("service-defaults has no idle timeout; set local_idle_timeout_ms in the proxy's configuration");
        }
        let limit =
            |key| pool.get(key).parse("a number from 1", |text| text.parse::<u32>().ok().filter(|n| *n > 0));
        let connections = limit("maxConnections");
        share(
            &mut defaults.max_inbound_connections,
            connections.unwrap_or(0).into(),
            &pool.get("maxConnections"),
        );
        limits.max_concurrent_requests = limits.max_concurrent_requests.or(limit("maxRequests"));
        if let Some(pending) = limit("maxPendingRequests") {
            // Set `max_connections` too, because the proxy queues requests as pending only after it reaches the connection limit.
            (limits.max_pending_requests, limits.max_connections) = (Some(pending), connections);
        }
    }
    let outlier = listener.get("outlierDetection");
    node.outlier_detection = outlier.exists().then(|| OutlierDetection {
        max_failures: outlier.get("maxServerErrors").u32(),
        interval: duration(&outlier.get("interval")).unwrap_or_default(),
        base_ejection_time: duration(&outlier.get("baseEjectionDuration")).unwrap_or_default(),
        max_ejection_percent: outlier.get("maxEjectionPercent").u32(),
        ..Default::default()
    });
    let limits = (limits != PoolLimits::default()).then_some(PoolLimits { unlimited: true, ..limits });
    if limits.is_none() && node.outlier_detection.is_none() {
        return;
    }
    let resolver = cx.entries.resolver(&node.service, node.object);
    let slot =
        resolver.subsets.get_mut(&node.subset).map_or(&mut resolver.policy, |subset| &mut subset.policy);
    let policy: &mut DestinationPolicy = slot.get_or_insert_default();
    share(&mut policy.limits, limits, &listener.get("connectionPool"));
    share(&mut policy.outlier_detection, node.outlier_detection.clone(), &outlier);
}

/// The virtual services that a node names as backends, directly or through BackendGroups.
pub(super) fn backends(node: &Object, services: &Directory<'_>, groups: &Directory<'_>) -> BTreeSet<usize> {
    let (spec, mut found) = (node.spec(), BTreeSet::new());
    for backend in spec.get("backends").items().iter().map(|item| item.get("virtualService")) {
        if let Some(tls) = backend.at("clientPolicy.tls").present() {
            tls.ignored(TLS_REPLACED);
        }
        found.extend(services.find(&backend, "the call is not allowed"));
    }
    let missing =
        |reference: &Field<'_>| reference.lost("it is not in the input, so no call to it is allowed");
    for reference in spec.get("backendGroups").items() {
        if let Some(group) = groups.by_reference(&reference) {
            for member in groups.objects[group].spec().get("virtualservices").items() {
                services
                    .by_reference(&member)
                    .map_or_else(|| missing(&member), |service| _ = found.insert(service));
            }
        } else if reference.get("name").str() == Some("*") {
            let all = services.in_namespace(reference.get("namespace").str().unwrap_or(&node.namespace));
            found.extend(all.take_while(|_| node.work(1, LOOKUP_STEPS)));
        } else {
            missing(&reference);
        }
    }
    node.reserve(found.len(), 2 * size_of::<usize>());
    found
}
