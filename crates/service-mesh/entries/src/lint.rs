//! Lints a set of valid entries for suspicious values, unreachable rules and dangling references.

mod references;
mod shadowing;
mod targets;
#[cfg(test)]
mod tests;
mod values;

pub use references::{References, Referent};
pub use targets::Target;

use crate::document::Document;
use serde::{Deserialize, Serialize};
use service_config::{
    View,
    api_gateway::{Bindings, WITH_STATUS},
    chain::{EntryIndex, Validator},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionJwt},
};

/// The class of a [`Finding`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Problem {
    /// A server would refuse the entry.
    Invalid,
    /// A route or permission is shadowed by an earlier one.
    Unreachable,
    /// No instance belongs to a subset.
    EmptySubset,
    /// A service, subset or entry that is referenced does not exist.
    MissingTarget,
    /// A gateway or route is stored, but not served.
    NotServed,
    /// A value has no effect.
    NoEffect,
    /// A value is probably misspelt, or lacks its unit.
    Suspicious,
}

impl Problem {
    /// Returns the name used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::Unreachable => "unreachable",
            Self::EmptySubset => "empty-subset",
            Self::MissingTarget => "missing-target",
            Self::NotServed => "not-served",
            Self::NoEffect => "no-effect",
            Self::Suspicious => "suspicious",
        }
    }
}

/// A problem that the linter found in a config entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// The entry, as [`label`] names it.
    pub entry: String,
    /// The path of the field; empty for the whole entry.
    pub field: String,
    /// The class of the problem.
    pub problem: Problem,
    /// A description of the problem.
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let space = if self.field.is_empty() { "" } else { " " };
        write!(f, "{} {}{space}{}: {}", self.problem.as_str(), self.entry, self.field, self.message)
    }
}

/// Lint results: definite findings, and references that must be checked against the catalog.
#[derive(Default, Debug)]
pub struct Report {
    /// Findings that do not depend on the catalog.
    pub findings: Vec<Finding>,
    /// Services and subsets that should have instances. Each maps to the findings to report if it has none.
    pub targets: BTreeMap<Target, Vec<Finding>>,
    /// The other names that the entries refer to, by kind. [`Referent::missing`] checks that they exist.
    pub references: BTreeMap<Referent, References>,
}

/// Names a config entry in messages: `KIND/NAME`, or `KIND/NAMESPACE/NAME` outside the default namespace.
pub fn label(entry: &ConfigEntry) -> String {
    format!("{}/{}", entry.kind(), qualified(&entry.tenancy, &entry.name))
}

/// Formats `NAME`, `NAMESPACE/NAME` or `PARTITION/NAMESPACE/NAME`, omitting leading parts that are `default`.
pub fn qualified(tenancy: &Tenancy, name: &str) -> String {
    match (tenancy.partition(), tenancy.namespace()) {
        ("default", "default") => name.to_owned(),
        ("default", namespace) => format!("{namespace}/{name}"),
        (partition, namespace) => format!("{partition}/{namespace}/{name}"),
    }
}

/// Lints config entries that are already normalized. References into partitions absent from `entries` are not followed.
pub fn check(entries: &[Arc<ConfigEntry>]) -> Report {
    check_selected(entries, |_| true)
}

/// As [`check`], but reports only on the entries that are selected.
pub fn check_selected(entries: &[Arc<ConfigEntry>], is_selected: impl Fn(&ConfigEntry) -> bool) -> Report {
    let index = EntryIndex::new(entries);
    let partitions = entries.iter().map(|entry| entry.tenancy.partition()).collect();
    let (mut report, mut chains, mut chain_errors) =
        (Report::default(), Validator::default(), BTreeSet::new());
    for entry in entries.iter().filter(|entry| is_selected(entry)) {
        let view = View::new(&index, &entry.tenancy);
        let before = report.findings.len();
        let mut linter = Linter { entry, view: &view, partitions: &partitions, report: &mut report };
        linter.targets();
        let is_chain = [EntryKind::ServiceRouter, EntryKind::ServiceSplitter, EntryKind::ServiceResolver];
        if is_chain.contains(&entry.kind())
            && !linter.leaves_partitions()
            && let Err(why) = chains.check(&view, &entry.name).map_err(String::from)
            // Report a chain error only once, and only if no missing-target finding already explains it.
            && chain_errors.insert(why.clone())
            && linter.report.findings.len() == before
        {
            linter.add(Problem::Invalid, "", why);
        }
        linter.shadowing();
        linter.jwt_providers();
        linter.fields();
        if WITH_STATUS.contains(&entry.kind()) {
            // A gateway's status depends on every route, so pass all entries.
            // A route's status depends on no other route, so pass only that route.
            let routes =
                if entry.kind() == EntryKind::ApiGateway { entries } else { std::slice::from_ref(entry) };
            linter.status(&Bindings::new(&index, view.clone(), routes.iter().map(Arc::as_ref)));
        }
        for warning in crate::warnings(entry) {
            linter.add(Problem::NoEffect, "", warning);
        }
    }
    report
}

/// The context for linting one config entry.
struct Linter<'a> {
    entry: &'a ConfigEntry,
    view: &'a View<'a>,
    partitions: &'a BTreeSet<&'a str>,
    report: &'a mut Report,
}

impl Linter<'_> {
    fn finding(&self, problem: Problem, field: &str, message: String) -> Finding {
        Finding { entry: label(self.entry), field: field.to_owned(), problem, message }
    }

    fn add(&mut self, problem: Problem, field: &str, message: String) {
        let finding = self.finding(problem, field, message);
        self.report.findings.push(finding);
    }

    /// Runs the checks on individual values and references, wherever they occur in the entry.
    fn fields(&mut self) {
        let mut json = Vec::new();
        api::entry::encode(&mut json, self.entry);
        match syntax::json::read(&String::from_utf8_lossy(&json)) {
            Ok(node) => {
                let document = Document::new(&node);
                self.values(&document);
                self.references(&document);
            }
            Err(error) => {
                self.add(Problem::Suspicious, "", format!("its values cannot be checked: {}", error.what));
            }
        }
    }

    fn status(&mut self, bindings: &Bindings<'_>) {
        for condition in bindings.status(self.entry).conditions {
            if (condition.status == "True") == (condition.condition_type == "Conflicted") {
                let about = &condition.resource;
                let place = [&about.name, &about.section_name].into_iter().filter(|part| !part.is_empty());
                let place = place.map(types::Str::as_str).collect::<Vec<_>>().join("/");
                let at = if place.is_empty() { place } else { format!(" at {place}") };
                self.add(Problem::NotServed, "", format!("{}{at}: {}", condition.reason, condition.message));
            }
        }
    }

    fn jwt_providers(&mut self) {
        let EntryBody::ServiceIntentions(body) = &self.entry.body else { return };
        let mut check = |field: &str, jwt: &IntentionJwt| {
            for provider in &jwt.providers {
                if self.view.shared(EntryKind::JwtProvider, &provider.name).is_none() {
                    let message = format!("there is no jwt-provider {:?}", provider.name.as_str());
                    self.add(Problem::MissingTarget, field, message);
                }
            }
        };
        body.jwt.iter().for_each(|jwt| check("JWT", jwt));
        for source in body.sources.iter().chain(&body.dry_run_sources) {
            for (i, permission) in source.permissions.iter().enumerate() {
                let field = format!("Sources[{}].Permissions[{i}].JWT", source.name);
                let excluded = permission.not.iter().flat_map(|not| &not.jwt);
                permission.jwt.iter().chain(excluded).for_each(|jwt| check(&field, jwt));
            }
        }
    }
}
