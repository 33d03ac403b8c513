//! ListenerSets, which add listeners to a Gateway. An added listener never changes how the listeners before it are served.

use super::{
    certificates::Certificate,
    hostnames::covers,
    keys::{Key, Kind},
    listeners::{self, Context, Listener},
    namespaces,
    object::Object,
    snapshot::Snapshot,
    spec::{
        gateway::{FromNamespaces, ListenerSetSpec},
        meta::Reference,
        status::Status,
    },
    status::{Condition, Problem, Statuses},
};
use std::collections::BTreeMap;

/// The maximum number of listeners of a Gateway, including its ListenerSets.
const MERGED_LISTENERS_MAX: usize = 512;

/// A ListenerSet that names a Gateway as its parent.
pub(super) struct ListenerSet<'a> {
    object: &'a Object,
    is_allowed: bool,
}

/// Returns the `parentRef`, or `None` if it is malformed.
fn parent_ref(set: &Object) -> Option<&Reference> {
    match set.content::<ListenerSetSpec>() {
        Ok(spec) => Some(&spec.parent_ref),
        Err(malformed) => malformed.links.parent_ref.as_ref(),
    }
}

pub(super) fn parent(set: &Object) -> Option<Key> {
    let reference = parent_ref(set).filter(|reference| reference.is(Kind::Gateway, Kind::Gateway))?;
    Some(reference.target(Kind::Gateway, &set.key))
}

/// An index of all ListenerSets by parent Gateway, oldest first.
#[derive(Default)]
pub(super) struct Index<'a> {
    by_parent: BTreeMap<Key, Vec<&'a Object>>,
    /// ListenerSets with a malformed `parentRef`. They could belong to any Gateway that allows them.
    without_parent: Vec<&'a Object>,
}

impl<'a> Index<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        let mut index = Self::default();
        for set in snapshot.by_age(Kind::ListenerSet) {
            if let Some(parent) = parent(set) {
                index.by_parent.entry(parent).or_default().push(set);
            } else if parent_ref(set).is_none() {
                index.without_parent.push(set);
            }
        }
        index
    }
}

/// Appends the listeners of the allowed ListenerSets to the Gateway's listeners.
pub(super) fn merge<'a>(
    context: &Context<'a, '_>,
    index: &Index<'a>,
    all: &mut Vec<Listener<'a>>,
) -> Vec<ListenerSet<'a>> {
    let Context { snapshot, gateway, spec, .. } = *context;
    let allows = |set: &Object| {
        let (own, other) = (&gateway.key.namespace, &set.key.namespace);
        !listeners::has_external_entries(gateway)
            && namespaces::admits(snapshot, &spec.allowed_listeners, &FromNamespaces::None, own, other)
    };
    let named = index.by_parent.get(&gateway.key).into_iter().flatten();
    let mut merged = Vec::new();
    for &object in named.chain(index.without_parent.iter().filter(|set| allows(set))) {
        let is_allowed = allows(object);
        merged.push(ListenerSet { object, is_allowed });
        let Some(set) = object.content::<ListenerSetSpec>().ok().filter(|_| is_allowed) else { continue };
        for mut listener in listeners::read(context, &object.key, &set.listeners) {
            if all.len() >= MERGED_LISTENERS_MAX {
                let message = format!("the Gateway already has {MERGED_LISTENERS_MAX} listeners");
                listener.rejected = Some(Problem::new("TooManyListeners", message));
            } else {
                listener.conflict = all.iter().filter(|other| other.reserves_hostname()).find_map(|other| {
                    listener.conflict_with(other, true).or_else(|| takeover(snapshot, &listener, other))
                });
            }
            all.push(listener);
        }
    }
    merged
}

/// Returns a problem if a ListenerSet's `listener` would take traffic from `other`, a listener of the Gateway, through a more specific
/// hostname or certificate. There is no problem if the ListenerSet's namespace may attach routes to `other` anyway.
fn takeover(snapshot: &Snapshot, listener: &Listener<'_>, other: &Listener<'_>) -> Option<Problem> {
    if !other.is_declared_by_gateway()
        || other.route_kind.is_none()
        || other.port != listener.port
        || other.admits_routes_of(snapshot, &listener.owner.namespace)
    {
        return None;
    }
    let added =
        listener.certificates.iter().filter(|c| other.certificates.iter().all(|own| own.key != c.key));
    let overlaps = |name: &String| covers(other.hostname, name) || covers(name, other.hostname);
    let taken = match covers(other.hostname, listener.hostname) {
        true => listener.hostname.to_owned(),
        false => added.flat_map(Certificate::hostnames).find(overlaps)?,
    };
    let message =
        format!("{taken} overlaps listener {}, which allows no routes of this namespace", other.name);
    Some(Problem::new("HostnameConflict", message))
}

impl ListenerSet<'_> {
    /// Whether the ListenerSet cannot be decoded but may have listeners on the Gateway.
    pub(super) fn is_malformed(&self) -> bool {
        self.is_allowed && self.object.content::<ListenerSetSpec>().is_err()
    }

    /// Sets the ListenerSet's status, and returns whether it is accepted. `all` holds every listener of the parent Gateway.
    pub(super) fn report(
        &self,
        all: &[Listener<'_>],
        parent_is_accepted: bool,
        parent_is_programmed: bool,
        statuses: &mut Statuses<'_>,
    ) -> bool {
        if let Err(malformed) = self.object.content::<ListenerSetSpec>() {
            statuses.set_malformed(self.object, &malformed.message);
            return false;
        }
        let own: Vec<_> = all.iter().filter(|listener| *listener.owner == self.object.key).collect();
        let not_valid = listeners::not_valid(own.iter().copied());
        let refused = if !self.is_allowed {
            Some(Problem::new("NotAllowed", "the Gateway allows no ListenerSets of this namespace"))
        } else if !parent_is_accepted {
            Some(Problem::new("ParentNotAccepted", "the Gateway is not accepted"))
        } else {
            not_valid.clone().filter(|_| own.iter().all(|listener| listener.problem().is_some()))
        };
        // Do not copy the Gateway's status message: it may name objects that the owner of the ListenerSet cannot read.
        let pending =
            (!parent_is_programmed).then(|| Problem::new("Pending", "the Gateway is not programmed"));
        let unmounted = own.iter().find_map(|listener| listener.unmounted());
        let conditions = [
            Condition::accepted(refused.as_ref(), not_valid.as_ref()),
            Condition::unless("Programmed", refused.as_ref().or(pending.as_ref()).or(unmounted.as_ref())),
        ];
        let listeners = own.iter().map(|listener| listener.status(self.object, pending.as_ref(), statuses));
        let status = Status {
            listeners: Some(listeners.collect()),
            ..statuses.with_conditions(self.object, &conditions)
        };
        statuses.set(self.object, status);
        refused.is_none()
    }
}
