//! Case-insensitive lookup of policy and role names.
//!
//! Commands are applied case-sensitively, as in earlier releases, so the leader rewrites a name to its stored spelling before proposing.

use super::AclTable;
use std::sync::Arc;
use types::{
    Str, Tenancy,
    acl::{AclCommand, AclLink, AclPolicy, AclRole, TokenPurpose},
};

/// Returns the item if there is exactly one. A name with several stored spellings is ambiguous.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

impl AclTable {
    /// The policy with exactly this name, or else the only case-insensitive match.
    pub fn find_policy(&self, tenancy: &Tenancy, name: &str) -> Option<Arc<AclPolicy>> {
        self.policy_named(tenancy, name).or_else(|| {
            let mut found: Vec<_> = self.policies_spelled(tenancy, name).collect();
            // A modified built-in policy is found twice: as built-in and as stored.
            found.dedup_by(|a, b| a.id == b.id);
            only(found.into_iter())
        })
    }

    /// The role with exactly this name, or else the only case-insensitive match.
    pub fn find_role(&self, tenancy: &Tenancy, name: &str) -> Option<&Arc<AclRole>> {
        self.role_named(tenancy, name).or_else(|| only(self.roles_spelled(tenancy, name)))
    }

    /// Rejects a new name that matches another policy or role case-insensitively.
    pub(crate) fn admit_name(&self, command: &AclCommand) -> Result<(), Str> {
        let taken = |kind: &str, name: &str| {
            Err(format!("Invalid {kind}: A {kind} with Name {name:?} already exists").into())
        };
        if let AclCommand::PolicySet { policy, create } = command
            && self.policy(&policy.id).map_or(*create, |stored| stored.name != policy.name)
            && self.policies_spelled(&policy.tenancy, &policy.name).any(|other| other.id != policy.id)
        {
            return taken("Policy", &policy.name);
        }
        if let AclCommand::RoleSet { role, create } = command
            && self.role(&role.id).map_or(*create, |stored| stored.name != role.name)
            && self.roles_spelled(&role.tenancy, &role.name).any(|other| other.id != role.id)
        {
            return taken("Role", &role.name);
        }
        Ok(())
    }

    /// Rewrites the names in a token's or role's links to their stored spelling.
    pub fn respell_links(&self, command: &mut AclCommand) {
        let (tenancy, policies, roles) = if let AclCommand::TokenSet(write) = command {
            let token = &mut write.token;
            (&token.tenancy, &mut token.grants.policies, &mut token.roles[..])
        } else if let AclCommand::RoleSet { role, .. } = command {
            (&role.tenancy, &mut role.grants.policies, &mut [][..])
        } else {
            return;
        };
        for link in policies {
            if let Some(policy) = self.find_policy(tenancy, &link.name) {
                link.name = policy.name.clone();
            }
        }
        for link in roles {
            if let Some(role) = self.find_role(tenancy, &link.name) {
                link.name = role.name.clone();
            }
        }
    }

    /// Whether the command lists its policies or roles in an order other than by ID.
    pub fn has_unsorted_links(&self, command: &AclCommand) -> bool {
        let is_unsorted = |links: &[AclLink], id_of: &dyn Fn(&str) -> Option<Str>| {
            links.len() > 1
                && !links
                    .iter()
                    .map(|link| if link.id.is_empty() { id_of(&link.name) } else { Some(link.id.clone()) })
                    .is_sorted()
        };
        let policies = |tenancy: &Tenancy, links: &[AclLink]| {
            is_unsorted(links, &|name| Some(self.policy_named(tenancy, name)?.id.clone()))
        };
        if let AclCommand::TokenSet(write) = command {
            let token = &write.token;
            write.purpose != TokenPurpose::Login
                && (policies(&token.tenancy, &token.grants.policies)
                    || is_unsorted(&token.roles, &|name| {
                        Some(self.role_named(&token.tenancy, name)?.id.clone())
                    }))
        } else {
            matches!(command, AclCommand::RoleSet { role, .. } if policies(&role.tenancy, &role.grants.policies))
        }
    }
}
