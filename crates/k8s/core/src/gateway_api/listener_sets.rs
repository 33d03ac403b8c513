//! ListenerSets: listeners that others add to a Gateway. They never change how an earlier listener is served.

use super::{
    certificates::Certificate,
    class::Config,
    hostnames::covers,
    listeners::{self, Listener},
    namespaces,
    snapshot::{Key, Kind, Snapshot},
    status::{Condition, Problem, Statuses},
};
use serde_json::{Value, json};

/// Most listeners of a Gateway and its ListenerSets together.
const MERGED_LISTENERS_MAX: usize = 512;

/// A ListenerSet that names a Gateway as its parent.
pub(super) struct ListenerSet<'a> {
    pub(super) key: &'a Key,
    object: &'a Value,
    is_allowed: bool,
}

/// The Gateway that a ListenerSet names.
pub(super) fn parent(key: &Key, set: &Value) -> Option<Key> {
    let reference = &set["spec"]["parentRef"];
    Kind::Gateway.is_named_by(reference, Kind::Gateway).then(|| key.target(Kind::Gateway, reference))
}

/// Appends the listeners of the allowed `sets`, which are in order of age, to those of their Gateway.
pub(super) fn merge<'a>(
    snapshot: &'a Snapshot,
    gateway: (&'a Key, &'a Value),
    config: &Config,
    sets: Vec<(&'a Key, &'a Value)>,
    all: &mut Vec<Listener<'a>>,
) -> Vec<ListenerSet<'a>> {
    let (allowed, own) = (&gateway.1["spec"]["allowedListeners"]["namespaces"], &gateway.0.namespace);
    let mut merged = Vec::new();
    for (key, object) in sets {
        let is_allowed = !listeners::has_external_entries(gateway.1)
            && namespaces::admits(snapshot, allowed, "None", own, &key.namespace);
        merged.push(ListenerSet { key, object, is_allowed });
        if !is_allowed {
            continue;
        }
        for mut listener in listeners::read(snapshot, gateway, (key, object), config) {
            if all.len() >= MERGED_LISTENERS_MAX {
                let message = format!("the Gateway already has {MERGED_LISTENERS_MAX} listeners");
                listener.rejected = Some(Problem::new("TooManyListeners", message));
            } else {
                listener.conflict = all.iter().filter(|other| other.has_its_hostname()).find_map(|other| {
                    listener.conflict_with(other, true).or_else(|| takeover(snapshot, &listener, other))
                });
            }
            all.push(listener);
        }
    }
    merged
}

/// The most specific hostname gets a request, and the most specific certificate a handshake. A ListenerSet may use that
/// against a listener of the Gateway only if its namespace could also attach routes there.
fn takeover(snapshot: &Snapshot, listener: &Listener<'_>, other: &Listener<'_>) -> Option<Problem> {
    if !other.is_the_gateways()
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
    /// Sets the status, and returns whether the ListenerSet is accepted. `all` are the listeners of its Gateway.
    pub(super) fn report(
        &self,
        all: &[Listener<'_>],
        parent_is_accepted: bool,
        parent_is_programmed: bool,
        statuses: &mut Statuses<'_>,
    ) -> bool {
        let own: Vec<_> = all.iter().filter(|listener| listener.owner == self.key).collect();
        let not_valid = listeners::not_valid(own.iter().copied());
        let refused = if !self.is_allowed {
            Some(Problem::new("NotAllowed", "the Gateway allows no ListenerSets of this namespace"))
        } else if !parent_is_accepted {
            Some(Problem::new("ParentNotAccepted", "the Gateway is not accepted"))
        } else {
            not_valid.clone().filter(|_| own.iter().all(|listener| listener.problem().is_some()))
        };
        // The Gateway's own message may name objects that the owner of the ListenerSet cannot read.
        let pending =
            (!parent_is_programmed).then(|| Problem::new("Pending", "the Gateway is not programmed"));
        let conditions = [
            Condition::accepted(refused.as_ref(), not_valid.as_ref()),
            Condition::unless("Programmed", refused.as_ref().or(pending.as_ref())),
        ];
        let listeners = own.iter().map(|listener| listener.status(self.object, pending.as_ref(), statuses));
        let status = json!({
            "conditions": statuses.conditions(self.object, &self.object["status"]["conditions"], &conditions),
            "listeners": Value::from_iter(listeners),
        });
        statuses.set(self.key, self.object, status);
        refused.is_none()
    }
}
