//! Who calls whom in the mesh before routing, who may, and what says so.

use super::summary::{Summary, summaries};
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

/// Most pairs of a transparent proxy's service and a possible destination that are examined for a whole namespace.
const IMPLIED_PAIRS_MAX: usize = 2_500;

/// Why a call is shown, the strongest reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Why {
    Registered,
    Intended,
    IntendedForAll,
    ByDefault,
}

impl Why {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Registered => "proxy-registration",
            Self::Intended => "specific-intention",
            Self::IntendedForAll => "wildcard-intention",
            Self::ByDefault => "default-allow",
        }
    }

    /// Whether only a wildcard or the default policy suggests the call.
    pub(super) fn is_implied(self) -> bool {
        matches!(self, Self::IntendedForAll | Self::ByDefault)
    }
}

/// The services of an owner and the calls between them.
pub(super) struct Mesh {
    pub(super) services: BTreeMap<Str, Summary>,
    /// From caller to called, by folded names, and why they are shown.
    pub(super) calls: BTreeMap<(Str, Str), Why>,
    /// Entries with intentions by their folded destination.
    intentions: BTreeMap<Str, Arc<ConfigEntry>>,
    /// The `*/*` entry of the partition.
    wildcard: Option<Arc<ConfigEntry>>,
    tenancy: Tenancy,
    pub(super) default_allow: bool,
    /// Whether the calls that transparent proxies may make were too many to list.
    pub(super) implied_omitted: bool,
}

/// What is decided about a call.
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) by_requests: bool,
    pub(super) exact: bool,
    pub(super) source: Str,
}

impl Mesh {
    /// `exposed` are pairs of an ingress gateway and a service that it leads to. The implied calls from and to the service
    /// `focus` are listed even in a namespace that has too many.
    pub(super) fn new(
        tenancy: &Tenancy,
        rows: &[CheckServiceNode],
        found: Vec<Arc<ConfigEntry>>,
        exposed: &[(Str, Str)],
        default_allow: bool,
        focus: Option<&str>,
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
                calls.insert((own.clone(), fold(&upstream.destination_name)), Why::Registered);
            }
            if proxy.mode == "transparent" {
                transparent.insert(own);
            }
        }
        for (gateway, service) in exposed {
            calls.insert((fold(gateway), fold(service)), Why::Registered);
        }
        let (mut wildcards, own): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|entry| entry.tenancy != *tenancy);
        // The last one has its sameness groups expanded.
        let (wildcard, tenancy) = (wildcards.pop(), tenancy.clone());
        let intentions = own.into_iter().map(|entry| (fold(&entry.name), entry)).collect();
        let destinations = services.values().filter(|s| s.in_mesh()).count();
        let implied_omitted = transparent.len().saturating_mul(destinations) > IMPLIED_PAIRS_MAX;
        let mut mesh =
            Self { services, calls, intentions, wildcard, tenancy, default_allow, implied_omitted };
        mesh.add_intended();
        mesh.add_implied(&transparent, focus.map(fold).as_ref());
        mesh
    }

    /// Adds the calls of intentions about two services.
    fn add_intended(&mut self) {
        let mut more = Vec::new();
        let is_in = |name: &Str| self.services.get(name).is_some_and(Summary::in_mesh);
        // An API gateway calls only what its routes lead to.
        let can_call = |name: &Str| {
            self.services.get(name).is_some_and(|s| s.in_mesh() && s.kind != ServiceKind::ApiGateway)
        };
        let named = self.intentions.iter().filter(|(name, _)| is_in(name));
        for (destination, entry) in named {
            let EntryBody::ServiceIntentions(body) = &entry.body else { continue };
            let own = |s: &&IntentionSource| s.peer.is_empty() && s.owner(&entry.tenancy) == entry.tenancy;
            let each = body.sources.iter().filter(own).filter(|s| can_call(&fold(&s.name)));
            more.extend(each.map(|s| ((fold(&s.name), destination.clone()), Why::Intended)));
        }
        self.add(more);
    }

    /// Adds whatever a transparent proxy may call.
    fn add_implied(&mut self, transparent: &BTreeSet<Str>, focus: Option<&Str>) {
        let mut more = Vec::new();
        let in_mesh = |summary: &Summary| summary.in_mesh() && summary.kind == ServiceKind::Typical;
        for source in transparent {
            let destinations = match focus {
                _ if !self.implied_omitted || focus == Some(source) => self.services.range::<Str, _>(..),
                Some(focus) => self.services.range::<Str, _>(focus..=focus),
                None => return,
            };
            for (destination, _) in destinations.filter(|(name, s)| *name != source && in_mesh(s)) {
                let verdict = self.verdict(source, destination);
                if verdict.allowed || verdict.by_requests {
                    let why = if verdict.source.is_empty() { Why::ByDefault } else { Why::IntendedForAll };
                    more.push(((source.clone(), destination.clone()), why));
                }
            }
        }
        self.add(more);
    }

    fn add(&mut self, calls: Vec<((Str, Str), Why)>) {
        for (call, why) in calls {
            self.calls.entry(call).or_insert(why);
        }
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
}
