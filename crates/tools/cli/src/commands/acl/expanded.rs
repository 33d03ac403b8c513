//! Formats a token with its effective rules, for `acl token read -expanded`.

use super::{
    format::Lines,
    grants::{self, Link},
    policy::Policy,
    role::Role,
    token::{Token, head},
};
use serde::Deserialize;

/// The response to a token read with `?expanded`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Expanded {
    #[serde(flatten)]
    token: Token,
    expanded_policies: Option<Vec<Policy>>,
    expanded_roles: Option<Vec<Role>>,
    #[serde(default, rename = "AgentACLDefaultPolicy")]
    default_policy: String,
    #[serde(default, rename = "AgentACLDownPolicy")]
    down_policy: String,
    #[serde(default)]
    resolved_by_agent: String,
}

/// Formats the token, then its rules grouped by source, then the defaults that apply if no rule matches.
pub(super) fn pretty(e: &Expanded, meta: bool) -> String {
    let mut lines = head(&e.token, meta);
    let policies = e.expanded_policies.as_deref().unwrap_or_default();
    let roles = e.expanded_roles.as_deref().unwrap_or_default();
    show_linked(e.token.held.policies.as_deref(), policies, &mut lines);
    if !roles.is_empty() {
        lines.line(0, "Roles:");
    }
    for role in roles {
        lines.line(1, format!("Role Name: {}", role.name));
        lines.nested(2, |lines| {
            lines.line(0, format!("ID: {}", role.id));
            lines.line(0, format!("Description: {}", role.description));
            show_linked(role.held.policies.as_deref(), policies, lines);
            grants::show_identities(&role.held, lines);
        });
    }
    grants::show_identities(&e.token.held, &mut lines);
    let linked = |policy: &&Policy| {
        let links = roles.iter().map(|r| &r.held).chain([&e.token.held]).filter_map(|h| h.policies.as_ref());
        links.flatten().any(|link| link.id == policy.id)
    };
    let others: Vec<&Policy> = policies.iter().filter(|p| !linked(p)).collect();
    if !others.is_empty() {
        lines.line(0, "Rules of Identities and Templated Policies:");
        lines.nested(1, |lines| others.into_iter().for_each(|policy| show(policy, lines)));
    }
    let (default, down) = (&e.default_policy, &e.down_policy);
    lines.finish()
        + &format!(
            "\n=== End of Authorizer Layer 0: Token ===\n\
             === Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===\n\
             Default Policy: {default}\n   Description: Applies if no rule matches (acl.default_policy of agent {})\n\n\
             Down Policy: {down}\n   Description: Applies while no server is available to resolve a token (acl.down_policy)\n",
            e.resolved_by_agent
        )
}

fn show_linked(links: Option<&[Link]>, all: &[Policy], lines: &mut Lines) {
    let links = links.unwrap_or_default();
    if !links.is_empty() {
        lines.line(0, "Policies:");
    }
    lines.nested(1, |lines| {
        for link in links {
            match all.iter().find(|p| p.id == link.id) {
                Some(policy) => show(policy, lines),
                None => lines.line(0, format!("{} - {}", link.id, link.name)),
            }
        }
    });
}

fn show(policy: &Policy, lines: &mut Lines) {
    lines.line(0, format!("Policy Name: {}", policy.name));
    lines.nested(1, |lines| {
        lines.line(0, format!("ID: {}", policy.id));
        lines.line(0, format!("Description: {}", policy.description));
        if let Some(datacenters) = policy.datacenters.as_ref().filter(|d| !d.is_empty()) {
            lines.line(0, format!("Datacenters: {}", datacenters.join(", ")));
        }
        lines.line(0, "Rules:");
        lines.block(1, &policy.rules);
    });
}
