//! Reverse index from a service to the entries that send traffic to it. Derived from the rows; not part of snapshots.

use imbl::OrdSet;
use types::{
    Str,
    entry::{ConfigEntry, EntryKey, LinkField, ServiceLink},
    names::fold,
};

/// A reference from a config entry to a service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Link {
    /// The router, splitter, resolver or gateway that contains the reference.
    pub from: EntryKey,
    /// The namespace as written. Empty means the entry's namespace.
    pub namespace: Str,
    /// The partition as written. Empty means the entry's partition.
    pub partition: Str,
}

/// An index from a lower-cased service name to the config entries that reference it. The link is `None` only in the lower bound of a range
/// scan.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Links(OrdSet<(Str, Option<Link>)>);

impl Links {
    pub fn add(&mut self, entry: &ConfigEntry) {
        self.0.extend(links(entry));
    }

    pub fn remove(&mut self, entry: &ConfigEntry) {
        for link in links(entry) {
            self.0.remove(&link);
        }
    }

    /// Returns the references to services with this lower-cased name, in any namespace.
    pub fn to(&self, service: &Str) -> impl Iterator<Item = &Link> {
        let range = self.0.range((service.clone(), None)..);
        range.take_while(move |(name, _)| name == service).filter_map(|(_, link)| link.as_ref())
    }
}

fn links(entry: &ConfigEntry) -> Vec<(Str, Option<Link>)> {
    let from = entry.key();
    let indexed = |to: ServiceLink<'_>| {
        let name = match to.field {
            // API gateway routes are not validated against their target services' config entries, so they need no links.
            LinkField::RuleService { .. } | LinkField::RuleMirror { .. } | LinkField::TcpService { .. } => {
                return None;
            }
            LinkField::Route { destination: None, .. } => return None,
            LinkField::ListenerService { .. } | LinkField::LinkedService { .. } => to.service,
            LinkField::Route { .. }
            | LinkField::RouteSplit { .. }
            | LinkField::RouteMirror { .. }
            | LinkField::Split { .. }
            | LinkField::Redirect(_)
            | LinkField::Failover { .. }
            | LinkField::FailoverTarget { .. } => {
                if to.service.is_empty() {
                    entry.name.as_str()
                } else {
                    to.service
                }
            }
        };
        let link =
            Link { from: from.clone(), namespace: to.namespace.into(), partition: to.partition.into() };
        Some((fold(name), Some(link)))
    };
    entry.service_links().into_iter().filter_map(indexed).collect()
}
