//! Compiles a token's policies, roles and identities into permissions.

use crate::{
    authorizer::{Authorizer, Defaults},
    permission::{Level, Resource},
    rules::{self, Rule, Zone},
};
use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    acl::{AclGrants, Resolved, builtin},
};

/// A set of rules with its origin, which is used to explain decisions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// The role that links this source, or `""` if the token links it directly.
    pub role: Str,
    /// The policy name, or a description of the identity.
    pub name: Str,
    /// The parsed rules.
    pub rules: Vec<Rule>,
}

/// Returns a token's rules that apply in a datacenter, grouped by source. Rules that fail to parse or exceed their policy's scope
/// grant nothing and are reported to `on_invalid`.
pub fn sources(resolved: &Resolved, datacenter: &str, mut on_invalid: impl FnMut(&str, &str)) -> Vec<Source> {
    let mut out = Vec::new();
    let token = &resolved.token;
    let policies: BTreeMap<_, _> = resolved.policies.iter().map(|policy| (&policy.id, policy)).collect();
    let roles = resolved.roles.iter().map(|role| (role.name.clone(), &role.grants, &role.tenancy));
    for (role, grants, tenancy) in
        std::iter::once((Str::default(), &token.grants, &token.tenancy)).chain(roles)
    {
        let applies_here = |datacenters: &[Str]| {
            datacenters.is_empty() || datacenters.iter().any(|dc| dc.eq_ignore_ascii_case(datacenter))
        };
        for link in &grants.policies {
            let Some(policy) = policies.get(&link.id) else { continue };
            if !applies_here(&policy.datacenters) {
                continue;
            }
            let mut rules = match rules::read(&policy.rules, &policy.tenancy) {
                Ok(read) => {
                    read.outside.iter().for_each(|text| on_invalid(&policy.name, text));
                    read.rules
                }
                Err(e) => {
                    on_invalid(&policy.name, &e.to_string());
                    continue;
                }
            };
            if builtin::is_builtin(&policy.id) {
                rules.iter_mut().for_each(|rule| rule.zone = Zone::everywhere());
            }
            out.push(Source { role: role.clone(), name: policy.name.clone(), rules });
        }
        out.extend(identities(&role, grants, tenancy, datacenter, applies_here));
    }
    out
}

fn identities(
    role: &Str,
    grants: &AclGrants,
    tenancy: &Tenancy,
    datacenter: &str,
    applies_here: impl Fn(&[Str]) -> bool,
) -> Vec<Source> {
    let mut out = Vec::new();
    let mut add = |name: String, text: String, everywhere: bool| {
        // Identity names are validated on write, so the generated rules always parse.
        let Ok(mut read) = rules::read(&text, &tenancy.node_scope()) else { return };
        let confined = tenancy.namespace() != "default";
        if confined {
            read.rules.retain_mut(|rule| confine(rule, tenancy));
        }
        let everywhere = everywhere && !confined;
        for rule in &mut read.rules {
            let namespace =
                if everywhere { Zone::everywhere().namespace } else { Zone::of(tenancy).namespace };
            if !rule.resource.is_partition_scoped() {
                rule.zone.namespace = namespace;
            }
        }
        out.push(Source { role: role.clone(), name: Str::from(name), rules: read.rules });
    };
    for identity in grants.services.iter().filter(|i| applies_here(&i.datacenters)) {
        add(format!("service identity {}", identity.service), builtin::service_rules(identity), false);
    }
    for identity in grants.nodes.iter().filter(|i| i.datacenter.eq_ignore_ascii_case(datacenter)) {
        // A node hosts services of any namespace, so a node identity in the default namespace applies to all namespaces.
        add(format!("node identity {}", identity.node), builtin::node_rules(identity), true);
    }
    for policy in grants.templated.iter().filter(|p| applies_here(&p.datacenters)) {
        if let Some(text) = builtin::templated_rules(policy) {
            add(
                format!("templated policy {} {}", policy.template, policy.name).trim_end().to_owned(),
                text,
                false,
            );
        }
    }
    out
}

/// Restricts a rule of an identity or template to a non-default namespace. Returns `false` if the rule must be dropped.
fn confine(rule: &mut Rule, tenancy: &Tenancy) -> bool {
    // `mesh:read` in the whole partition would reveal the inline certificates of other namespaces.
    if rule.resource == Resource::Mesh {
        rule.zone = Zone::of(tenancy);
    }
    let is_node_rule = matches!(rule.resource, Resource::Node | Resource::Agent);
    !rule.resource.is_partition_scoped()
        || rule.resource == Resource::Mesh
        || (is_node_rule && rule.level == Level::Read)
}

/// Builds a token's authorizer for a datacenter.
pub fn authorizer(
    resolved: &Resolved,
    datacenter: &str,
    defaults: Defaults,
    on_invalid: impl FnMut(&str, &str),
) -> Authorizer {
    let sources = sources(resolved, datacenter, on_invalid);
    let links = resolved.policies.iter().map(|p| &p.id).chain(resolved.roles.iter().map(|r| &r.id));
    Authorizer::new(sources.iter().flat_map(|s| &s.rules), defaults)
        .in_partition(resolved.token.tenancy.partition())
        .linked_to(links.cloned().collect())
}
