//! References in entries that can only be checked against a cluster.

use super::{Finding, Linter, Problem};
use crate::document::{Document, Value};
use std::collections::{BTreeMap, BTreeSet};
use syntax::Data;
use types::{
    Str,
    entry::EntryKind,
    names::{ANY, DEFAULT, fold},
};

/// The kind of object that a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Referent {
    /// A service that an entry configures, allows or exports, in any namespace.
    Service,
    /// A namespace of the entry's partition.
    Namespace,
    /// A cluster peer of the config entry's partition.
    Peer,
    /// A datacenter.
    Datacenter,
}

/// The names of one kind of [`Referent`] that entries refer to, in lower case. Each maps to the findings to report if it does not exist.
pub type References = BTreeMap<Str, Vec<Finding>>;

impl Referent {
    fn of(kind: EntryKind, value: &Value<'_>) -> Option<Self> {
        let is_set =
            |key| value.siblings.iter().any(|m| m.key == key && m.value.data != Data::Text(String::new()));
        let is_local = !["Peer", "Partition", "SamenessGroup"].into_iter().any(is_set);
        let is_of_service = matches!(kind, EntryKind::ServiceDefaults | EntryKind::ServiceIntentions);
        match (value.field.record, value.field.name) {
            ("", "Name") if is_of_service => Some(Self::Service),
            ("", _) => None,
            ("IntentionSource" | "ExportedService" | "RouteCaller", "Name") if is_local => {
                Some(Self::Service)
            }
            (_, "Name") if kind == EntryKind::TerminatingGateway && is_local => Some(Self::Service),
            (_, "Namespace") if is_local && value.text() != DEFAULT => Some(Self::Namespace),
            (_, "Peer") => Some(Self::Peer),
            (_, "Datacenter" | "Datacenters") => Some(Self::Datacenter),
            _ => None,
        }
    }

    /// Returns the findings for names that are not in `existing`.
    ///
    /// Entries are often written before their service is deployed, so a missing service is reported only if its name looks like a typo of
    /// an existing service.
    pub fn missing<'a>(
        self,
        references: References,
        existing: impl IntoIterator<Item = &'a str>,
    ) -> Vec<Finding> {
        let existing: BTreeSet<Str> = existing.into_iter().map(fold).collect();
        let by_variant: BTreeMap<String, &Str> = existing
            .iter()
            .flat_map(|name| variants(name).into_iter().map(move |variant| (variant, name)))
            .collect();
        let mut findings = Vec::new();
        for (name, uses) in references.into_iter().filter(|(name, _)| !existing.contains(name)) {
            let similar = variants(&name).iter().find_map(|variant| by_variant.get(variant));
            let (problem, noun) = match self {
                Self::Service if similar.is_none() => continue,
                Self::Service => (Problem::Suspicious, "service"),
                Self::Namespace => (Problem::MissingTarget, "namespace"),
                Self::Peer => (Problem::MissingTarget, "peer"),
                Self::Datacenter => (Problem::MissingTarget, "datacenter"),
            };
            let hint = similar.map(|similar| format!("; did you mean {similar:?}?")).unwrap_or_default();
            let message = format!("there is no {noun} {name:?}{hint}");
            findings.extend(uses.into_iter().map(|one| Finding { problem, message: message.clone(), ..one }));
        }
        findings
    }
}

/// Returns `name` and each variant of it with one letter deleted. Two names that are one typo apart share a variant, so typos can be found
/// without comparing all pairs.
///
/// Digits and letters of short words are never deleted, because they distinguish related services such as `api-v1` or `db-eu`.
fn variants(name: &str) -> Vec<String> {
    let name = name.replace('_', "-");
    let (mut out, mut start) = (Vec::new(), 0);
    if name.is_ascii() && name.len() <= 64 {
        for word in name.split(|c: char| !c.is_ascii_alphabetic()) {
            let letters = (start..start + word.len()).filter(|_| word.len() > 3);
            out.extend(letters.map(|at| [&name[..at], &name[at + 1..]].concat()));
            start += word.len() + 1;
        }
    }
    out.push(name);
    out
}

impl Linter<'_> {
    pub(super) fn references(&mut self, document: &Document<'_>) {
        for value in document.values.iter().filter(|value| !matches!(value.text(), "" | ANY)) {
            if value.field.name == "SamenessGroup" && self.view.group(value.text()).is_empty() {
                self.add(
                    Problem::MissingTarget,
                    &value.path,
                    format!("there is no sameness-group {:?}", value.text()),
                );
            }
            if let Some(referent) = Referent::of(self.entry.kind(), value) {
                let finding = self.finding(Problem::MissingTarget, &value.path, String::new());
                self.report
                    .references
                    .entry(referent)
                    .or_default()
                    .entry(fold(value.text()))
                    .or_default()
                    .push(finding);
            }
        }
    }
}
