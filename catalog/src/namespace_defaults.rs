//! Links the default policies and roles of a namespace to the ACL table.

use crate::{store::Store, topic::AclTopic};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str, Tenancy,
    acl::{AclLink, AclToken, NamespaceDefaults, Resolved},
    record::Namespace,
};

/// A namespace's default links in their original order, split by whether the target exists.
#[derive(Default, PartialEq)]
struct Linked {
    /// The default policy and role links whose target exists, with the target's current ID and name.
    live: NamespaceDefaults,
    /// The default policy and role links whose target does not exist, unchanged from the stored namespace.
    dangling: NamespaceDefaults,
}

impl Linked {
    /// Sorts the links for comparison. Their order has no effect on permissions.
    fn sorted(mut self) -> Self {
        for defaults in [&mut self.live, &mut self.dangling] {
            defaults.policies.sort();
            defaults.roles.sort();
        }
        self
    }
}

impl Store {
    /// Resolves a token's policies and roles.
    /// The returned token also links its namespace's default policies and roles, so agents need not look those up.
    pub fn resolve_token(&self, token: Arc<AclToken>) -> Resolved {
        let own = self.acl.resolve(token);
        let tenancy = &own.token.tenancy;
        let defaults = self.stored_defaults(tenancy.partition(), tenancy.namespace()).live;
        if defaults.is_empty() || !own.takes_defaults() {
            return own;
        }
        self.acl.resolve(Arc::new(defaults.added_to(&own.token)))
    }

    /// An upper bound on the index of the last change to the result of [`Self::resolve_token`].
    pub fn permissions_index(&self, token: &Arc<AclToken>) -> u64 {
        let (partition, name) = (token.tenancy.partition(), token.tenancy.namespace());
        let Resolved { token: linking, roles, policies } = self.resolve_token(token.clone());
        let mut policy_links =
            linking.grants.policies.iter().chain(roles.iter().flat_map(|role| &role.grants.policies));
        let has_deleted_target = policy_links.any(|link| self.acl.policy(&link.id).is_none())
            || roles.len() < linking.roles.len()
            || !self.stored_defaults(partition, name).dangling.is_empty();
        // A deleted policy or role has no index of its own, so use the table's index.
        let tables = has_deleted_target
            .then(|| self.acl.index(&AclTopic::Policies).max(self.acl.index(&AclTopic::Roles)));
        let namespace = self.tenancies.namespace(partition, name).map(|row| row.index);
        let rows =
            policies.iter().map(|row| row.index).chain(roles.iter().map(|row| row.index)).chain(namespace);
        rows.map(|index| index.modify).chain(tables).fold(token.index.modify, u64::max)
    }

    /// Whether storing `row` would add, remove or replace a default policy or role. A malformed field counts as a change.
    pub fn changes_defaults(&self, row: &Namespace) -> bool {
        self.linked(row)
            .ok()
            .is_none_or(|new| new.sorted() != self.stored_defaults(&row.partition, &row.name).sorted())
    }

    /// Resolves a namespace's default policies and roles to IDs before it is written, so that renaming one later does not change
    /// permissions. Links to deleted policies and roles are dropped.
    ///
    /// # Errors
    /// The message for the client: the field is malformed, or a new link has no target.
    pub fn pin_defaults(&self, row: &mut Namespace) -> Result<(), Str> {
        let Linked { live, dangling } = self.linked(row)?;
        let stored = self.stored_defaults(&row.partition, &row.name).sorted().dangling;
        for (kind, links, stored) in
            [("policy", &dangling.policies, &stored.policies), ("role", &dangling.roles, &stored.roles)]
        {
            if let Some(link) = links.iter().find(|link| stored.binary_search(link).is_err()) {
                let (key, value) = if link.id.is_empty() { ("name", &link.name) } else { ("ID", &link.id) };
                return Err(Str::from(format!(
                    "Invalid Namespace: no ACL {kind} with {key} {:?} in the default namespace of partition {:?}",
                    value.as_str(),
                    row.partition.as_str()
                )));
            }
        }
        if !(live.is_empty() && dangling.is_empty()) {
            row.acls = Some(live.to_opaque());
        }
        Ok(())
    }

    /// Returns a namespace's stored defaults. Earlier releases did not validate the field, so a malformed value counts as empty.
    fn stored_defaults(&self, partition: &str, name: &str) -> Linked {
        self.tenancies.namespace(partition, name).and_then(|row| self.linked(&row).ok()).unwrap_or_default()
    }

    fn linked(&self, row: &Namespace) -> Result<Linked, Str> {
        let (given, home) = (NamespaceDefaults::of(row)?, Tenancy::new(&row.partition, ""));
        let policies = split(given.policies, |AclLink { id, name }| {
            let found = if id.is_empty() { self.acl.policy_named(&home, name) } else { self.acl.policy(id) };
            found.filter(|p| p.tenancy == home).map(|p| AclLink { id: p.id.clone(), name: p.name.clone() })
        });
        let roles = split(given.roles, |AclLink { id, name }| {
            let found = if id.is_empty() { self.acl.role_named(&home, name) } else { self.acl.role(id) };
            found.filter(|r| r.tenancy == home).map(|r| AclLink { id: r.id.clone(), name: r.name.clone() })
        });
        Ok(Linked {
            live: NamespaceDefaults { policies: policies.0, roles: roles.0 },
            dangling: NamespaceDefaults { policies: policies.1, roles: roles.1 },
        })
    }
}

fn split(links: Vec<AclLink>, target: impl Fn(&AclLink) -> Option<AclLink>) -> (Vec<AclLink>, Vec<AclLink>) {
    let (mut live, mut dangling) = (Vec::new(), Vec::new());
    for link in links {
        match target(&link) {
            Some(found) => live.push(found),
            None => dangling.push(link),
        }
    }
    for list in [&mut live, &mut dangling] {
        let mut seen = BTreeSet::new();
        list.retain(|link| seen.insert(link.clone()));
    }
    (live, dangling)
}
