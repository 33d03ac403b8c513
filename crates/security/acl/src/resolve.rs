//! From a token to what it may do.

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

/// Where rules come from, for those who explain a decision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// The role that has it, `""` for the token itself.
    pub role: Str,
    /// The policy, or what the identity is for.
    pub name: Str,
    /// Its rules.
    pub rules: Vec<Rule>,
}

/// All rules of a token that count in a datacenter, source by source. Rules that cannot be read, or that reach outside
/// the scope of their policy, grant nothing and are reported to `broken`.
pub fn sources(resolved: &Resolved, datacenter: &str, mut broken: impl FnMut(&str, &str)) -> Vec<Source> {
    let mut out = Vec::new();
    let token = &resolved.token;
    let policies: BTreeMap<_, _> = resolved.policies.iter().map(|policy| (&policy.id, policy)).collect();
    let roles = resolved.roles.iter().map(|role| (role.name.clone(), &role.grants, &role.tenancy));
    for (role, grants, tenancy) in
        std::iter::once((Str::default(), &token.grants, &token.tenancy)).chain(roles)
    {
        let counts = |datacenters: &[Str]| {
            datacenters.is_empty() || datacenters.iter().any(|dc| dc.eq_ignore_ascii_case(datacenter))
        };
        for link in &grants.policies {
            let Some(policy) = policies.get(&link.id) else { continue };
            if !counts(&policy.datacenters) {
                continue;
            }
            let mut rules = match rules::read(&policy.rules, &policy.tenancy) {
                Ok(read) => {
                    read.outside.iter().for_each(|text| broken(&policy.name, text));
                    read.rules
                }
                Err(e) => {
                    broken(&policy.name, &e.to_string());
                    continue;
                }
            };
            if builtin::is_builtin(&policy.id) {
                rules.iter_mut().for_each(|rule| rule.zone = Zone::everywhere());
            }
            out.push(Source { role: role.clone(), name: policy.name.clone(), rules });
        }
        out.extend(identities(&role, grants, tenancy, datacenter, counts));
    }
    out
}

fn identities(
    role: &Str,
    grants: &AclGrants,
    tenancy: &Tenancy,
    datacenter: &str,
    counts: impl Fn(&[Str]) -> bool,
) -> Vec<Source> {
    let mut out = Vec::new();
    let mut add = |name: String, text: String, everywhere: bool| {
        // Names of identities are checked when they are stored, so these texts can be read.
        let Ok(mut read) = rules::read(&text, &tenancy.node_scope()) else { return };
        let confined = tenancy.namespace() != "default";
        if confined {
            read.rules.retain_mut(|rule| confine(rule, tenancy));
        }
        let everywhere = everywhere && !confined;
        for rule in &mut read.rules {
            let namespace =
                if everywhere { Zone::everywhere().namespace } else { Zone::of(tenancy).namespace };
            if !rule.resource.is_of_partition() {
                rule.zone.namespace = namespace;
            }
        }
        out.push(Source { role: role.clone(), name: Str::from(name), rules: read.rules });
    };
    for identity in grants.services.iter().filter(|i| counts(&i.datacenters)) {
        add(format!("service identity {}", identity.service), builtin::service_rules(identity), false);
    }
    for identity in grants.nodes.iter().filter(|i| i.datacenter.eq_ignore_ascii_case(datacenter)) {
        // An agent's node has services of every namespace.
        add(format!("node identity {}", identity.node), builtin::node_rules(identity), true);
    }
    for policy in grants.templated.iter().filter(|p| counts(&p.datacenters)) {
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

/// Limits a rule of an identity or template to a namespace other than `default`. Returns whether anything is left of it.
fn confine(rule: &mut Rule, tenancy: &Tenancy) -> bool {
    // `mesh:read` in the whole partition would reveal the inline certificates of other namespaces.
    if rule.resource == Resource::Mesh {
        rule.zone = Zone::of(tenancy);
    }
    let of_nodes = matches!(rule.resource, Resource::Node | Resource::Agent);
    !rule.resource.is_of_partition()
        || rule.resource == Resource::Mesh
        || (of_nodes && rule.level == Level::Read)
}

/// What a token may do in a datacenter.
pub fn authorizer(
    resolved: &Resolved,
    datacenter: &str,
    defaults: Defaults,
    broken: impl FnMut(&str, &str),
) -> Authorizer {
    let sources = sources(resolved, datacenter, broken);
    let links = resolved.policies.iter().map(|p| &p.id).chain(resolved.roles.iter().map(|r| &r.id));
    Authorizer::new(sources.iter().flat_map(|s| &s.rules), defaults)
        .in_partition(resolved.token.tenancy.partition())
        .linked_to(links.cloned().collect())
}
