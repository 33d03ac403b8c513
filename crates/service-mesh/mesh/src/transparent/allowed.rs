//! The services that intentions let a transparent proxy call.

use crate::input::Inputs;
use entries::intentions;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::ConfigEntry,
    names::{ANY, SERVER_SERVICE, fold},
    query::{Query, QueryResult},
};

type Source<'a> = (&'a Tenancy, &'a str);

/// The intentions of one source, by destination.
#[derive(Default)]
pub(crate) struct Intentions<'a>(BTreeMap<(Tenancy, Str), &'a Arc<ConfigEntry>>);

impl<'a> Intentions<'a> {
    pub(super) fn new(entries: &'a [Arc<ConfigEntry>]) -> Self {
        Self(entries.iter().map(|entry| ((entry.tenancy.clone(), fold(&entry.name)), entry)).collect())
    }

    /// Whether a service may call another one, or could with some requests.
    pub(crate) fn allow(&self, source: Source<'_>, (owner, name): (&Tenancy, &str), default: bool) -> bool {
        let any = || Str::new_static(ANY);
        let keys = [(owner.clone(), fold(name)), (owner.clone(), any()), (owner.all_namespaces(), any())];
        let about: Vec<_> = keys.iter().filter_map(|key| self.0.get(key)).map(|e| Arc::clone(e)).collect();
        let all = intentions::all(&about);
        let first = all.iter().find(|intention| intention.is_from(source.0, source.1));
        first.map_or(default, |i| !i.source.permissions.is_empty() || i.source.action == "allow")
    }

    /// The services in other namespaces that an intention allows. The default policy adds none.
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
            let listed = inputs.read(Query::Services { tenancy: owner.clone(), peer: Default::default() });
            let Some(QueryResult::Services(names)) = listed.as_deref() else { continue };
            for name in names.keys().filter(|name| *name != SERVER_SERVICE && allowed(&owner, name)) {
                services.insert((owner.clone(), fold(name)), name.clone());
            }
        }
        let elsewhere = services.into_iter().filter(|((owner, _), _)| owner != source.0);
        elsewhere.map(|((owner, _), name)| (owner, name)).collect()
    }
}
