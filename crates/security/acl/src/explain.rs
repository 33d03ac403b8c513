//! Explains an ACL decision, and suggests a rule that would grant a missing permission.

use crate::{
    authorizer::Authorizer,
    permission::{Level, Permission, Resource},
    resolve::Source,
    rules::{Label, Rule},
};
use std::cmp::Reverse;
use types::{Str, Tenancy, names::fold};

/// The basis of an ACL decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecidedBy {
    /// The token may do everything.
    Management,
    /// An exact-match rule.
    Exact,
    /// A prefix rule.
    Prefix,
    /// A rule for an unlabelled resource, such as `operator`.
    Single,
    /// The `operator` rule decided, because no `mesh` or `peering` rule exists.
    Operator,
    /// The default policy, because no rule matches.
    Default,
    /// The token belongs to another partition.
    Partition,
}

impl DecidedBy {
    /// A human-readable label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Management => "management",
            Self::Exact => "exact rule",
            Self::Prefix => "prefix rule",
            Self::Single => "rule",
            Self::Operator => "operator rule",
            Self::Default => "default policy",
            Self::Partition => "partition of the token",
        }
    }
}

/// The explanation of an ACL decision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    /// Whether the permission is granted.
    pub allow: bool,
    /// The basis of the decision.
    pub by: DecidedBy,
    /// The deciding rule in HCL, or `""` if there is none.
    pub rule: Str,
    /// The policy or identity that contains the rule.
    pub policy: Str,
    /// The role that links the policy, or `""` if the token links it directly.
    pub role: Str,
    /// The narrowest rule that would grant the permission; `""` if it is already granted or no rule can grant it.
    pub grant: Str,
}

/// Explains the decision of `rights` on a permission. `sources` are the rules that `rights` was built from.
pub fn explain(rights: &Authorizer, sources: &[Source], permission: &Permission) -> Explanation {
    let allow = rights.has(permission);
    let barred = rights.is_barred(permission.resource, &permission.tenancy);
    let grant = if allow || barred { Str::default() } else { grant(permission) };
    let found = |by, found: Option<(&Source, &Rule)>| Explanation {
        allow,
        by,
        rule: found.map(|(_, rule)| format_rule(rule)).unwrap_or_default(),
        policy: found.map(|(source, _)| source.name.clone()).unwrap_or_default(),
        role: found.map(|(source, _)| source.role.clone()).unwrap_or_default(),
        grant: grant.clone(),
    };
    if rights.allows_everything() {
        return found(DecidedBy::Management, None);
    }
    if barred {
        return found(DecidedBy::Partition, None);
    }
    let (resource, tenancy, name) = (permission.resource, &permission.tenancy, permission.name.as_deref());
    let any_case = permission.level == Level::Write
        && name.is_some_and(|name| rights.guards_other_spelling(resource, tenancy, name));
    if let Some((source, rule)) = deciding_rule(sources, resource, tenancy, name, any_case) {
        let by = match &rule.label {
            None => DecidedBy::Single,
            Some(Label::Exact(_)) => DecidedBy::Exact,
            Some(Label::Prefix(_)) => DecidedBy::Prefix,
        };
        return found(by, Some((source, rule)));
    }
    let falls_back = matches!(permission.resource, Resource::Mesh | Resource::Peering);
    match deciding_rule(sources, Resource::Operator, tenancy, None, false).filter(|_| falls_back) {
        Some(operator) => found(DecidedBy::Operator, Some(operator)),
        None => found(DecidedBy::Default, None),
    }
}

/// Returns the level that a rule grants on `resource`. Intention levels come from service rules.
fn level_of(rule: &Rule, resource: Resource) -> Option<Level> {
    if resource == Resource::Intention && rule.resource == Resource::Service {
        Some(rule.intentions.unwrap_or(if rule.level == Level::Deny { Level::Deny } else { Level::Read }))
    } else {
        (rule.resource == resource).then_some(rule.level)
    }
}

/// Finds the rule that decided access. The most specific zone and label win, and ties are broken as when rules are merged.
fn deciding_rule<'a>(
    sources: &'a [Source],
    resource: Resource,
    tenancy: &Tenancy,
    name: Option<&str>,
    any_case: bool,
) -> Option<(&'a Source, &'a Rule)> {
    let width = |label: &Label| (matches!(label, Label::Prefix(_)), Reverse(label.text().len()));
    let fits = |rule: &Rule| {
        rule.zone.partition.fits(tenancy.partition())
            && rule.zone.namespace.fits(tenancy.namespace())
            && match (&rule.label, name) {
                (Some(label), Some(name)) if any_case => label.folded().fits(&fold(name)),
                (Some(label), Some(name)) => label.fits(name),
                (None, None) => true,
                _ => false,
            }
    };
    let rules = sources.iter().flat_map(|source| source.rules.iter().map(move |rule| (source, rule)));
    let candidates =
        rules.filter_map(|(s, r)| Some((s, r, level_of(r, resource)?))).filter(|(_, r, _)| fits(r));
    let best = candidates.min_by_key(|(_, rule, level)| {
        let zone = (width(&rule.zone.partition), width(&rule.zone.namespace));
        // `deny` wins, then the highest level.
        let rank = if *level == Level::Deny { 0 } else { 1 + (Level::Write as u8 - *level as u8) };
        (zone, rule.label.as_ref().map(width), rank)
    });
    best.map(|(source, rule, _)| (source, rule))
}

fn format_rule(rule: &Rule) -> Str {
    let (resource, level) = (rule.resource.name(), rule.level.name());
    Str::from(match &rule.label {
        None => format!("{resource} = {level:?}"),
        Some(label) => {
            let prefix = if matches!(label, Label::Prefix(_)) { "_prefix" } else { "" };
            let intentions =
                rule.intentions.map(|level| format!(" intentions = {:?}", level.name())).unwrap_or_default();
            format!("{resource}{prefix} {:?} {{ policy = {level:?}{intentions} }}", label.text().as_str())
        }
    })
}

/// Returns the narrowest rule that grants a permission, in HCL.
fn grant(permission: &Permission) -> Str {
    let (resource, level) = (permission.resource.name(), permission.level.name());
    Str::from(match (&permission.name, permission.resource) {
        (Some(name), Resource::Intention) => {
            format!("service {:?} {{ policy = \"read\" intentions = {level:?} }}", name.as_str())
        }
        (Some(name), _) => format!("{resource} {:?} {{ policy = {level:?} }}", name.as_str()),
        (None, _) if permission.resource.is_labelled() => {
            format!("{resource}_prefix \"\" {{ policy = {level:?} }}")
        }
        (None, _) => format!("{resource} = {level:?}"),
    })
}
