//! Decides whether an object may refer to one in another namespace.

use super::{
    keys::{Key, Kind},
    snapshot::Snapshot,
    spec::policy::{Grant, GrantFrom, GrantTo},
    status::Problem,
};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Grants<'a> {
    /// ReferenceGrants by their own namespace and source namespace. Indexed because a shared backend may have one grant per route.
    index: BTreeMap<(&'a str, &'a str), Vec<&'a Grant>>,
    /// The namespaces that contain a malformed ReferenceGrant. Such a grant permits nothing.
    malformed: BTreeSet<&'a str>,
}

impl<'a> Grants<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        let mut out = Self { index: BTreeMap::new(), malformed: BTreeSet::new() };
        for object in snapshot.all(Kind::ReferenceGrant) {
            let namespace = object.key.namespace.as_str();
            let Ok(grant) = object.content::<Grant>() else {
                out.malformed.insert(namespace);
                continue;
            };
            for from in &grant.from {
                out.index.entry((namespace, &from.namespace)).or_default().push(grant);
            }
        }
        out
    }

    /// Fails unless both objects are in the same namespace, or a grant in the namespace of `to` permits the reference.
    pub(super) fn require(&self, from: &Key, to: &Key) -> Result<(), Problem> {
        let candidates = self.index.get(&(to.namespace.as_str(), from.namespace.as_str()));
        if from.namespace == to.namespace
            || candidates.into_iter().flatten().any(|grant| permits(grant, from, to))
        {
            return Ok(());
        }
        let message = format!("no ReferenceGrant permits the use of {to}");
        Err(match self.malformed.contains(to.namespace.as_str()) {
            true => Problem::malformed(
                "RefNotPermitted",
                format!("{message}, and one in its namespace is malformed"),
            ),
            false => Problem::new("RefNotPermitted", message),
        })
    }
}

fn permits(grant: &Grant, from: &Key, to: &Key) -> bool {
    let is_source =
        |item: &GrantFrom| item.namespace == from.namespace && from.kind.is(&item.group, &item.kind);
    let is_target = |item: &GrantTo| {
        item.name.as_ref().is_none_or(|name| *name == to.name) && to.kind.is(&item.group, &item.kind)
    };
    grant.from.iter().any(is_source) && grant.to.iter().any(is_target)
}
