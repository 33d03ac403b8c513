//! The services that intentions let a transparent proxy call.

use crate::input::Inputs;
use entries::intentions;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryKind},
    names::{ANY, SERVER_SERVICE, fold},
    query::{Query, QueryResult},
};

type Source<'a> = (&'a Tenancy, &'a str);

/// Whether the result of a [`Query::Chain`] includes a Kubernetes cluster IP.
pub(super) fn has_cluster_ip(answer: &QueryResult) -> bool {
    matches!(answer, QueryResult::Chain(parts) if parts.addresses.as_ref().is_some_and(|a| !a.manual.is_empty()))
}

/// Returns the services in a namespace that `is_allowed` accepts. This includes service-routers with a cluster IP but no instances.
pub(super) fn services_of(
    inputs: &Inputs<'_>,
    owner: &Tenancy,
    is_allowed: impl Fn(&str) -> bool,
) -> Option<Vec<Str>> {
    let listed = inputs.read(Query::Services { tenancy: owner.clone(), peer: Default::default() });
    let routers = inputs.entries(owner, EntryKind::ServiceRouter);
    let QueryResult::Services(listed) = listed.as_deref()? else { return None };
    let mut names: Vec<Str> =
        listed.keys().filter(|name| *name != SERVER_SERVICE && is_allowed(name)).cloned().collect();
    if let Some(QueryResult::ConfigEntries(routers)) = routers.as_deref() {
        let known: BTreeSet<Str> = names.iter().map(|name| fold(name)).collect();
        for router in
            routers.iter().filter(|router| !known.contains(&fold(&router.name)) && is_allowed(&router.name))
        {
            if inputs.chain_parts(owner, &router.name).as_deref().is_some_and(has_cluster_ip) {
                names.push(router.name.clone());
            }
        }
    }
    Some(names)
}

/// The `service-intentions` entries that apply to one calling service, by destination.
#[derive(Default)]
pub(crate) struct Intentions<'a>(BTreeMap<(Tenancy, Str), &'a Arc<ConfigEntry>>);

impl<'a> Intentions<'a> {
    pub(super) fn new(entries: &'a [Arc<ConfigEntry>]) -> Self {
        Self(entries.iter().map(|entry| ((entry.tenancy.clone(), fold(&entry.name)), entry)).collect())
    }

    /// Whether intentions allow at least some requests from `source` to a service.
    pub(crate) fn allow(&self, source: Source<'_>, (owner, name): (&Tenancy, &str), default: bool) -> bool {
        let any = || Str::new_static(ANY);
        let keys = [(owner.clone(), fold(name)), (owner.clone(), any()), (owner.all_namespaces(), any())];
        let about: Vec<_> = keys.iter().filter_map(|key| self.0.get(key)).map(|e| Arc::clone(e)).collect();
        let all = intentions::all(&about);
        let first = all.iter().find(|intention| intention.is_from(source.0, source.1));
        first.map_or(default, |i| !i.source.permissions.is_empty() || i.source.action == "allow")
    }

    /// Returns the services in other namespaces that an intention allows. Default allow does not add services from other namespaces.
    pub(super) fn allowed_elsewhere(&self, inputs: &Inputs<'_>, source: Source<'_>) -> Vec<(Tenancy, Str)> {
        let allowed = |owner: &Tenancy, name: &str| self.allow(source, (owner, name), false);
        let (mut services, mut namespaces) = (BTreeMap::new(), BTreeSet::new());
        for (key @ (owner, name), entry) in self.0.iter().filter(|((owner, name), _)| allowed(owner, name)) {
            if *name != ANY {
                services.insert(key.clone(), entry.name.clone());
            } else if owner.namespace() != ANY {
                namespaces.insert(owner.clone());
            } else if let Some(QueryResult::Namespaces(rows)) =
                inputs.read(Query::Namespaces { partition: owner.partition().into(), name: None }).as_deref()
            {
                namespaces.extend(rows.iter().map(|row| Tenancy::new(&row.partition, &row.name)));
            }
        }
        for owner in namespaces.into_iter().filter(|owner| owner != source.0 && allowed(owner, ANY)) {
            for name in services_of(inputs, &owner, |name| allowed(&owner, name)).unwrap_or_default() {
                services.insert((owner.clone(), fold(&name)), name);
            }
        }
        let elsewhere = services.into_iter().filter(|((owner, _), _)| owner != source.0);
        elsewhere.map(|((owner, _), name)| (owner, name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{Input, InputSource, InputValue};
    use types::query::{ChainParts, VirtualAddresses};

    /// A fake input source with `web` in the catalog and four routers. All routers except `plain` have a cluster IP.
    struct Servers;

    impl InputSource for Servers {
        fn get(&self, input: &Input) -> Option<InputValue> {
            let Input::Read { query, .. } = input else { return None };
            let router = |name: &str| Arc::new(ConfigEntry::new(EntryKind::ServiceRouter, name));
            Some(InputValue::Read(Arc::new(match query {
                Query::Services { .. } => QueryResult::Services([("web".into(), Vec::new())].into()),
                Query::ConfigEntries { .. } => {
                    QueryResult::ConfigEntries(["WEB", "all", "denied", "plain"].map(router).into())
                }
                Query::Chain { service, .. } => {
                    let manual = Vec::from_iter((service.as_str() != "plain").then(|| Str::new("10.96.0.1")));
                    let addresses = Some(VirtualAddresses { own: "240.0.0.1".into(), manual });
                    QueryResult::Chain(
                        ChainParts { entries: Vec::new(), trust_domain: Str::default(), addresses }.into(),
                    )
                }
                _ => return None,
            })))
        }
    }

    #[test]
    fn a_router_without_instances_is_called_if_it_has_a_cluster_ip() {
        let found = services_of(&Inputs::new(&Servers, None), &Tenancy::default(), |name| name != "denied");
        assert_eq!(found.unwrap(), ["web", "all"]);
    }
}
