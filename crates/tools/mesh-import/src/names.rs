//! Names of services, subset filters and weights, as all converters write them.

use crate::object::Labels;
use std::fmt;
use types::{
    Str,
    entry::{Hundredths, ServiceRef},
    names::DEFAULT,
};

/// A namespaced name. Each Kubernetes namespace maps to the Consul namespace of the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Name {
    /// The namespace, which is never empty.
    pub namespace: Str,
    pub name: Str,
}

impl Name {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self {
            namespace: Str::new(if namespace.is_empty() { DEFAULT } else { namespace }),
            name: Str::new(name),
        }
    }

    /// Returns the namespace field for a reference from `namespace`: empty if the namespaces are equal.
    pub fn namespace_from(&self, namespace: &str) -> Str {
        if self.namespace == namespace { Str::default() } else { self.namespace.clone() }
    }

    /// Returns the service and namespace with which the entry `from` refers to this service. Both are empty if the entry refers to itself.
    pub(crate) fn relative_to(&self, from: &Self) -> (Str, Str) {
        (if self == from { Str::default() } else { self.name.clone() }, self.namespace_from(&from.namespace))
    }

    /// Builds a reference to this service from an entry in `namespace`.
    pub fn reference_from(&self, namespace: &str) -> ServiceRef {
        ServiceRef { namespace: self.namespace_from(namespace), ..ServiceRef::from(self.name.clone()) }
    }
}

/// `NAME`, or `NAMESPACE/NAME` outside the default namespace.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reference_from(DEFAULT).fmt(f)
    }
}

pub(crate) fn meta_key(label: &str) -> String {
    label.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_")
}

/// The subset filter for instances that have all these labels as metadata.
pub(crate) fn meta_filter(labels: &Labels<'_>) -> Str {
    let term = |(label, value): (&&str, &&str)| {
        let (key, value) = (meta_key(label), serde_json::Value::from(*value));
        match key.starts_with(|c: char| c.is_ascii_alphabetic()) && !key.contains('-') {
            true => format!("Service.Meta.{key} == {value}"),
            false => format!("Service.Meta[\"{key}\"] == {value}"),
        }
    };
    labels.iter().map(term).collect::<Vec<_>>().join(" and ").into()
}

/// Converts relative weights to percentages that sum to 100. The largest share absorbs the rounding error. If all weights are 0, the shares
/// are equal.
pub(crate) fn percentages(weights: &[u32]) -> Vec<Hundredths> {
    let equal = weights.iter().all(|weight| *weight == 0);
    let weights: Vec<i64> = weights.iter().map(|weight| if equal { 1 } else { i64::from(*weight) }).collect();
    let total: i64 = weights.iter().sum();
    let mut shares: Vec<Hundredths> =
        weights.iter().map(|weight| Hundredths(weight * 10_000 / total)).collect();
    let rest = 10_000 - shares.iter().map(|share| share.0).sum::<i64>();
    if let Some(largest) = shares.iter_mut().rev().max_by_key(|share| share.0) {
        largest.0 += rest;
    }
    shares
}

/// A regular expression that matches exactly `text`.
pub(crate) fn regex_literal(text: &str) -> String {
    let escape = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
    text.chars().flat_map(escape).collect()
}
