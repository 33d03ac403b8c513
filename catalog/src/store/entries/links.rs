//! Reverse index from a service to the entries that send traffic to it. Derived from the rows; not part of snapshots.

use imbl::OrdSet;
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, EntryKey},
    names::fold,
};

/// A reference to a service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Link {
    /// The router, splitter, resolver or gateway that contains it.
    pub from: EntryKey,
    /// As written; empty for the entry's own.
    pub namespace: Str,
    /// As written; empty for the entry's own.
    pub partition: Str,
}

/// References by folded service name. `None` is never stored: it is the lower bound of a name's range.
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

    /// References to services of this folded name, in any namespace.
    pub fn to(&self, service: &Str) -> impl Iterator<Item = &Link> {
        let range = self.0.range((service.clone(), None)..);
        range.take_while(move |(name, _)| name == service).filter_map(|(_, link)| link.as_ref())
    }
}

fn links(entry: &ConfigEntry) -> Vec<(Str, Option<Link>)> {
    let from = entry.key();
    let link = |name: &str, namespace: &str, partition: &str| {
        (
            fold(name),
            Some(Link { from: from.clone(), namespace: namespace.into(), partition: partition.into() }),
        )
    };
    let to = |name: &str, namespace: &str, partition: &str| {
        link(if name.is_empty() { &entry.name } else { name }, namespace, partition)
    };
    match &entry.body {
        EntryBody::ServiceRouter(b) => {
            let destinations = b.routes.iter().filter_map(|r| r.destination.as_ref());
            let splits = destinations.clone().flat_map(|d| &d.splits);
            let mirrors = destinations.clone().flat_map(|d| &d.policy.mirrors);
            (destinations.map(|d| to(&d.service, &d.namespace, &d.partition)))
                .chain(splits.map(|s| to(&s.service, &s.namespace, &s.partition)))
                .chain(mirrors.map(|m| to(&m.service, &m.namespace, &m.partition)))
                .collect()
        }
        EntryBody::ServiceSplitter(b) => {
            b.splits.iter().map(|s| to(&s.service, &s.namespace, &s.partition)).collect()
        }
        EntryBody::ServiceResolver(b) => {
            let failovers = b.failover.values();
            let targets = failovers.clone().flat_map(|f| &f.targets);
            let targets = targets.map(|t| to(&t.service, &t.namespace, &t.partition));
            let plain = failovers.map(|f| to(&f.service, &f.namespace, ""));
            let redirect = b.redirect.iter().map(|r| to(&r.service, &r.namespace, &r.partition));
            redirect.chain(targets).chain(plain).collect()
        }
        EntryBody::IngressGateway(b) => {
            let services = b.listeners.iter().flat_map(|l| &l.services);
            services.map(|s| link(&s.name, &s.name.namespace, &s.name.partition)).collect()
        }
        EntryBody::TerminatingGateway(b) => {
            b.services.iter().map(|s| link(&s.name, &s.name.namespace, &s.name.partition)).collect()
        }
        EntryBody::ServiceDefaults(_)
        | EntryBody::ProxyDefaults(_)
        | EntryBody::Mesh(_)
        | EntryBody::ServiceIntentions(_)
        | EntryBody::ExportedServices(_)
        | EntryBody::SamenessGroup(_)
        | EntryBody::JwtProvider(_)
        | EntryBody::ApiGateway(_)
        | EntryBody::BoundApiGateway(_)
        | EntryBody::HttpRoute(_)
        | EntryBody::TcpRoute(_)
        | EntryBody::InlineCertificate(_)
        | EntryBody::RequestLimit(_)
        | EntryBody::FileSystemCertificate(_) => Vec::new(),
    }
}
