//! Converts Istio, Gateway API and App Mesh objects to config entries.
//!
//! [`convert`] runs the converters of one [`Source`]. It returns validated entries in an order that a server accepts, and a report of what
//! was not converted. The entries never allow more traffic than the source mesh did.
//! The crate does no I/O: the caller reads and writes files.

mod app_mesh;
mod budget;
mod cluster;
mod conversion;
mod crd;
mod entry_set;
mod gateway_api;
#[cfg(test)]
mod growth_tests;
mod input;
mod istio;
pub mod merge;
mod names;
mod object;
mod output;
mod report;
#[cfg(test)]
mod resource_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod validate;

pub use conversion::convert;
pub use input::{INPUT_BYTES_MAX, InputError, InputFile};
pub use output::{Format, OutputFile};
pub use report::{Level, Note};

use budget::{Budget, Cost, ITEM_BYTES};
use cluster::Cluster;
use entry_set::EntrySet;
use names::Name;
use object::{APP_MESH_GROUP, AWS_CLI, Object, UNRESOLVED};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::ConfigEntry;

/// The mesh that the input comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// Istio and the Kubernetes Gateway API.
    Istio,
    /// AWS App Mesh.
    AppMesh,
}

impl Source {
    fn subcommand(self) -> &'static str {
        match self {
            Self::Istio => "istio",
            Self::AppMesh => "appmesh",
        }
    }

    fn of_group(group: &str) -> Option<Self> {
        match group {
            AWS_CLI | UNRESOLVED | APP_MESH_GROUP => Some(Self::AppMesh),
            _ if group.ends_with(".istio.io") => Some(Self::Istio),
            "gateway.networking.k8s.io" | "gateway.networking.x-k8s.io" => Some(Self::Istio),
            _ => None,
        }
    }
}

/// User-supplied options of an import.
#[derive(Clone, Default, Debug)]
pub struct Options {
    /// Caller services, as `NAME` or `NAMESPACE/NAME`, that get their destinations' connection limits as upstream overrides.
    pub callers: Vec<String>,
    /// Service accounts and the services that run with them, each `NAME` or `NAMESPACE/NAME`.
    pub service_accounts: Vec<(String, String)>,
    /// Values for CloudFormation templates, keyed by the name of a parameter, the name of an export, or `RESOURCE.ATTRIBUTE`. A key of the
    /// form `FILE:NAME` applies only to that file.
    pub parameters: Vec<(String, String)>,
}

/// A valid config entry, without server-side defaults.
pub struct Imported {
    /// The generated config entry.
    pub entry: ConfigEntry,
    /// The entry's source objects, each as `KIND/NAME`.
    pub origins: Vec<String>,
}

/// The result of a conversion.
pub struct Import {
    /// The entries in dependency order.
    pub entries: Vec<Imported>,
    /// The lines of the import report, sorted.
    pub notes: Vec<Note>,
    source: Source,
    /// For each Kubernetes Service in the input, one of its ports.
    service_ports: BTreeMap<Name, u32>,
}

impl Import {
    /// Whether the report lists no lost settings and no differences in behaviour.
    pub fn is_equivalent(&self) -> bool {
        self.notes.iter().all(|note| note.level > Level::Differs)
    }

    /// Adds lines to the report.
    pub fn report(&mut self, notes: impl IntoIterator<Item = Note>) {
        self.notes.extend(notes);
        self.notes.sort();
        self.notes.dedup();
    }
}

/// The inputs and outputs of the converters.
pub(crate) struct Context<'a> {
    /// The input objects, sorted by group, kind, namespace and name, without duplicates.
    objects: &'a [Object],
    /// Every namespace that the input names.
    namespaces: BTreeSet<&'a str>,
    pub budget: &'a Budget,
    pub options: &'a Options,
    pub cluster: &'a Cluster<'a>,
    pub entries: EntrySet<'a>,
    /// General report lines, which are not tied to an input object.
    pub notes: Vec<Note>,
}

impl<'a> Context<'a> {
    /// The input objects of one API group and kind, sorted by namespace and name.
    pub fn objects(&self, group: &str, kind: &str) -> &'a [Object] {
        let start = self.objects.partition_point(|o| (o.group.as_str(), o.kind.as_str()) < (group, kind));
        let rest = &self.objects[start..];
        &rest[..rest.partition_point(|o| o.group == group && o.kind == kind)]
    }

    /// Looks up an object by group, kind, namespace and name.
    pub fn object(&self, group: &str, kind: &str, id: &Name) -> Option<&'a Object> {
        let objects = self.objects(group, kind);
        let key = (id.namespace.as_str(), id.name.as_str());
        objects
            .binary_search_by(|o| (o.namespace.as_str(), o.name.as_str()).cmp(&key))
            .ok()
            .map(|i| &objects[i])
    }

    /// Resolves a Kubernetes host name in `namespace` to a service.
    pub fn host(&self, host: &str, namespace: &str) -> Option<Name> {
        Cluster::host(host, namespace, |name| name == "default" || self.namespaces.contains(name))
    }

    /// Returns the services that use a service account, from the options or else from the input.
    pub fn account_services(&self, account: &Name) -> Vec<Name> {
        let name = |text: &str| match text.split_once('/') {
            Some((namespace, name)) => Name::new(namespace, name),
            None => Name::new(&account.namespace, text),
        };
        let given = self.options.service_accounts.iter().filter(|(given, _)| name(given) == *account);
        let given: Vec<Name> = given.map(|(_, service)| name(service)).collect();
        if given.is_empty() { self.cluster.account_services(account).cloned().collect() } else { given }
    }

    /// Adds a general remark, which does not affect the exit status.
    pub fn note(&mut self, text: &str) {
        if self.budget.spend(Cost::memory(1, 2 * ITEM_BYTES + text.len())) {
            self.notes.push(Note::general(Level::Note, text));
        }
    }
}
