//! Evaluates intentions for a class of requests.

use super::requests::{Paths, has_method};
use crate::{
    cluster::{Cluster, Permissions, ServiceId},
    report::Access,
};
use entries::intentions::Intention;
use service_config::{View, chain::EntryIndex, sameness::expand_sources};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str,
    entry::{
        ConfigEntry, EntryBody, EntryKind, IntentionConditions, IntentionHttp, IntentionJwt,
        IntentionPermission, IntentionSource,
    },
    names::ANY,
};

#[derive(PartialEq)]
struct Destination<'a> {
    entry: &'a ConfigEntry,
    /// The intention sources in the local cluster, with sameness groups expanded.
    sources: BTreeMap<ServiceId, IntentionSource>,
}

pub(super) struct Intentions<'a> {
    cluster: &'a Cluster,
    permissions: &'a dyn Permissions,
    destinations: BTreeMap<ServiceId, Destination<'a>>,
}

enum Lookup<'a> {
    Found(Intention<'a>),
    Default,
    /// The result may depend on an entry that the requester cannot read.
    Hidden,
}

/// An access decision and, if it is conditional, its conditions.
#[derive(Clone, PartialEq)]
pub(super) struct Verdict<'a> {
    pub(super) access: Access,
    jwt: Option<&'a IntentionJwt>,
    /// The L7 permissions that may match the request, and whether the request is allowed if none of them matches.
    open: (Vec<&'a IntentionPermission>, bool),
}

impl From<Access> for Verdict<'_> {
    fn from(access: Access) -> Self {
        Self { access, jwt: None, open: Default::default() }
    }
}

impl From<bool> for Verdict<'_> {
    fn from(is_allowed: bool) -> Self {
        if is_allowed { Access::Allowed } else { Access::Denied }.into()
    }
}

/// A request class as the destination receives it, after rewrites.
#[derive(Clone, Copy)]
pub(super) struct Received<'a> {
    pub(super) is_http: bool,
    pub(super) method: &'a str,
    /// The request paths as the destination receives them. `None` after a rewrite whose result cannot be predicted.
    pub(super) paths: Option<&'a Paths>,
}

impl<'a> Intentions<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        entries: &'a [Arc<ConfigEntry>],
        index: &EntryIndex,
        permissions: &'a dyn Permissions,
    ) -> Self {
        let mut destinations = BTreeMap::new();
        for entry in entries {
            let EntryBody::ServiceIntentions(body) = &entry.body else { continue };
            let sources = (expand_sources(&View::new(index, &entry.tenancy), &body.sources).into_iter())
                .filter(|source| source.peer.is_empty())
                .map(|source| (ServiceId::new(&source.owner(&entry.tenancy), &source.name), source))
                .collect();
            destinations.insert(ServiceId::new(&entry.tenancy, &entry.name), Destination { entry, sources });
        }
        Self { cluster, permissions, destinations }
    }

    /// Returns the destinations, including wildcards, whose entries differ in `other`.
    pub(super) fn changed<'s>(&'s self, other: &'s Self) -> BTreeSet<&'s ServiceId> {
        let names = self.destinations.keys().chain(other.destinations.keys());
        names.filter(|name| self.destinations.get(name) != other.destinations.get(name)).collect()
    }

    pub(super) fn sources(&self, destination: &ServiceId) -> Vec<&ServiceId> {
        let entries =
            destination.with_wildcards().into_iter().filter_map(|name| self.destinations.get(&name));
        entries.flat_map(|one| one.sources.keys()).filter(|source| source.name != ANY).collect()
    }

    fn find(&self, source: &ServiceId, destination: &ServiceId) -> Lookup<'_> {
        let sources = source.with_wildcards();
        for name in destination.with_wildcards() {
            match self.destinations.get(&name) {
                Some(found) => {
                    if let Some(source) = sources.iter().find_map(|source| found.sources.get(source)) {
                        return Lookup::Found(Intention { entry: found.entry, source });
                    }
                }
                None if self.is_hidden(EntryKind::ServiceIntentions, &name) => return Lookup::Hidden,
                None => {}
            }
        }
        Lookup::Default
    }

    fn is_hidden(&self, kind: EntryKind, name: &ServiceId) -> bool {
        !self.cluster.partitions.contains(name.tenancy.partition())
            || (self.cluster.is_filtered && !self.permissions.may_read(kind, &name.tenancy, &name.name))
    }

    /// Returns the verdict for a cross-partition call to a service that is not known to be exported. Returns `None` for any other call.
    pub(super) fn without_export(
        &self,
        source: &ServiceId,
        destination: &ServiceId,
        exported_to: &[Str],
    ) -> Option<Access> {
        let partition = source.tenancy.partition();
        if partition == destination.tenancy.partition()
            || exported_to.iter().any(|to| to == ANY || to == partition)
        {
            return None;
        }
        Some(if self.is_hidden(EntryKind::ExportedServices, destination) {
            Access::Unknown
        } else {
            Access::Denied
        })
    }

    /// Whether the transparent proxy of `source` has `destination` as an implicit upstream. If no intention matches, it does only under
    /// default allow, and only within the same namespace.
    pub(super) fn is_upstream(&self, source: &ServiceId, destination: &ServiceId) -> bool {
        match self.find(source, destination) {
            Lookup::Found(intention) => intention.source.action != "deny",
            Lookup::Default => self.cluster.default_allow && source.tenancy == destination.tenancy,
            Lookup::Hidden => true,
        }
    }

    /// The L7 permissions of the intention that applies from `source` to `destination`.
    pub(super) fn permissions(&self, source: &ServiceId, destination: &ServiceId) -> &[IntentionPermission] {
        if let Lookup::Found(intention) = self.find(source, destination) {
            &intention.source.permissions
        } else {
            &[]
        }
    }

    pub(super) fn decide(
        &self,
        source: &ServiceId,
        destination: &ServiceId,
        request: Received<'_>,
    ) -> Verdict<'_> {
        let intention = match self.find(source, destination) {
            Lookup::Found(intention) => intention,
            Lookup::Default => return self.cluster.default_allow.into(),
            Lookup::Hidden => return Access::Unknown.into(),
        };
        if !intention.depends_on_request() || (intention.needs_http() && !request.is_http) {
            return intention.allows_connection().into();
        }
        let allows = |permission: &IntentionPermission| permission.action == "allow";
        let mut otherwise = self.cluster.default_allow || intention.source.permissions.is_empty();
        let mut open = Vec::new();
        for permission in &intention.source.permissions {
            let matches = request.matches(permission);
            if matches == Some(false) {
                continue;
            }
            if matches.is_none() || permission.jwt.is_some() {
                open.push(permission);
            }
            // Decide whether a request that lacks the required JWT moves on to later permissions. It does for a deny permission under
            // default allow. An allow permission denies such a request instead.
            let can_escape = permission.jwt.is_some() && !allows(permission) && self.cluster.default_allow;
            if matches == Some(true) && !can_escape {
                otherwise = allows(permission) && permission.jwt.is_none();
                break;
            }
        }
        while open.pop_if(|last| allows(last) == otherwise && (last.jwt.is_none() || !otherwise)).is_some() {}
        if open.is_empty() && (!otherwise || intention.jwt().is_none()) {
            return otherwise.into();
        }
        Verdict { access: Access::Conditional, jwt: intention.jwt(), open: (open, otherwise) }
    }
}

/// Matches intention permissions against a request. A method returns `None` if the request's path and method do not decide the match.
impl Received<'_> {
    fn matches(self, permission: &IntentionPermission) -> Option<bool> {
        let exclusions = permission.not.iter().map(|not| {
            let has_token = not.jwt.is_none().then_some(true);
            all([self.meets(not.http.as_ref(), &not.conditions), has_token]).map(|is_excluded| !is_excluded)
        });
        all(exclusions.chain([self.meets(permission.http.as_ref(), &permission.conditions)]))
    }

    fn meets(self, http: Option<&IntentionHttp>, conditions: &IntentionConditions) -> Option<bool> {
        let IntentionConditions { ips, remote_ips, ports, hosts, mutual_tls, .. } = conditions;
        let is_plain = ips.is_empty() && remote_ips.is_empty() && ports.is_empty() && hosts.is_empty();
        let of_request = http.into_iter().flat_map(|http| {
            let wanted = Paths::of(&http.path_exact, &http.path_prefix);
            let path = if wanted == Paths::all() {
                Some(true)
            } else {
                self.paths.map(|paths| wanted.contains(paths))
            };
            let is_plain = http.header.is_empty() && http.path_regex.is_empty();
            [path, Some(has_method(&http.methods, self.method)), is_plain.then_some(true)]
        });
        all(of_request.chain([Some(*mutual_tls != Some(false)), is_plain.then_some(true)]))
    }
}

fn all(terms: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(true);
    for term in terms {
        match term {
            Some(false) => return term,
            None => result = None,
            Some(true) => {}
        }
    }
    result
}
