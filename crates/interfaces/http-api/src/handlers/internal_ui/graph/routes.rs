//! Resolves the final destinations of calls to a service through its router, splitter and resolver.

use serde_json::{Value as Json, json};
use service_config::{
    View,
    api_gateway::Externals,
    chain::{Chain, Node, Request, Routed, compile},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, Decimal, EntryKind, Fault, HttpRule, Mirror, ServiceRef},
    names::fold,
};

/// The location of a service. A field is empty if it has the same value as the namespace being graphed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceLocation {
    namespace: Str,
    partition: Str,
    datacenter: Str,
    peer: Str,
    /// Whether the service is a gateway backend outside the mesh.
    is_external: bool,
}

impl ServiceLocation {
    pub(super) fn new(graph: (&Tenancy, &str), owner: &Tenancy, datacenter: &str, peer: &str) -> Self {
        let other =
            |name: &str, own: &str| if name.eq_ignore_ascii_case(own) { Str::default() } else { fold(name) };
        Self {
            namespace: other(owner.namespace(), graph.0.namespace()),
            partition: other(owner.partition(), graph.0.partition()),
            datacenter: other(datacenter, graph.1),
            peer: Str::new(peer),
            is_external: false,
        }
    }

    fn external() -> Self {
        Self { is_external: true, ..Self::default() }
    }

    pub(crate) fn is_local(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the intentions of the graphed namespace apply to a service at this location. The datacenter does not matter, because
    /// intentions are replicated.
    pub(crate) fn shares_intentions(&self) -> bool {
        Self { datacenter: Str::default(), ..self.clone() }.is_local()
    }

    /// Encodes the location as JSON for the UI, or as `null` if the service is local.
    pub(crate) fn describe(&self) -> Json {
        if self.is_external {
            return json!({ "external": "true" });
        }
        let fields = [
            ("namespace", &self.namespace),
            ("partition", &self.partition),
            ("dc", &self.datacenter),
            ("peer", &self.peer),
        ];
        let set = fields.into_iter().filter(|(_, name)| !name.is_empty());
        if self.is_local() { Json::Null } else { set.map(|(key, name)| (key, name.as_str())).collect() }
    }
}

/// The service and subset that a call finally reaches after routing.
#[derive(Clone, Default)]
pub(crate) struct Leaf {
    pub(crate) service: Str,
    pub(crate) subset: Str,
    pub(crate) location: ServiceLocation,
    /// The percentage of split traffic that this destination receives.
    pub(crate) weight: Option<f64>,
    /// The percentage of requests mirrored to this destination.
    pub(crate) mirror: Option<f64>,
    pub(crate) fault: Option<String>,
}

impl Leaf {
    pub(super) fn plain(service: &str, location: ServiceLocation) -> Self {
        Self { service: Str::new(service), location, ..Self::default() }
    }
}

pub(super) struct Routes<'a> {
    view: &'a View<'a>,
    datacenter: &'a str,
    /// The final destinations of each service that has a router, splitter or resolver, by case-folded name.
    routed: BTreeMap<Str, Vec<Leaf>>,
    /// Like `routed`, but ignoring service routers, because a gateway's route replaces them.
    unrouted: BTreeMap<Str, Vec<Leaf>>,
    /// Annotations for faults, splits and mirrors, by case-folded service name and kind.
    marks: BTreeMap<Str, BTreeMap<&'static str, BTreeSet<String>>>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(view: &'a View<'a>, datacenter: &'a str, entries: &[Arc<ConfigEntry>]) -> Self {
        let mut out = Self {
            view,
            datacenter,
            routed: BTreeMap::new(),
            unrouted: BTreeMap::new(),
            marks: BTreeMap::new(),
        };
        let kinds = [EntryKind::ServiceRouter, EntryKind::ServiceSplitter, EntryKind::ServiceResolver];
        let own = || entries.iter().filter(|entry| entry.tenancy == *view.tenancy());
        let names = own().filter(|entry| kinds.contains(&entry.kind())).map(|entry| fold(&entry.name));
        for service in names.collect::<BTreeSet<_>>() {
            let request =
                Request { service: &service, datacenter, trust_domain: "", overrides: &Default::default() };
            // Show the service without routing if its discovery chain does not compile. It may need entries that are hidden by ACLs.
            let Ok(chain) = compile(view, &request) else { continue };
            let mut leaves = Vec::new();
            out.walk(&chain, &chain.start, &Leaf::default(), &mut leaves);
            out.mark(&leaves);
            out.routed.insert(service.clone(), leaves);

            let catch_all = if let Some(Node::Router(routes)) = chain.nodes.get(&chain.start) {
                routes.last()
            } else {
                None
            };
            let mut leaves = Vec::new();
            out.walk(
                &chain,
                catch_all.map_or(&chain.start, |route| &route.next),
                &Leaf::default(),
                &mut leaves,
            );
            out.unrouted.insert(service, leaves);
        }
        for entry in own().filter(|entry| entry.kind() == EntryKind::ServiceDefaults) {
            let mut extensions = view.defaults(&entry.name).into_iter().flat_map(|d| &d.envoy_extensions);
            if extensions.any(|extension| extension.name == "praetor/fault") {
                let fault = Some("praetor/fault extension".to_owned());
                out.mark(&[Leaf { fault, ..Leaf::plain(&entry.name, ServiceLocation::default()) }]);
            }
        }
        out
    }

    /// Collects the final destinations of the routes that proxies get.
    fn walk_routes(&self, chain: &Chain, routes: &[Routed], out: &mut Vec<Leaf>) {
        for routed in routes.iter().filter(|routed| mesh::predict::route(&routed.route).is_some()) {
            let policy = routed.route.destination.as_ref().map(|to| &to.policy);
            let fault = policy.and_then(|p| p.fault.as_ref()).map(describe);
            self.walk(chain, &routed.next, &Leaf { fault, ..Leaf::default() }, out);
            for (key, mirror) in routed.mirrors.iter().zip(policy.iter().flat_map(|p| &p.mirrors)) {
                self.walk(
                    chain,
                    key,
                    &Leaf { mirror: Some(percent(mirror.percent)), ..Leaf::default() },
                    out,
                );
            }
        }
    }

    /// Collects the final destinations below chain node `key`.
    fn walk(&self, chain: &Chain, key: &str, so_far: &Leaf, out: &mut Vec<Leaf>) {
        if let Some(Node::Router(routes)) = chain.nodes.get(key) {
            return self.walk_routes(chain, routes, out);
        }
        for (split, resolver) in chain.branches(key) {
            let weight = split.map_or(10_000, |split| split.weight.0);
            out.extend(chain.targets.get(&resolver.target).filter(|_| weight > 0).map(|to| Leaf {
                service: to.service.clone(),
                subset: to.subset.clone(),
                location: self.location(&to.tenancy, &to.datacenter, &to.peer),
                weight: share(weight, 10_000),
                ..so_far.clone()
            }));
        }
    }

    fn location(&self, owner: &Tenancy, datacenter: &str, peer: &str) -> ServiceLocation {
        ServiceLocation::new((self.view.tenancy(), self.datacenter), owner, datacenter, peer)
    }

    fn mark(&mut self, leaves: &[Leaf]) {
        for leaf in leaves.iter().filter(|leaf| leaf.location.is_local()) {
            let name = if leaf.subset.is_empty() { &leaf.service } else { &leaf.subset };
            let split = leaf.weight.map(|weight| format!("{weight} % to {name}"));
            let mirror = leaf.mirror.map(|percent| format!("{percent} % mirrored to {name}"));
            for (kind, text) in [("fault", leaf.fault.clone()), ("split", split), ("mirror", mirror)] {
                if let Some(text) = text {
                    self.marks.entry(fold(&leaf.service)).or_default().entry(kind).or_default().insert(text);
                }
            }
        }
    }

    /// Descriptions of faults, splits and mirrors, by the folded name of the service that receives the requests.
    pub(super) fn marks(&self) -> Json {
        self.marks.iter().map(|(service, marks)| (service.as_str(), json!(marks))).collect()
    }

    /// Returns the final destinations, after routing, of calls to `service` in this namespace.
    pub(super) fn leaves(&self, service: &str) -> Vec<Leaf> {
        self.routed
            .get(&fold(service))
            .cloned()
            .unwrap_or_else(|| vec![Leaf::plain(service, ServiceLocation::default())])
    }

    /// Returns the final destinations of calls to a gateway route's backend. A backend outside the mesh is its own destination.
    pub(super) fn of_backend(
        &self,
        service: &ServiceRef,
        owner: &Tenancy,
        externals: &Externals<'_>,
    ) -> Vec<Leaf> {
        if externals.get(service).is_some() {
            return vec![Leaf::plain(&service.name, ServiceLocation::external())];
        }
        let location = self.location(&service.owner(owner), "", "");
        let known = self
            .unrouted
            .get(&fold(&service.name))
            .filter(|leaves| location.is_local() && !leaves.is_empty());
        known.cloned().unwrap_or_else(|| vec![Leaf::plain(&service.name, location)])
    }

    pub(super) fn of_rule(
        &mut self,
        rule: &HttpRule,
        owner: &Tenancy,
        externals: &Externals<'_>,
    ) -> Vec<Leaf> {
        let total = rule.services.iter().fold(0, |sum: i64, s| sum.saturating_add(s.weight.max(1)));
        let fault = rule.filters.policy.fault.as_ref().map(describe);
        let mut out = Vec::new();
        for service in &rule.services {
            let weight = share(service.weight.max(1), total);
            out.extend(self.of_backend(&service.name, owner, externals).into_iter().map(|leaf| Leaf {
                weight: leaf.weight.or(weight),
                fault: fault.clone().or(leaf.fault),
                ..leaf
            }));
        }
        for Mirror { service, service_subset, namespace, partition, percent: part, .. } in
            &rule.filters.policy.mirrors
        {
            let to = ServiceRef {
                name: service.clone(),
                namespace: namespace.clone(),
                partition: partition.clone(),
            };
            let location = match externals.get(&to) {
                Some(_) => ServiceLocation::external(),
                None => self.location(&to.owner(owner), "", ""),
            };
            let (subset, mirror) = (service_subset.clone(), Some(percent(*part)));
            out.push(Leaf { subset, mirror, ..Leaf::plain(service, location) });
        }
        self.mark(&out);
        out
    }
}

/// Returns `part` as a percentage of `total` with two decimals, or `None` for 100%.
fn share(part: i64, total: i64) -> Option<f64> {
    (part < total).then(|| (part as f64 * 10_000.0 / total as f64).round() / 100.0)
}

fn percent(given: Option<Decimal>) -> f64 {
    given.unwrap_or(Decimal::HUNDRED).as_f64()
}

fn describe(fault: &Fault) -> String {
    let delay = fault
        .delay
        .as_ref()
        .map(|d| format!("{} % delayed by {} s", percent(d.percent), d.fixed.0 as f64 / 1e9));
    let abort = fault.abort.as_ref().map(|a| {
        let status = if a.grpc_status.is_empty() { a.status.to_string() } else { a.grpc_status.to_string() };
        format!("{} % aborted with {status}", percent(a.percent))
    });
    delay.into_iter().chain(abort).collect::<Vec<_>>().join(", ")
}
