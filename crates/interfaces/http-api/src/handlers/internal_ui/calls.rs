//! Who calls whom in the mesh, who may, and what says so.

use super::summary::{Summary, summaries};
use api::encode::{self, Array, Object};
use entries::intentions::{self, Intention};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, IntentionSource},
    names::{ANY, fold},
    record::{CheckServiceNode, ServiceKind},
};

/// Why a call is shown.
const REGISTERED: &str = "proxy-registration";
const INTENDED: &str = "specific-intention";
const INTENDED_FOR_ALL: &str = "wildcard-intention";
const BY_DEFAULT: &str = "default-allow";

/// The services of an owner and the calls between them.
pub(super) struct Mesh {
    services: BTreeMap<Str, Summary>,
    /// From caller to called, by folded names, and why they are shown.
    calls: BTreeMap<(Str, Str), &'static str>,
    /// Entries with intentions by their folded destination.
    intentions: BTreeMap<Str, Arc<ConfigEntry>>,
    /// The `*/*` entry of the partition.
    wildcard: Option<Arc<ConfigEntry>>,
    tenancy: Tenancy,
    default_allow: bool,
    /// Whether the calls that transparent proxies may make were too many to list.
    pub(super) implied_omitted: bool,
}

/// What is decided about a call.
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) by_requests: bool,
    exact: bool,
    source: Str,
}

impl Mesh {
    /// `exposed` are pairs of an ingress gateway and a service that it leads to. `implied_max` bounds the pairs of a transparent
    /// service and a destination that are examined.
    pub(super) fn new(
        tenancy: &Tenancy,
        rows: &[CheckServiceNode],
        found: Vec<Arc<ConfigEntry>>,
        exposed: &[(Str, Str)],
        default_allow: bool,
        implied_max: usize,
    ) -> Self {
        let services = summaries(rows);
        let mut calls = BTreeMap::new();
        let mut transparent = BTreeSet::new();
        for row in rows.iter().filter(|row| row.service.kind == ServiceKind::ConnectProxy) {
            let Some(proxy) = row.service.proxy.as_deref() else { continue };
            let own = fold(&proxy.destination_service_name);
            let tenancy = &row.service.tenancy;
            let named = |u: &&types::record::Upstream| {
                matches!(u.destination_type.as_str(), "" | "service")
                    && u.destination_name != ANY
                    && u.destination_peer.is_empty()
                    // These intentions do not apply to a service of another namespace.
                    && tenancy.named(&u.destination_partition, &u.destination_namespace) == *tenancy
            };
            for upstream in proxy.upstreams.iter().filter(named) {
                calls.insert((own.clone(), fold(&upstream.destination_name)), REGISTERED);
            }
            if proxy.mode == "transparent" {
                transparent.insert(own);
            }
        }
        for (gateway, service) in exposed {
            calls.insert((fold(gateway), fold(service)), REGISTERED);
        }
        let (mut wildcards, own): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|entry| entry.tenancy != *tenancy);
        // The last one has its sameness groups expanded.
        let (wildcard, tenancy) = (wildcards.pop(), tenancy.clone());
        let intentions = own.into_iter().map(|entry| (fold(&entry.name), entry)).collect();
        let destinations = services.values().filter(|s| s.in_mesh()).count();
        let implied_omitted = transparent.len().saturating_mul(destinations) > implied_max;
        if implied_omitted {
            transparent.clear();
        }
        let mut mesh =
            Self { services, calls, intentions, wildcard, tenancy, default_allow, implied_omitted };
        mesh.add_intended(&transparent);
        mesh
    }

    /// Adds calls that nobody registered: those of intentions about two services, and whatever a transparent proxy may do.
    fn add_intended(&mut self, transparent: &BTreeSet<Str>) {
        let mut more = Vec::new();
        let is_in = |name: &Str| self.services.get(name).is_some_and(Summary::in_mesh);
        let named = self.intentions.iter().filter(|(name, _)| is_in(name));
        for (destination, entry) in named {
            let EntryBody::ServiceIntentions(body) = &entry.body else { continue };
            let own = |s: &&IntentionSource| s.peer.is_empty() && s.owner(&entry.tenancy) == entry.tenancy;
            let each = body.sources.iter().filter(own).filter(|s| is_in(&fold(&s.name)));
            more.extend(each.map(|s| ((fold(&s.name), destination.clone()), INTENDED)));
        }
        let in_mesh = |summary: &Summary| summary.in_mesh() && summary.kind == ServiceKind::Typical;
        for source in transparent {
            for (destination, _) in self.services.iter().filter(|(name, s)| *name != source && in_mesh(s)) {
                let verdict = self.verdict(source, destination);
                if verdict.allowed || verdict.by_requests {
                    let why = if verdict.source.is_empty() { BY_DEFAULT } else { INTENDED_FOR_ALL };
                    more.push(((source.clone(), destination.clone()), why));
                }
            }
        }
        for (call, why) in more {
            self.calls.entry(call).or_insert(why);
        }
    }

    /// Folded source and destination of each call, and whether only a wildcard or the default policy implies it.
    pub(super) fn calls(&self) -> impl Iterator<Item = (&Str, &Str, bool)> {
        self.calls.iter().map(|((from, to), why)| (from, to, matches!(*why, INTENDED_FOR_ALL | BY_DEFAULT)))
    }

    /// The name of a service as it was registered.
    pub(super) fn name<'a>(&'a self, folded: &'a Str) -> &'a Str {
        self.services.get(folded).map_or(folded, |s| &s.name)
    }

    pub(super) fn verdict(&self, source: &str, destination: &str) -> Verdict {
        let entries = [destination, ANY].into_iter().filter_map(|name| self.intentions.get(name).cloned());
        let entries: Vec<_> = entries.chain(self.wildcard.clone()).collect();
        let all = intentions::all(&entries);
        match all.iter().find(|intention| intention.is_from(&self.tenancy, source)) {
            None => Verdict {
                allowed: self.default_allow,
                by_requests: false,
                exact: false,
                source: Str::default(),
            },
            Some(intention @ Intention { entry, source: by }) => Verdict {
                allowed: intention.allows_connection(),
                by_requests: intention.depends_on_request(),
                exact: by.name != ANY && entry.name != ANY,
                source: Str::from(format!("{} → {}", by.name, entry.name)),
            },
        }
    }

    /// The recorded form: one service, who calls it and whom it calls.
    pub(super) fn around(&self, service: &str, protocol: &str, filtered: bool) -> Vec<u8> {
        let own = fold(service);
        let transparent = self.services.get(&own).is_some_and(|s| s.transparent);
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        encode::string(o.dynamic("Protocol"), protocol);
        encode::bool(o.dynamic("TransparentProxy"), transparent);
        for (key, calls) in [("Upstreams", true), ("Downstreams", false)] {
            let mut list = Array::open(o.dynamic(key));
            for ((source, destination), why) in &self.calls {
                let (this, other) = if calls { (source, destination) } else { (destination, source) };
                if *this != own {
                    continue;
                }
                let unknown = Summary::of_nobody(other);
                let summary = self.services.get(other).unwrap_or(&unknown);
                let verdict = self.verdict(source, destination);
                summary.write(list.item(), false, |o| {
                    encode::string(o.dynamic("Source"), why);
                    let mut i = Object::open(o.dynamic("Intention"));
                    encode::bool(i.dynamic("Allowed"), verdict.allowed);
                    encode::bool(i.dynamic("HasPermissions"), verdict.by_requests);
                    encode::string(i.dynamic("ExternalSource"), "");
                    encode::bool(i.dynamic("HasExact"), verdict.exact);
                    encode::bool(i.dynamic("DefaultAllow"), self.default_allow);
                    i.close();
                });
            }
            list.close();
        }
        encode::bool(o.dynamic("FilteredByACLs"), filtered);
        o.close();
        out
    }

    /// Everything, in few bytes. Sidecars are folded into their services.
    pub(super) fn whole(&self, graph: Option<&serde_json::Value>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        let mut list = Array::open(o.dynamic("Services"));
        for summary in self.services.values().filter(|s| s.kind != ServiceKind::ConnectProxy) {
            summary.write_short(list.item());
        }
        list.close();
        let mut list = Array::open(o.dynamic("Calls"));
        for ((source, destination), why) in &self.calls {
            let verdict = self.verdict(source, destination);
            let mut c = Object::open(list.item());
            encode::string(c.dynamic("Source"), self.name(source));
            encode::string(c.dynamic("Destination"), self.name(destination));
            encode::bool(c.dynamic("Allowed"), verdict.allowed);
            if verdict.by_requests {
                encode::bool(c.dynamic("ByRequests"), true);
            }
            if verdict.exact {
                encode::bool(c.dynamic("Exact"), true);
            }
            encode::string(c.dynamic("Intention"), &verdict.source);
            encode::string(c.dynamic("Why"), why);
            c.close();
        }
        list.close();
        encode::bool(o.dynamic("DefaultAllow"), self.default_allow);
        if let Some(graph) = graph {
            o.dynamic("Graph").extend_from_slice(graph.to_string().as_bytes());
        }
        o.close();
        out
    }
}
