//! Why a decision came out as it did, and what would change it.

use crate::{
    authorizer::Authorizer,
    permission::{Level, Permission, Resource},
    resolve::Source,
    rules::{Label, Rule},
};
use std::cmp::Reverse;
use types::{Str, Tenancy, names::fold};

/// What decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecidedBy {
    /// The token may do everything.
    Management,
    /// A rule for this very name.
    Exact,
    /// A rule for what the name begins with.
    Prefix,
    /// A rule for something that has no name.
    Single,
    /// The rule of `operator`, because there is none for the mesh.
    Operator,
    /// There is no rule: the default policy.
    Default,
    /// The token belongs to another partition.
    Partition,
}

impl DecidedBy {
    /// In words.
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

/// Why a permission is there or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    /// Whether it is there.
    pub allow: bool,
    /// What decided.
    pub by: DecidedBy,
    /// The rule as one could write it, `""` if there is none.
    pub rule: Str,
    /// Policy or identity that has it.
    pub policy: Str,
    /// Role through which the token has that policy, `""` if it has it by itself.
    pub role: Str,
    /// The smallest rule that would permit it, `""` if it is permitted or no rule can.
    pub grant: Str,
}

/// Explains what `rights` decides about a permission, from the sources that it was made of.
pub fn explain(rights: &Authorizer, sources: &[Source], wanted: &Permission) -> Explanation {
    let allow = rights.has(wanted);
    let barred = rights.is_barred(wanted.resource, &wanted.tenancy);
    let grant = if allow || barred { Str::default() } else { grant(wanted) };
    let found = |by, found: Option<(&Source, &Rule)>| Explanation {
        allow,
        by,
        rule: found.map(|(_, rule)| written(rule)).unwrap_or_default(),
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
    let (resource, tenancy, name) = (wanted.resource, &wanted.tenancy, wanted.name.as_deref());
    let any_case = wanted.level == Level::Write
        && name.is_some_and(|name| rights.guards_other_spelling(resource, tenancy, name));
    if let Some((source, rule)) = deciding(sources, resource, tenancy, name, any_case) {
        let by = match &rule.label {
            None => DecidedBy::Single,
            Some(Label::Exact(_)) => DecidedBy::Exact,
            Some(Label::Prefix(_)) => DecidedBy::Prefix,
        };
        return found(by, Some((source, rule)));
    }
    let falls_back = matches!(wanted.resource, Resource::Mesh | Resource::Peering);
    match deciding(sources, Resource::Operator, tenancy, None, false).filter(|_| falls_back) {
        Some(operator) => found(DecidedBy::Operator, Some(operator)),
        None => found(DecidedBy::Default, None),
    }
}

/// The level that a rule gives of a resource; intentions stand in the rules of services.
fn level_of(rule: &Rule, resource: Resource) -> Option<Level> {
    if resource == Resource::Intention && rule.resource == Resource::Service {
        Some(rule.intentions.unwrap_or(if rule.level == Level::Deny { Level::Deny } else { Level::Read }))
    } else {
        (rule.resource == resource).then_some(rule.level)
    }
}

/// The rule that decides: of the narrowest zone and label, the one whose level holds when they are merged.
fn deciding<'a>(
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
        // `deny` holds against all others, then the highest level does.
        let rank = if *level == Level::Deny { 0 } else { 1 + (Level::Write as u8 - *level as u8) };
        (zone, rule.label.as_ref().map(width), rank)
    });
    best.map(|(source, rule, _)| (source, rule))
}

/// A rule as it stands in a policy, on one line.
fn written(rule: &Rule) -> Str {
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

/// The smallest rule that gives a permission.
fn grant(wanted: &Permission) -> Str {
    let (resource, level) = (wanted.resource.name(), wanted.level.name());
    Str::from(match (&wanted.name, wanted.resource) {
        (Some(name), Resource::Intention) => {
            format!("service {:?} {{ policy = \"read\" intentions = {level:?} }}", name.as_str())
        }
        (Some(name), _) => format!("{resource} {:?} {{ policy = {level:?} }}", name.as_str()),
        (None, _) if wanted.resource.is_labelled() => {
            format!("{resource}_prefix \"\" {{ policy = {level:?} }}")
        }
        (None, _) => format!("{resource} = {level:?}"),
    })
}
