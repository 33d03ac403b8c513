//! One stream of a proxy: what it subscribed to, what it has, and what to send next.
//!
//! The protocol is Envoy's incremental one. A response holds what differs from what the proxy has, and each kind has at most one response
//! that was not answered yet. Two rules keep a proxy from waiting for something that never comes: whoever gets a cluster waits
//! for its addresses, also where the cluster is to go meanwhile, and whoever gets a listener for its routes, so these are sent again, changed or not.
//!
//! A proxy that refuses something goes on with what it had. Where that lets in others than the new one would, it gets something stricter: see
//! `nack_fallback`.
//!
//! A peer's roots are untrusted input, and a proxy that holds invalid ones rejects every listener that uses them. They are therefore
//! sent alone, and replaced if the proxy refuses them.

use crate::{
    clusters::FAILOVER_PREFIX,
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

/// What a proxy sent.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Request {
    /// Names that it wants from now on.
    pub subscribe: Vec<Str>,
    /// Names that it wants no more.
    pub unsubscribe: Vec<Str>,
    /// What it has from an earlier stream, with versions.
    pub has: BTreeMap<Str, Str>,
    /// The response that it answers, `""` for none.
    pub nonce: Str,
    /// Why it refuses that response.
    pub refused: Option<Str>,
}

/// What a request meant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Heard {
    /// It wants something.
    Subscribed,
    /// It took a response.
    Taken,
    /// It refused a response, and keeps what it had.
    Refused(Str),
    /// An answer to something that is long past.
    Late,
}

/// What to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// Of this kind.
    pub kind: Kind,
    /// Resources that are new or changed.
    pub changed: Vec<(Str, Arc<Resource>)>,
    /// Names of those that are gone.
    pub removed: Vec<Str>,
    /// By this the proxy answers.
    pub nonce: Str,
}

/// A resource that a proxy has.
#[derive(Clone, Default, Debug)]
struct Had {
    version: Str,
    /// The resource itself, where it says who may come in; `None` for one of an earlier stream.
    whole: Option<Arc<Resource>>,
}

/// A response that was not answered yet.
struct Sent {
    response: Response,
    /// The change of the resources that it is of.
    at: u64,
}

/// One kind of resource. What every proxy fills is in hash tables, since the first node of a B-tree has room for eleven entries.
#[derive(Default)]
struct Channel {
    /// The proxy asked for this kind.
    open: bool,
    /// It wants all that there are.
    all: bool,
    /// What it wants by name.
    names: HashSet<Str>,
    /// What it has.
    has: HashMap<Str, Had>,
    /// What it is to get, whether that changed or not: it waits for it, or may have taken something else.
    due: BTreeSet<Str>,
    sent: Option<Box<Sent>>,
    /// It refused what there was at this change.
    refused_at: Option<u64>,
    /// Why, until it has everything as it should.
    refusal: Option<Str>,
    /// What it gets instead, one after another until it takes one; `None` takes away what it has.
    instead: BTreeMap<Str, VecDeque<Option<Arc<Resource>>>>,
    /// It was told what there is, if only that there is nothing.
    told: bool,
    /// The version of each peer's roots that it refused.
    bad_roots: BTreeMap<Str, Str>,
}

/// A stream.
#[derive(Default)]
pub struct Session {
    channels: BTreeMap<Kind, Box<Channel>>,
    /// Addresses of the clusters that the proxy was sent and not told to remove.
    addresses: HashMap<Str, Arc<Resource>>,
    responses: u32,
    /// Counts changes of the resources.
    change: u64,
}

/// Whether a resource holds a peer's roots.
fn is_peer_roots(kind: Kind, name: &str) -> bool {
    kind == Kind::Secret && name.starts_with(SECRET_PREFIX)
}

impl Channel {
    /// What to offer for a resource: itself, unless it holds roots that the proxy refused.
    fn offer(&self, resources: &Resources, name: &Str, resource: &Arc<Resource>) -> Option<Arc<Resource>> {
        match self.bad_roots.get(name) == Some(&resource.version) {
            true => nack_fallback::no_peer_roots(resources, name).map(Arc::new),
            false => Some(resource.clone()),
        }
    }

    /// It took a response.
    fn take(&mut self, response: Response) {
        for (name, resource) in response.changed {
            self.instead.remove(&name);
            let whole = (!resource.guard().is_empty()).then(|| resource.clone());
            self.has.insert(name, Had { version: resource.version.clone(), whole });
        }
        for name in &response.removed {
            self.instead.remove(name);
            self.has.remove(name);
        }
    }

    /// It refused a response, and took those of several resources that it could.
    fn refuse(&mut self, response: Response, why: &Str, at: u64) {
        if let [(name, roots)] = &response.changed[..]
            && is_peer_roots(response.kind, name)
            && roots.version != nack_fallback::NO_ROOTS_VERSION
        {
            self.bad_roots.insert(name.clone(), roots.version.clone());
            self.due.insert(name.clone());
            return;
        }
        if self.refused_at != Some(at) || self.refusal.is_none() {
            self.refusal = Some(why.clone());
        }
        self.refused_at = Some(at);
        let alone = response.changed.len() + response.removed.len() == 1;
        for (name, resource) in response.changed {
            let had = self.has.get(&name);
            let same_may = had.is_some_and(|had| guard_of(&had.version) == resource.guard());
            if let Some(left) = self.instead.get_mut(&name) {
                left.pop_front();
            } else if !resource.guard().is_empty() && !same_may {
                let had = had.and_then(|had| had.whole.as_deref());
                let mut instead = nack_fallback::instead(response.kind, &name, &resource, had);
                if !alone {
                    // Another one may be to blame.
                    instead.push_front(Some(resource));
                }
                self.instead.insert(name.clone(), instead);
            }
            if !alone {
                self.has.entry(name.clone()).or_default();
                self.due.insert(name);
            }
        }
    }

    /// What it gets next instead of something that it refused.
    fn next_instead(&mut self) -> Option<(Str, Option<Arc<Resource>>)> {
        while let Some((name, left)) = self.instead.first_key_value() {
            let had = self.has.get(name).filter(|_| !self.due.contains(name));
            match left.front() {
                Some(Some(next)) if had.is_none_or(|had| had.version != next.version) => {
                    return Some((name.clone(), Some(next.clone())));
                }
                Some(None) if self.has.contains_key(name) => return Some((name.clone(), None)),
                _ => drop(self.instead.pop_first()),
            }
        }
        None
    }
}

impl Session {
    /// Takes a request of the proxy.
    pub fn hear(&mut self, kind: Kind, request: Request) -> Heard {
        let channel = self.channels.entry(kind).or_default();
        let first = !channel.open;
        if first {
            channel.open = true;
            channel.all = request.subscribe.is_empty() || request.subscribe.iter().any(|name| name == "*");
            channel.told = !request.has.is_empty();
            let has = request.has.into_iter();
            channel.has = has.map(|(name, version)| (name, Had { version, whole: None })).collect();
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
            return Heard::Subscribed;
        }
        match channel.sent.take_if(|sent| sent.response.nonce == request.nonce).map(|sent| *sent) {
            None if subscribed => Heard::Subscribed,
            None => Heard::Late,
            Some(Sent { response, at }) => match request.refused {
                Some(why) => {
                    channel.refuse(response, &why, at);
                    Heard::Refused(why)
                }
                None => {
                    channel.take(response);
                    Heard::Taken
                }
            },
        }
    }

    /// The resources are others now.
    pub fn changed(&mut self) {
        self.change += 1;
    }

    /// Whether the proxy took everything that it was sent, once there is nothing more to say.
    pub fn is_current(&self) -> bool {
        !self.channels.is_empty()
            && self.channels.values().all(|c| c.sent.is_none() && c.refused_at != Some(self.change))
    }

    /// Kinds of which the proxy lacks something because it refused it, and why.
    pub fn refusals(&self) -> impl Iterator<Item = (Kind, &Str)> {
        self.channels.iter().filter_map(|(kind, channel)| Some((*kind, channel.refusal.as_ref()?)))
    }

    /// The next response, if there is anything to say; `resources` are everything that the proxy is to have. To be asked until there is not.
    pub fn next(&mut self, resources: &Resources) -> Option<Response> {
        // New things first, each kind after those that it refers to; then what nothing refers to any more.
        for kind in Kind::ALL {
            if let Some(response) = self.send(resources, kind, kind != Kind::Cluster) {
                return Some(response);
            }
            if kind == Kind::Secret && self.is_sending_peer_roots() {
                return None;
            }
            // Listeners refer to clusters, so these have to be there.
            if kind == Kind::Endpoints && self.is_waiting(&[Kind::Cluster, Kind::Endpoints]) {
                return None;
            }
        }
        // A proxy that refused a listener goes on with the old one, and with the clusters behind it.
        let above = [Kind::Listener, Kind::Route];
        let keeps_old = |kind| self.channels.get(kind).is_some_and(|c| c.refused_at == Some(self.change));
        let settled = !self.is_waiting(&above) && !above.iter().any(keeps_old);
        if settled { self.send(resources, Kind::Cluster, true) } else { None }
    }

    fn is_sending_peer_roots(&self) -> bool {
        let sent = self.channels.get(&Kind::Secret).and_then(|channel| channel.sent.as_ref());
        sent.is_some_and(|sent| {
            sent.response.changed.iter().any(|(name, _)| is_peer_roots(Kind::Secret, name))
        })
    }

    /// Whether a response of one of these kinds was not answered.
    fn is_waiting(&self, kinds: &[Kind]) -> bool {
        kinds.iter().any(|kind| self.channels.get(kind).is_some_and(|c| c.sent.is_some()))
    }

    fn send(&mut self, resources: &Resources, kind: Kind, removes: bool) -> Option<Response> {
        let channel = self.channels.get_mut(&kind)?;
        if !channel.open || channel.sent.is_some() {
            return None;
        }
        let (changed, removed) = if channel.refused_at == Some(self.change) {
            match channel.next_instead()? {
                (name, Some(resource)) => (vec![(name, resource)], Vec::new()),
                (name, None) => (Vec::new(), vec![name]),
            }
        } else {
            channel.instead.clear();
            let wanted = |name: &Str| channel.all || channel.names.contains(name);
            let differs = |name: &Str, version: &Str| {
                channel.has.get(name).is_none_or(|had| had.version != *version) || channel.due.contains(name)
            };
            let found = resources.of_kind(kind).filter(|(name, _)| wanted(name));
            let offers = found.filter_map(|(name, r)| Some((name, channel.offer(resources, name, r)?)));
            let offers =
                offers.filter(|(name, r)| differs(name, &r.version)).map(|(name, r)| (name.clone(), r));
            let (of_peers, mut changed): (Vec<_>, Vec<_>) =
                offers.partition(|(name, _)| is_peer_roots(kind, name));
            if changed.is_empty() {
                changed.extend(of_peers.into_iter().take(1));
            }
            // An aggregate cluster replaces the running one at once, so its members must be warm by then.
            let is_new = |name: &Str| !channel.has.contains_key(name);
            if kind == Kind::Cluster
                && changed.iter().any(|(name, _)| name.starts_with(FAILOVER_PREFIX) && is_new(name))
            {
                changed.retain(|(name, _)| is_new(name));
            }
            if kind == Kind::Endpoints {
                let gone = channel.due.iter().filter(|name| resources.get(kind, name).is_none());
                let last = gone.filter_map(|name| match self.addresses.get(name) {
                    Some(last) => Some((name.clone(), last.clone())),
                    // Its cluster was removed, or will be; one of an earlier stream may wait for it, too.
                    None if !channel.has.contains_key(name)
                        && resources.get(Kind::Cluster, name).is_none() =>
                    {
                        Some((name.clone(), Arc::new(Resource::no_addresses(name)?)))
                    }
                    None => None,
                });
                changed.extend(last);
            }
            let gone = |name: &&Str| resources.get(kind, name).is_none();
            let mut removed: Vec<Str> = match kind.is_complete() && removes {
                true => channel.has.keys().filter(gone).cloned().collect(),
                false => Vec::new(),
            };
            removed.sort_unstable();
            // A proxy waits for an answer before it serves anything, also where there is nothing.
            let owes_answer = kind.is_complete() && !channel.told;
            if changed.is_empty() && removed.is_empty() && !owes_answer {
                channel.refusal = None;
                return None;
            }
            (changed, removed)
        };
        channel.told = true;
        for (name, _) in &changed {
            channel.due.remove(name);
        }
        if channel.due.is_empty() {
            // An emptied set keeps its last node.
            channel.due = BTreeSet::new();
        }
        self.responses += 1;
        let nonce = Str::from(format!("{:08x}", self.responses));
        let response = Response { kind, changed, removed, nonce };
        channel.sent = Some(Box::new(Sent { response: response.clone(), at: self.change }));
        self.follow_up(&response, resources);
        Some(response)
    }

    /// Notes what a proxy waits for once it has a response.
    fn follow_up(&mut self, response: &Response, resources: &Resources) {
        match response.kind {
            Kind::Cluster => response.removed.iter().for_each(|name| drop(self.addresses.remove(name))),
            Kind::Endpoints => self.addresses.extend(response.changed.iter().cloned()),
            Kind::Secret | Kind::Listener | Kind::Route => {}
        }
        for (kind, name) in response.changed.iter().flat_map(|(_, resource)| &resource.children) {
            if *kind == Kind::Endpoints
                && let Some(found) = resources.get(*kind, name)
            {
                self.addresses.insert(name.clone(), found.clone());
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
