//! The discovery chain compiler.

mod exported;
mod failover;
mod policy;
mod router;
mod validate;

pub use exported::ExportValidator;
pub use policy::{effective_locality, effective_policy};
pub use validate::{CHAIN_BYTES_MAX, Size, Validator};

use super::{
    CONNECT_TIMEOUT_NS, Chain, CompiledSplit, Node, Request, Resolver, Target, hash::customization_hash,
};
use crate::{
    names::server_name,
    view::{View, is_http},
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{Failover, HeaderModifiers, Hundredths, LoadBalancer, ServiceResolver, Split},
    format::Rules,
    names::fold,
};

/// Maximum splitter nesting depth, and maximum consecutive redirects. Far above practical use, it bounds the cost of compilation.
const STEPS_MAX: usize = 64;
/// Maximum number of splits in a flattened splitter. It follows from the smallest possible weight, 0.01%.
pub const SHARES_MAX: usize = 10_000;

/// Why entries do not form a usable chain. The message is returned to clients.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidChain(String);

impl From<InvalidChain> for String {
    fn from(error: InvalidChain) -> Self {
        error.0
    }
}

/// Compiles the chain of a service.
///
/// # Errors
/// The entries are inconsistent.
pub fn compile(view: &View<'_>, request: &Request<'_>) -> Result<Chain, InvalidChain> {
    Compiler::new(view, request).compile().map_err(InvalidChain)
}

/// Looks up every entry that [`compile`] depends on, so that `view` can record the dependencies. Nested splitters are not expanded.
pub fn trace(view: &View<'_>, service: &str) {
    let request = Request { service, datacenter: "", trust_domain: "", overrides: &Default::default() };
    // Errors can be ignored here: `compile` fails on an invalid chain too, after the same lookups.
    let mut compiler = Compiler::new(view, &request);
    let _ = compiler.start();
    let _ = compiler.start_plain();
}

/// The protocol of a service's chain.
pub fn protocol(view: &View<'_>, service: &str) -> Str {
    let (owner, source) = match view.router(service) {
        Some(_) => (view.tenancy().clone(), service),
        None => protocol_source(view, view.tenancy(), service),
    };
    Str::new(view.of(&owner).protocol(source))
}

/// Returns the service that determines the protocol of `service`. With a splitter, this is the first split's target, and all other targets
/// must use the same protocol.
fn protocol_source<'s>(view: &View<'s>, owner: &Tenancy, service: &'s str) -> (Tenancy, &'s str) {
    let mut source = (owner.clone(), service);
    if view.rules() == Rules::Original {
        return source;
    }
    for _ in 0..STEPS_MAX {
        let Some(split) = view.of(&source.0).splitter(source.1).and_then(|s| s.splits.first()) else { break };
        let nests;
        (source, nests) = destination(view, &source.0, source.1, split);
        if !nests {
            break;
        }
    }
    source
}

/// Returns the destination of one of `service`'s splits, and whether the destination's own splitter applies.
fn destination<'s>(
    view: &View<'_>,
    owner: &Tenancy,
    service: &'s str,
    split: &'s Split,
) -> ((Tenancy, &'s str), bool) {
    let to = if split.service.is_empty() { service } else { split.service.as_str() };
    let its = view.owner(owner, &split.namespace, &split.partition);
    let nests = split.service_subset.is_empty() && (its != *owner || fold(to) != fold(service));
    ((its, to), nests)
}

/// The state of a chain being compiled.
struct Compiler<'v, 'a> {
    view: &'v View<'a>,
    request: &'v Request<'v>,
    /// Protocol of the service without overrides.
    base_protocol: Str,
    /// Whether an override in the compile request changed the chain.
    changed: bool,
    nodes: BTreeMap<Str, Node>,
    targets: BTreeMap<Str, Target>,
}

/// An unresolved reference to a target.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TargetRef {
    owner: Tenancy,
    service: Str,
    subset: Str,
    datacenter: Str,
    peer: Str,
}

/// A target reference after redirects, with its resolver.
type Found<'a> = (TargetRef, Option<&'a ServiceResolver>);

impl TargetRef {
    fn failover<'r>(&self, resolver: Option<&'r ServiceResolver>) -> Option<&'r Failover> {
        resolver.and_then(|r| r.failover.get(&self.subset).or_else(|| r.failover.get("*")))
    }

    /// Returns a copy of this target reference with the given fields replaced. Empty arguments keep the current values, but the subset is
    /// cleared if the service or tenancy changes.
    fn to(&self, owner: Tenancy, service: &str, subset: &Str, datacenter: &Str, peer: &Str) -> Self {
        let mut out = self.clone();
        if !service.is_empty() && fold(service) != fold(&self.service) {
            out.service = Str::new(service);
            out.subset = Str::default();
        }
        if owner != self.owner {
            out.owner = owner;
            out.subset = Str::default();
        }
        if !subset.is_empty() {
            out.subset = subset.clone();
        }
        if !datacenter.is_empty() {
            out.datacenter = datacenter.clone();
        }
        if !peer.is_empty() {
            out.peer = peer.clone();
            out.datacenter = Str::default();
            // Clear the subset of a peer target, because peers do not export subsets.
            out.subset = Str::default();
        }
        out
    }
}

impl<'v, 'a> Compiler<'v, 'a> {
    fn new(view: &'v View<'a>, request: &'v Request<'v>) -> Self {
        let base_protocol = protocol(view, request.service);
        Self {
            view,
            request,
            base_protocol,
            changed: false,
            nodes: BTreeMap::new(),
            targets: BTreeMap::new(),
        }
    }

    /// Compiles all nodes of the discovery chain, and returns the key of the start node.
    fn start(&mut self) -> Result<Str, String> {
        match self.view.router(self.request.service) {
            Some(router) => self.route(router),
            None => self.split_or_resolve(self.view.tenancy(), self.request.service, &mut Vec::new()),
        }
    }

    fn compile(mut self) -> Result<Chain, String> {
        let (view, request) = (self.view, self.request);
        let wanted = &request.overrides.protocol;
        let protocol = if wanted.is_empty() { &self.base_protocol } else { wanted }.clone();
        self.changed = protocol != self.base_protocol;
        // A caller that overrides HTTP with a non-HTTP protocol skips the router and splitter.
        let plain = !is_http(&protocol) && is_http(&self.base_protocol);
        let start = if plain { self.start_plain()? } else { self.start()? };
        self.flatten()?;
        self.prune_unreachable(&start);
        let defaults = view.defaults(request.service).map(|d| &d.envoy_extensions);
        let of_all = view.proxy_defaults().map(|d| &d.envoy_extensions);
        Ok(Chain {
            service: Str::new(request.service),
            tenancy: view.tenancy().clone(),
            datacenter: Str::new(request.datacenter),
            customized: if self.changed { customization_hash(request.overrides) } else { Str::default() },
            default: self.is_default(&start),
            protocol,
            meta: view.defaults_entry(request.service).map(|d| d.meta.clone()).unwrap_or_default(),
            extensions: of_all.into_iter().chain(defaults).flatten().cloned().collect(),
            route_defaults: view.proxy_defaults().and_then(|d| d.route_defaults.clone()),
            start,
            nodes: self.nodes,
            targets: self.targets,
        })
    }

    fn is_default(&self, start: &Str) -> bool {
        let Some(Node::Resolver(resolver)) = self.nodes.get(start) else { return false };
        let Some(target) = self.targets.get(&resolver.target) else { return false };
        resolver.default
            && target.peer.is_empty()
            && target.datacenter == self.request.datacenter
            && target.tenancy == *self.view.tenancy()
            && fold(&target.service) == fold(self.request.service)
    }

    /// Returns the chain's start node when the upstream overrides the protocol with `tcp`, which skips the router and the splitter.
    fn start_plain(&mut self) -> Result<Str, String> {
        self.base_protocol = Str::new(self.view.protocol(self.request.service));
        self.resolve(self.target_ref(self.view.tenancy(), self.request.service, ""))
    }

    fn prune_unreachable(&mut self, start: &Str) {
        let mut todo = vec![start.clone()];
        let (mut nodes, mut targets) = (BTreeMap::new(), BTreeMap::new());
        while let Some(key) = todo.pop() {
            let Some(node) = self.nodes.remove(&key) else { continue };
            match &node {
                Node::Router(routes) => {
                    todo.extend(routes.iter().flat_map(|r| r.mirrors.iter().chain([&r.next])).cloned());
                }
                Node::Splitter { splits, .. } => todo.extend(splits.iter().map(|s| s.next.clone())),
                Node::Resolver(resolver) => {
                    let ids = [&resolver.target].into_iter().chain(&resolver.failover);
                    let found = ids.filter_map(|id| Some((id.clone(), self.targets.get(id)?.clone())));
                    targets.extend(found);
                }
            }
            nodes.insert(key, node);
        }
        (self.nodes, self.targets) = (nodes, targets);
    }

    fn target_ref(&self, owner: &Tenancy, service: &str, subset: &str) -> TargetRef {
        TargetRef {
            owner: owner.clone(),
            service: Str::new(service),
            subset: Str::new(subset),
            datacenter: Str::new(self.request.datacenter),
            peer: Str::default(),
        }
    }

    /// Key of a router or splitter.
    fn key(kind: &str, owner: &Tenancy, service: &str) -> Str {
        Str::from(format!("{kind}:{service}.{}.{}", owner.namespace(), owner.partition()))
    }

    /// Checks that the protocol supports routing and splitting.
    fn require_http(&self) -> Result<(), String> {
        if is_http(&self.base_protocol) {
            return Ok(());
        }
        Err(format!(
            "discovery chain {:?} uses a protocol {:?} that does not permit advanced routing or splitting behavior",
            self.request.service, self.base_protocol
        ))
    }

    /// Checks that a service uses the chain's protocol.
    fn join(&self, owner: &Tenancy, service: &str) -> Result<(), String> {
        let view = self.view.of(owner);
        let protocol = view.protocol(service);
        if protocol == self.base_protocol {
            return Ok(());
        }
        Err(format!(
            "discovery chain {:?} uses inconsistent protocols; service {service:?} has {protocol:?} which is not {:?}",
            self.request.service, self.base_protocol
        ))
    }

    /// Checks that a service's splitter is compatible with this chain.
    fn join_splitter(&self, owner: &Tenancy, service: &str) -> Result<(), String> {
        let (owner, source) = protocol_source(self.view, owner, service);
        self.join(&owner, source)?;
        self.require_http()
    }

    /// Returns the destination of a split, and whether the destination's own splitter applies.
    fn share(&self, owner: &Tenancy, service: &str, split: &Split) -> (TargetRef, bool) {
        let ((its, to), nests) = destination(self.view, owner, service, split);
        (self.target_ref(&its, to, &split.service_subset), nests)
    }

    fn split_or_resolve(
        &mut self,
        owner: &Tenancy,
        service: &str,
        splitting: &mut Vec<(Tenancy, Str)>,
    ) -> Result<Str, String> {
        let Some(splitter) = self.view.of(owner).splitter(service) else {
            return self.resolve(self.target_ref(owner, service, ""));
        };
        let own = (owner.clone(), fold(service));
        if splitting.contains(&own) {
            splitting.push(own);
            let names: Vec<&str> = splitting.iter().map(|(_, name)| name.as_str()).collect();
            return Err(format!("detected circular reference: [{}]", names.join(" -> ")));
        }
        if splitting.len() >= STEPS_MAX {
            return Err(format!(
                "discovery chain {:?} has more than {STEPS_MAX} nested splitters",
                self.request.service
            ));
        }
        let key = Self::key("splitter", owner, service);
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }
        self.join_splitter(owner, service)?;
        splitting.push(own);
        let mut splits = Vec::with_capacity(splitter.splits.len());
        for split in &splitter.splits {
            let next = match self.share(owner, service, split) {
                (to, true) => self.split_or_resolve(&to.owner, &to.service, splitting)?,
                (to, false) => self.resolve(to)?,
            };
            splits.push(CompiledSplit { split: split.clone(), weight: split.weight, next });
        }
        splitting.pop();
        self.nodes.insert(key.clone(), Node::Splitter { splits, load_balancer: None });
        Ok(key)
    }

    fn flatten(&mut self) -> Result<(), String> {
        let mut flat = BTreeMap::new();
        let splitters = self.nodes.iter().filter(|(_, node)| matches!(node, Node::Splitter { .. }));
        let keys: Vec<Str> = splitters.map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.parts(key, &mut flat)?;
        }
        let mut flattened = Vec::new();
        for (key, parts) in flat {
            let balancer = |next: &Str| match self.nodes.get(next) {
                Some(Node::Resolver(resolver)) => resolver.load_balancer.as_ref(),
                _ => None,
            };
            let with_policies =
                parts.iter().filter_map(|part| balancer(&part.next)).find(|b| !b.hash_policies.is_empty());
            let Some(Node::Splitter { splits: direct, .. }) = self.nodes.get(&key) else { continue };
            let mut direct = direct.iter().filter_map(|split| balancer(&split.next));
            let hashes = |b: &&LoadBalancer| matches!(b.policy.as_str(), "maglev" | "ring_hash");
            let load_balancer = with_policies.or_else(|| direct.find(hashes)).cloned();
            flattened.push((key, parts, load_balancer));
        }
        for (key, parts, load_balancer) in flattened {
            let splits = parts.into_iter().map(Part::into_share).collect();
            self.nodes.insert(key, Node::Splitter { splits, load_balancer });
        }
        Ok(())
    }

    /// Computes a splitter's flattened splits. Equivalent paths to the same target are merged, so deep nesting stays small.
    fn parts(&self, key: &Str, flat: &mut BTreeMap<Str, Vec<Part>>) -> Result<(), String> {
        if flat.contains_key(key) {
            return Ok(());
        }
        let Some(Node::Splitter { splits, .. }) = self.nodes.get(key) else { return Ok(()) };
        let mut out = Vec::<Part>::new();
        let mut positions = BTreeMap::new();
        for split in splits {
            self.parts(&split.next, flat)?;
            let whole = Part {
                split: split.split.clone(),
                fraction: fraction(split.weight),
                next: split.next.clone(),
            };
            let inner = match flat.get(&split.next) {
                Some(inner) => inner.iter().map(|inner| whole.with(inner)).collect(),
                None => vec![whole],
            };
            for part in inner {
                let at = *positions.entry(part.key()).or_insert(out.len());
                match out.get_mut(at) {
                    Some(known) => known.fraction += part.fraction,
                    None => out.push(part),
                }
            }
            if out.len() > SHARES_MAX {
                return Err(format!(
                    "discovery chain {:?} splits its traffic into more than {SHARES_MAX} shares",
                    self.request.service
                ));
            }
        }
        flat.insert(key.clone(), out);
        Ok(())
    }

    /// Adds the resolver node for a target and its failover targets, and returns its key.
    fn resolve(&mut self, target_ref: TargetRef) -> Result<Str, String> {
        let ((target_ref, resolver), members) = self.locate(target_ref)?;
        let (target, connect_timeout_ns) = self.target(&target_ref, resolver);
        let key = Str::from(format!("resolver:{target}"));
        if self.nodes.contains_key(&key) {
            return Ok(key);
        }
        let failover = target_ref.failover(resolver).filter(|_| members.is_none());
        let fallbacks = match members {
            Some(members) => members,
            None => self.fallbacks(&target_ref, failover)?,
        };
        let (mut others, mut seen) = (Vec::new(), BTreeSet::new());
        for (other, resolver) in fallbacks {
            let (id, _) = self.target(&other, resolver);
            if id != target && seen.insert(id.clone()) {
                others.push(id);
            }
        }
        let resolver = self.settings(&target_ref, resolver);
        let policy = self.targets.get(&target).map(|target| &target.policy);
        let balancer =
            policy.and_then(|p| p.load_balancer.as_ref()).or_else(|| resolver?.load_balancer.as_ref());
        let view = self.view.of(&target_ref.owner);
        let order = failover
            .and_then(|f| f.policy.as_ref())
            .or_else(|| view.proxy_defaults()?.failover_policy.as_ref());
        let node = Resolver {
            default: resolver.is_none_or(|r| *r == ServiceResolver::default()),
            connect_timeout_ns,
            request_timeout_ns: resolver.map_or(0, |r| r.request_timeout.0),
            target,
            failover_policy: order.filter(|_| !others.is_empty()).cloned(),
            failover: others,
            load_balancer: balancer.cloned(),
        };
        self.nodes.insert(key.clone(), Node::Resolver(node));
        Ok(key)
    }

    /// Follows redirects and default subsets. Stops at a redirect to a sameness group.
    fn find(&self, mut target_ref: TargetRef) -> Result<Found<'a>, String> {
        let mut seen = Vec::<TargetRef>::new();
        loop {
            if !target_ref.peer.is_empty() {
                // Only the peer knows the service's protocol and resolver.
                return Ok((target_ref, None));
            }
            if seen.contains(&target_ref) {
                let circle: Vec<&str> =
                    seen.iter().chain([&target_ref]).map(|p| p.service.as_str()).collect();
                return Err(format!("detected circular resolver redirect: [{}]", circle.join(" -> ")));
            }
            if seen.len() >= STEPS_MAX {
                return Err(format!(
                    "discovery chain {:?} has more than {STEPS_MAX} redirects in a row",
                    self.request.service
                ));
            }
            self.join(&target_ref.owner, &target_ref.service)?;
            let view = self.view.of(&target_ref.owner);
            let resolver = view.resolver(&target_ref.service);
            if let Some(resolver) = resolver {
                if view.rules() == Rules::Original {
                    check_external_sni(&view, &target_ref.service, resolver)?;
                }
                if let Some(r) = resolver.redirect.as_ref().filter(|r| r.sameness_group.is_empty()) {
                    let owner = self.view.owner(&target_ref.owner, &r.namespace, &r.partition);
                    let to = target_ref.to(owner, &r.service, &r.service_subset, &r.datacenter, &r.peer);
                    if to != target_ref {
                        seen.push(target_ref);
                        target_ref = to;
                        continue;
                    }
                }
                check_external_sni(&view, &target_ref.service, resolver)?;
                if target_ref.subset.is_empty() {
                    target_ref.subset = resolver.default_subset.clone();
                }
            }
            let known = resolver.is_some_and(|r| r.subsets.contains_key(&target_ref.subset));
            if !target_ref.subset.is_empty() && !known {
                return Err(format!(
                    "service {:?} does not have a subset named {:?}",
                    target_ref.service.as_str(),
                    target_ref.subset.as_str()
                ));
            }
            return Ok((target_ref, resolver));
        }
    }

    /// Returns the resolver whose timeouts and load balancer apply. A peer's service uses the local resolver with the same name.
    fn settings(
        &self,
        target_ref: &TargetRef,
        resolver: Option<&'a ServiceResolver>,
    ) -> Option<&'a ServiceResolver> {
        if target_ref.peer.is_empty() {
            resolver
        } else {
            self.view.of(&target_ref.owner).resolver(&target_ref.service)
        }
    }

    /// Adds a target to the chain, and returns its ID and connect timeout.
    fn target(&mut self, target_ref: &TargetRef, resolver: Option<&'a ServiceResolver>) -> (Str, i64) {
        let resolver = self.settings(target_ref, resolver);
        let (view, overrides) = (self.view.of(&target_ref.owner), self.request.overrides);
        let policy = effective_policy(view.proxy_defaults(), resolver, &target_ref.subset);
        let timeouts = [policy.connect_timeout.0, resolver.map_or(0, |r| r.connect_timeout.0)];
        let mut connect_timeout_ns = timeouts.into_iter().find(|ns| *ns > 0).unwrap_or(CONNECT_TIMEOUT_NS);
        if overrides.connect_timeout_ns > 0 && overrides.connect_timeout_ns != connect_timeout_ns {
            connect_timeout_ns = overrides.connect_timeout_ns;
            self.changed = true;
        }
        let TargetRef { owner: tenancy, service, subset, datacenter, peer } = target_ref;
        let dot = if subset.is_empty() { "" } else { "." };
        let owner = format!("{}.{}", tenancy.namespace(), tenancy.partition());
        let id = Str::from(match peer.as_str() {
            "" => format!("{subset}{dot}{service}.{owner}.{datacenter}"),
            peer => format!("{subset}{dot}{service}.{owner}.external.{peer}"),
        });
        if self.targets.contains_key(&id) {
            return (id, connect_timeout_ns);
        }
        let name = match peer.as_str() {
            "" => server_name(subset, service, tenancy, datacenter, self.request.trust_domain),
            _ => Str::default(),
        };
        let defaults = view.defaults(service);
        let external_sni = defaults.map(|d| &d.external_sni).filter(|sni| !sni.is_empty());
        let mut mesh_gateway = Str::default();
        if external_sni.is_none() {
            mesh_gateway = view.gateway_mode(service);
            let wanted = &overrides.mesh_gateway;
            if !wanted.is_empty() && *wanted != mesh_gateway {
                mesh_gateway = wanted.clone();
                self.changed = true;
            }
        }
        let of_all = view.proxy_defaults().map(|d| &d.transparent_proxy);
        let transparent = defaults.map(|d| &d.transparent_proxy).into_iter().chain(of_all);
        let target = Target {
            id: id.clone(),
            service: service.clone(),
            subset: subset.clone(),
            tenancy: tenancy.clone(),
            datacenter: datacenter.clone(),
            peer: peer.clone(),
            mesh_gateway,
            instances: resolver.and_then(|r| r.subsets.get(subset)).cloned().unwrap_or_default(),
            dialed_directly: external_sni.is_none() && transparent.into_iter().any(|t| t.dialed_directly),
            connect_timeout_ns,
            policy,
            locality: effective_locality(view.proxy_defaults(), resolver),
            external: external_sni.is_some(),
            // A peer target is not open to other partitions, because a peering belongs to one partition.
            exported_to: if peer.is_empty() { view.exported_to(service) } else { Vec::new() },
            sni: external_sni.cloned().unwrap_or_else(|| name.clone()),
            name,
        };
        self.targets.insert(id.clone(), target);
        (id, connect_timeout_ns)
    }
}

/// Rejects redirects, subsets and failover for a service with an external SNI.
fn check_external_sni(view: &View<'_>, service: &str, resolver: &ServiceResolver) -> Result<(), String> {
    let outside = view.defaults(service).is_some_and(|d| !d.external_sni.is_empty());
    let what = if resolver.redirect.is_some() {
        "redirects"
    } else if !resolver.subsets.is_empty() {
        "subsets"
    } else if !resolver.failover.is_empty() {
        "failover"
    } else {
        return Ok(());
    };
    if outside {
        return Err(format!(
            "service {service:?} has an external SNI set; cannot define {what} for external services"
        ));
    }
    Ok(())
}

/// A split during flattening.
#[derive(Clone)]
struct Part {
    split: Split,
    /// The fraction of all traffic, from 0 to 1.
    fraction: f64,
    next: Str,
}

#[allow(clippy::cast_precision_loss, reason = "it is at most a hundred percent")]
fn fraction(weight: Hundredths) -> f64 {
    weight.0 as f64 / 10_000.0
}

impl Part {
    /// Combines this split with a split of the nested splitter that it targets.
    fn with(&self, inner: &Self) -> Self {
        let (mut split, before) = (inner.split.clone(), &self.split);
        // The outer split's header modifiers apply first to requests and last to responses. The modifier applied last wins.
        split.request_headers =
            compose_headers(before.request_headers.as_ref(), inner.split.request_headers.as_ref());
        split.response_headers =
            compose_headers(inner.split.response_headers.as_ref(), before.response_headers.as_ref());
        Self { split, fraction: self.fraction * inner.fraction, next: inner.next.clone() }
    }

    /// Returns a key that is equal for splits that can be merged.
    fn key(&self) -> impl Ord + use<> {
        let headers = [&self.split.request_headers, &self.split.response_headers];
        (self.next.clone(), headers.map(|h| h.clone().map(|h| (h.add, h.set, h.remove))))
    }

    fn into_share(self) -> CompiledSplit {
        #[allow(clippy::cast_possible_truncation, reason = "it is at most a hundred percent")]
        let weight = Hundredths((self.fraction * 10_000.0).round() as i64);
        CompiledSplit { split: self.split, weight, next: self.next }
    }
}

/// Composes two sets of header modifiers, applied in order.
fn compose_headers(
    first: Option<&HeaderModifiers>,
    last: Option<&HeaderModifiers>,
) -> Option<HeaderModifiers> {
    let (Some(first), Some(last)) = (first, last) else { return first.or(last).cloned() };
    let mut out = first.clone();
    out.add.extend(last.add.iter().map(|(k, v)| (k.clone(), v.clone())));
    out.set.extend(last.set.iter().map(|(k, v)| (k.clone(), v.clone())));
    let removed: BTreeSet<&Str> = first.remove.iter().collect();
    out.remove.extend(last.remove.iter().filter(|name| !removed.contains(name)).cloned());
    Some(out)
}
