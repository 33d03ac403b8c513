//! The state of one delta xDS stream: the proxy's subscriptions, its resource versions, and what to send next.
//!
//! A response contains only changes, and each type has at most one unacknowledged response. Envoy warms a new cluster until its endpoints
//! arrive (even if the cluster is removed meanwhile), and a listener until its routes arrive. Endpoints and routes are therefore resent
//! after their cluster or listener, even if unchanged.
//!
//! After a NACK, the proxy keeps its previous resource. If that resource has different access rules, the proxy gets a stricter fallback:
//! see `nack_fallback`.
//!
//! Envoy serves one more request on each connection of a replaced listener, which fails if the cluster of its authorizer is gone. Such a
//! cluster is therefore not removed while the stream lasts.
//!
//! A peer's roots are untrusted input, and invalid roots make a proxy reject every listener that uses them. Peer roots are therefore sent
//! in a response of their own, and replaced after a NACK.

use crate::{
    clusters::FAILOVER_PREFIX,
    extensions::LOCAL_AUTHORIZER,
    kind::Kind,
    nack_fallback,
    peers::SECRET_PREFIX,
    resources::{Resource, Resources, guard_of},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
};
use types::Str;

/// A delta discovery request from a proxy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Request {
    /// Resource names to subscribe to.
    pub subscribe: Vec<Str>,
    /// Resource names to unsubscribe from.
    pub unsubscribe: Vec<Str>,
    /// The resource versions that the proxy has from an earlier stream.
    pub has: BTreeMap<Str, Str>,
    /// The nonce of the response being acknowledged or rejected; empty if none.
    pub nonce: Str,
    /// The error message of a NACK.
    pub refused: Option<Str>,
}

/// The classification of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestOutcome {
    /// A subscription change.
    Subscribed,
    /// The proxy accepted a response.
    Acked,
    /// The proxy rejected a response and keeps its previous resources.
    Refused(Str),
    /// A reply whose nonce is stale.
    Stale,
}

/// A delta response to send to the proxy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The resource type.
    pub kind: Kind,
    /// Resources that are new or changed.
    pub changed: Vec<(Str, Arc<Resource>)>,
    /// The names of removed resources.
    pub removed: Vec<Str>,
    /// The nonce that the proxy echoes in its ACK or NACK.
    pub nonce: Str,
}

#[derive(Clone, Default, Debug)]
struct HeldResource {
    version: Str,
    /// The full resource, kept only if it has access rules and was sent on this stream.
    full: Option<Arc<Resource>>,
}

/// An unacknowledged response.
struct Sent {
    response: Response,
    /// The session's `generation` (its count of configuration changes) when the response was built.
    at: u64,
}

/// The xDS state of one resource type.
///
/// `names` and `has` are hash tables to save memory per proxy, because even a small B-tree allocates room for eleven entries.
#[derive(Default)]
struct Channel {
    /// Whether the proxy has requested this type.
    open: bool,
    is_wildcard: bool,
    /// The explicitly subscribed names.
    names: HashSet<Str>,
    /// The resources that the proxy holds.
    has: HashMap<Str, HeldResource>,
    /// Resources to send even if unchanged, because the proxy is waiting for them or may hold a different version.
    due: BTreeSet<Str>,
    sent: Option<Box<Sent>>,
    /// The session's `generation` when the last rejected response was built.
    refused_at: Option<u64>,
    /// The NACK message, kept until the proxy is up to date.
    refusal: Option<Str>,
    /// Fallbacks for each rejected resource, tried in order until one is accepted. `None` removes the resource.
    fallbacks: BTreeMap<Str, VecDeque<Option<Arc<Resource>>>>,
    /// Whether the proxy has received an initial response, even an empty one.
    is_initialized: bool,
    /// The rejected version of each peer's roots.
    bad_roots: BTreeMap<Str, Str>,
}

/// The state of one Envoy xDS stream.
#[derive(Default)]
pub struct Session {
    channels: BTreeMap<Kind, Box<Channel>>,
    /// The endpoints of clusters that were sent to the proxy and not yet removed.
    endpoints: HashMap<Str, Arc<Resource>>,
    /// The clusters of the mesh services that have been authorizers.
    authorizers: HashSet<String>,
    responses: u32,
    /// Incremented whenever the resources change.
    generation: u64,
}

fn is_peer_roots(kind: Kind, name: &str) -> bool {
    kind == Kind::Secret && name.starts_with(SECRET_PREFIX)
}

impl Channel {
    /// Returns the resource to send: `resource`, or a replacement if it holds peer roots that the proxy rejected.
    fn offer(&self, resources: &Resources, name: &Str, resource: &Arc<Resource>) -> Option<Arc<Resource>> {
        match self.bad_roots.get(name) == Some(&resource.version) {
            true => nack_fallback::no_peer_roots(resources, name).map(Arc::new),
            false => Some(resource.clone()),
        }
    }

    fn ack(&mut self, response: Response) {
        for (name, resource) in response.changed {
            self.fallbacks.remove(&name);
            let full = (!resource.guard().is_empty()).then(|| resource.clone());
            self.has.insert(name, HeldResource { version: resource.version.clone(), full });
        }
        for name in &response.removed {
            self.fallbacks.remove(name);
            self.has.remove(name);
        }
    }

    /// Records a NACK. If the response had several resources, the proxy may have applied some of them.
    fn nack(&mut self, response: Response, error: &Str, at: u64) {
        if let [(name, roots)] = &response.changed[..]
            && is_peer_roots(response.kind, name)
            && roots.version != nack_fallback::NO_ROOTS_VERSION
        {
            self.bad_roots.insert(name.clone(), roots.version.clone());
            self.due.insert(name.clone());
            return;
        }
        if self.refused_at != Some(at) || self.refusal.is_none() {
            self.refusal = Some(error.clone());
        }
        self.refused_at = Some(at);
        let alone = response.changed.len() + response.removed.len() == 1;
        for (name, resource) in response.changed {
            let previous = self.has.get(&name);
            let has_same_rules =
                previous.is_some_and(|previous| guard_of(&previous.version) == resource.guard());
            if let Some(left) = self.fallbacks.get_mut(&name) {
                left.pop_front();
            } else if !resource.guard().is_empty() && !has_same_rules {
                let previous = previous.and_then(|previous| previous.full.as_deref());
                let mut fallbacks = nack_fallback::fallbacks(response.kind, &name, &resource, previous);
                if !alone {
                    // Another resource may have caused the NACK, so first retry this one alone.
                    fallbacks.push_front(Some(resource));
                }
                self.fallbacks.insert(name.clone(), fallbacks);
            }
            if !alone {
                self.has.entry(name.clone()).or_default();
                self.due.insert(name);
            }
        }
    }

    fn next_fallback(&mut self) -> Option<(Str, Option<Arc<Resource>>)> {
        while let Some((name, left)) = self.fallbacks.first_key_value() {
            let previous = self.has.get(name).filter(|_| !self.due.contains(name));
            match left.front() {
                Some(Some(next)) if previous.is_none_or(|previous| previous.version != next.version) => {
                    return Some((name.clone(), Some(next.clone())));
                }
                Some(None) if self.has.contains_key(name) => return Some((name.clone(), None)),
                _ => drop(self.fallbacks.pop_first()),
            }
        }
        None
    }
}

impl Session {
    /// Handles a request from the proxy.
    pub fn handle_request(&mut self, kind: Kind, request: Request) -> RequestOutcome {
        let channel = self.channels.entry(kind).or_default();
        let first = !channel.open;
        if first {
            channel.open = true;
            channel.is_wildcard =
                request.subscribe.is_empty() || request.subscribe.iter().any(|name| name == "*");
            channel.is_initialized = !request.has.is_empty();
            let has = request.has.into_iter();
            channel.has = has.map(|(name, version)| (name, HeldResource { version, full: None })).collect();
        }
        for name in request.unsubscribe {
            channel.names.remove(&name);
            channel.has.remove(&name);
            channel.due.remove(&name);
        }
        let subscribed = first || !request.subscribe.is_empty();
        for name in request.subscribe.into_iter().filter(|name| name != "*") {
            channel.due.insert(name.clone());
            channel.names.insert(name);
        }
        if request.nonce.is_empty() {
            return RequestOutcome::Subscribed;
        }
        match channel.sent.take_if(|sent| sent.response.nonce == request.nonce).map(|sent| *sent) {
            None if subscribed => RequestOutcome::Subscribed,
            None => RequestOutcome::Stale,
            Some(Sent { response, at }) => match request.refused {
                Some(error) => {
                    channel.nack(response, &error, at);
                    RequestOutcome::Refused(error)
                }
                None => {
                    channel.ack(response);
                    RequestOutcome::Acked
                }
            },
        }
    }

    /// Marks the resources as changed.
    pub fn changed(&mut self) {
        self.generation += 1;
    }

    /// Whether the proxy has accepted every response. Only meaningful once `next` has returned `None`.
    pub fn is_current(&self) -> bool {
        !self.channels.is_empty()
            && self.channels.values().all(|c| c.sent.is_none() && c.refused_at != Some(self.generation))
    }

    /// Returns the resource types with an unresolved NACK, and the error messages.
    pub fn refusals(&self) -> impl Iterator<Item = (Kind, &Str)> {
        self.channels.iter().filter_map(|(kind, channel)| Some((*kind, channel.refusal.as_ref()?)))
    }

    /// Returns the next response that moves the proxy towards `resources`. Call it repeatedly until it returns `None`.
    pub fn next(&mut self, resources: &Resources) -> Option<Response> {
        self.authorizers
            .extend(resources.extensions().authorizer_services().into_iter().map(|service| service.cluster));
        // Make before break: send updates in dependency order, and remove clusters last.
        for kind in Kind::ALL {
            if let Some(response) = self.send(resources, kind, kind != Kind::Cluster) {
                return Some(response);
            }
            if kind == Kind::Secret && self.is_sending_peer_roots() {
                return None;
            }
            // Listeners refer to clusters, so wait until clusters and endpoints are acknowledged.
            if kind == Kind::Endpoints && self.is_waiting(&[Kind::Cluster, Kind::Endpoints]) {
                return None;
            }
        }
        // A proxy that NACKed a listener keeps the old listener, so the old clusters must not be removed.
        let dependents = [Kind::Listener, Kind::Route];
        let keeps_old = |kind| self.channels.get(kind).is_some_and(|c| c.refused_at == Some(self.generation));
        let settled = !self.is_waiting(&dependents) && !dependents.iter().any(keeps_old);
        if settled { self.send(resources, Kind::Cluster, true) } else { None }
    }

    fn is_sending_peer_roots(&self) -> bool {
        let sent = self.channels.get(&Kind::Secret).and_then(|channel| channel.sent.as_ref());
        sent.is_some_and(|sent| {
            sent.response.changed.iter().any(|(name, _)| is_peer_roots(Kind::Secret, name))
        })
    }

    /// Whether any of these types has an unacknowledged response.
    fn is_waiting(&self, kinds: &[Kind]) -> bool {
        kinds.iter().any(|kind| self.channels.get(kind).is_some_and(|c| c.sent.is_some()))
    }

    fn send(&mut self, resources: &Resources, kind: Kind, removes: bool) -> Option<Response> {
        let channel = self.channels.get_mut(&kind)?;
        if !channel.open || channel.sent.is_some() {
            return None;
        }
        let (changed, removed) = if channel.refused_at == Some(self.generation) {
            match channel.next_fallback()? {
                (name, Some(resource)) => (vec![(name, resource)], Vec::new()),
                (name, None) => (Vec::new(), vec![name]),
            }
        } else {
            channel.fallbacks.clear();
            let wanted = |name: &Str| channel.is_wildcard || channel.names.contains(name);
            let differs = |name: &Str, version: &Str| {
                channel.has.get(name).is_none_or(|previous| previous.version != *version)
                    || channel.due.contains(name)
            };
            let found = resources.of_kind(kind).filter(|(name, _)| wanted(name));
            let offers = found.filter_map(|(name, r)| Some((name, channel.offer(resources, name, r)?)));
            let offers =
                offers.filter(|(name, r)| differs(name, &r.version)).map(|(name, r)| (name.clone(), r));
            let (peer_roots, mut changed): (Vec<_>, Vec<_>) =
                offers.partition(|(name, _)| is_peer_roots(kind, name));
            if changed.is_empty() {
                changed.extend(peer_roots.into_iter().take(1));
            }
            // Send new failover member clusters first, and hold back changes to existing clusters. Otherwise Envoy would activate an
            // aggregate cluster before its new members are ready.
            let is_new = |name: &Str| !channel.has.contains_key(name);
            if kind == Kind::Cluster
                && changed.iter().any(|(name, _)| name.starts_with(FAILOVER_PREFIX) && is_new(name))
            {
                changed.retain(|(name, _)| is_new(name));
            }
            if kind == Kind::Endpoints {
                let gone = channel.due.iter().filter(|name| resources.get(kind, name).is_none());
                let last = gone.filter_map(|name| match self.endpoints.get(name) {
                    Some(last) => Some((name.clone(), last.clone())),
                    // Send empty endpoints for a removed cluster: Envoy may still be warming it, even from an earlier stream.
                    None if !channel.has.contains_key(name)
                        && resources.get(Kind::Cluster, name).is_none() =>
                    {
                        Some((name.clone(), Arc::new(Resource::no_addresses(name)?)))
                    }
                    None => None,
                });
                changed.extend(last);
            }
            let is_kept = |name: &str| {
                let member = name.strip_prefix(FAILOVER_PREFIX).and_then(|rest| rest.split_once('~'));
                name.starts_with(LOCAL_AUTHORIZER)
                    || self.authorizers.contains(member.map_or(name, |(_, aggregate)| aggregate))
            };
            let gone = |name: &&Str| {
                resources.get(kind, name).is_none() && !(kind == Kind::Cluster && is_kept(name))
            };
            let mut removed: Vec<Str> = match kind.is_complete() && removes {
                true => channel.has.keys().filter(gone).cloned().collect(),
                false => Vec::new(),
            };
            removed.sort_unstable();
            // A proxy waits for an initial response before it serves traffic, so send one even if it is empty.
            let needs_initial_response = kind.is_complete() && !channel.is_initialized;
            if changed.is_empty() && removed.is_empty() && !needs_initial_response {
                channel.refusal = None;
                return None;
            }
            (changed, removed)
        };
        channel.is_initialized = true;
        for (name, _) in &changed {
            channel.due.remove(name);
        }
        if channel.due.is_empty() {
            // An emptied `BTreeSet` keeps its last node, so replace it to free the memory.
            channel.due = BTreeSet::new();
        }
        self.responses += 1;
        let nonce = Str::from(format!("{:08x}", self.responses));
        let response = Response { kind, changed, removed, nonce };
        channel.sent = Some(Box::new(Sent { response: response.clone(), at: self.generation }));
        self.queue_dependents(&response, resources);
        Some(response)
    }

    /// Queues the dependent resources that the proxy will wait for after this response.
    fn queue_dependents(&mut self, response: &Response, resources: &Resources) {
        match response.kind {
            Kind::Cluster => response.removed.iter().for_each(|name| drop(self.endpoints.remove(name))),
            Kind::Endpoints => self.endpoints.extend(response.changed.iter().cloned()),
            Kind::Secret | Kind::Listener | Kind::Route => {}
        }
        for (kind, name) in response.changed.iter().flat_map(|(_, resource)| &resource.children) {
            if *kind == Kind::Endpoints
                && let Some(found) = resources.get(*kind, name)
            {
                self.endpoints.insert(name.clone(), found.clone());
            }
            if let Some(channel) = self.channels.get_mut(kind)
                && channel.names.contains(name)
            {
                channel.due.insert(name.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests;
