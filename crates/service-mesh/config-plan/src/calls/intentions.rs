//! Evaluates intentions for a class of requests.

use crate::{
    cluster::{Cluster, Permissions, ServiceId},
    report::Access,
};
use entries::intentions::Intention;
use mesh::{
    access::Condition,
    predict::{self, Callee, Request},
};
use service_config::{View, chain::EntryIndex, sameness::expand_sources};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionPermission, IntentionSource},
    names::ANY,
};

#[derive(PartialEq)]
struct Destination<'a> {
    entry: &'a ConfigEntry,
    /// The intention sources in the local cluster, with sameness groups expanded.
    sources: BTreeMap<ServiceId, Source>,
}

struct Source {
    given: IntentionSource,
    /// Its access plans for a TCP and an HTTP service.
    plans: [OnceLock<Box<predict::Permissions>>; 2],
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.given == other.given
    }
}

pub(super) struct Intentions<'a> {
    cluster: &'a Cluster,
    permissions: &'a dyn Permissions,
    destinations: BTreeMap<ServiceId, Destination<'a>>,
}

enum Lookup<'a> {
    Found(&'a ConfigEntry, &'a Source),
    Default,
    /// The result may depend on an entry that the requester cannot read.
    Hidden,
}

/// An access decision and, if it is conditional, its conditions.
#[derive(Clone, PartialEq)]
pub(super) struct Verdict<'a> {
    pub(super) access: Access,
    jwt: Option<&'a Condition>,
    /// The L7 permissions that may match the request, and whether the request is allowed if none of them matches.
    open: (Vec<(&'a [Condition], bool)>, bool),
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
                .map(|given| {
                    (
                        ServiceId::new(&given.owner(&entry.tenancy), &given.name),
                        Source { given, plans: Default::default() },
                    )
                })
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
                        return Lookup::Found(found.entry, source);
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
            Lookup::Found(_, found) => found.given.action != "deny",
            Lookup::Default => self.cluster.default_allow && source.tenancy == destination.tenancy,
            Lookup::Hidden => true,
        }
    }

    /// The L7 permissions of the intention that applies from `source` to `destination`.
    pub(super) fn permissions(&self, source: &ServiceId, destination: &ServiceId) -> &[IntentionPermission] {
        if let Lookup::Found(_, found) = self.find(source, destination) {
            &found.given.permissions
        } else {
            &[]
        }
    }

    /// Decides a request as the destination's proxy sees it.
    pub(super) fn decide(
        &self,
        source: &ServiceId,
        destination: &ServiceId,
        is_http: bool,
        request: &Request,
    ) -> Verdict<'_> {
        let default_allow = self.cluster.default_allow;
        let (entry, found) = match self.find(source, destination) {
            Lookup::Found(entry, found) => (entry, found),
            Lookup::Default => return default_allow.into(),
            Lookup::Hidden => return Access::Unknown.into(),
        };
        let (intention, callee) =
            (Intention { entry, source: &found.given }, Callee { is_http, port: None, default_allow });
        let plan = found.plans[usize::from(is_http)]
            .get_or_init(|| predict::Permissions::plan(&intention, callee).into());
        let predict::Verdict { token: jwt, open, allows, .. } = plan.verdict(request);
        let mut open = Vec::from_iter(open.into_iter().map(|(one, _)| (&one.when[..], one.allow)));
        while open.pop_if(|(_, allow)| *allow == allows).is_some() {}
        if open.is_empty() && (!allows || jwt.is_none()) {
            return allows.into();
        }
        Verdict { access: Access::Conditional, jwt, open: (open, allows) }
    }
}
