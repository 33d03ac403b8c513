//! Lists which mesh services call which, before routers and splitters apply, with the intentions that allow or deny each call.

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

/// The maximum number of (source, destination) pairs examined to find the calls that only a wildcard intention or the default policy
/// allows.
const IMPLIED_PAIRS_MAX: usize = 2_500;

/// The reason that a call is listed, ordered from strongest to weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallReason {
    Registered,
    SpecificIntention,
    WildcardIntention,
    ByDefault,
}

impl CallReason {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Registered => "proxy-registration",
            Self::SpecificIntention => "specific-intention",
            Self::WildcardIntention => "wildcard-intention",
            Self::ByDefault => "default-allow",
        }
    }

    /// Whether the call is inferred only from a wildcard intention or the default policy.
    pub(super) fn is_implied(self) -> bool {
        matches!(self, Self::WildcardIntention | Self::ByDefault)
    }
}

/// The services of a namespace and the calls between them.
pub(super) struct Mesh {
    pub(super) services: BTreeMap<Str, Summary>,
    /// The reason for each call, keyed by case-folded source and destination name.
    pub(super) calls: BTreeMap<(Str, Str), CallReason>,
    /// `service-intentions` entries by case-folded destination name.
    intentions: BTreeMap<Str, Arc<ConfigEntry>>,
    /// The partition's `service-intentions` entry for the wildcard destination `*/*`.
    wildcard: Option<Arc<ConfigEntry>>,
    tenancy: Tenancy,
    pub(super) default_allow: bool,
    /// Whether the implied calls of transparent proxies were omitted, because the pairs to examine exceed `IMPLIED_PAIRS_MAX`.
    pub(super) implied_omitted: bool,
}

/// The intention decision for a call.
pub(super) struct Verdict {
    pub(super) allowed: bool,
    pub(super) has_l7_rules: bool,
    pub(super) exact: bool,
    pub(super) source: Str,
}

impl Mesh {
    /// Builds the graph of calls between services. `exposed` lists (ingress gateway, service) pairs.
    ///
    /// If there are more than `IMPLIED_PAIRS_MAX` pairs, calls allowed only by a wildcard intention or the default policy are omitted.
    /// Calls of the service `focus` are always kept.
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
                    // Skip upstreams in other namespaces, because this namespace's intentions do not apply to them.
                    && tenancy.named(&u.destination_partition, &u.destination_namespace) == *tenancy
            };
            for upstream in proxy.upstreams.iter().filter(named) {
                calls.insert((own.clone(), fold(&upstream.destination_name)), CallReason::Registered);
            }
            if proxy.mode == "transparent" {
                transparent.insert(own);
            }
        }
        for (gateway, service) in exposed {
            calls.insert((fold(gateway), fold(service)), CallReason::Registered);
        }
        let (mut wildcards, own): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|entry| entry.tenancy != *tenancy);
        // If there are several `*/*` entries, use the last, which is the version with its sameness groups expanded.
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

    /// Adds a call for each intention that names both its source and its destination.
    fn add_intended(&mut self) {
        let mut new_calls = Vec::new();
        let is_in = |name: &Str| self.services.get(name).is_some_and(Summary::in_mesh);
        // An API gateway calls only the backends of its routes.
        let can_call = |name: &Str| {
            self.services.get(name).is_some_and(|s| s.in_mesh() && s.kind != ServiceKind::ApiGateway)
        };
        let named = self.intentions.iter().filter(|(name, _)| is_in(name));
        for (destination, entry) in named {
            let EntryBody::ServiceIntentions(body) = &entry.body else { continue };
            let own = |s: &&IntentionSource| s.peer.is_empty() && s.owner(&entry.tenancy) == entry.tenancy;
            let each = body.sources.iter().filter(own).filter(|s| can_call(&fold(&s.name)));
            new_calls
                .extend(each.map(|s| ((fold(&s.name), destination.clone()), CallReason::SpecificIntention)));
        }
        self.add(new_calls);
    }

    /// Adds every call that intentions or the default policy allow a transparent proxy to make.
    fn add_implied(&mut self, transparent: &BTreeSet<Str>, focus: Option<&Str>) {
        let mut new_calls = Vec::new();
        let in_mesh = |summary: &Summary| summary.in_mesh() && summary.kind == ServiceKind::Typical;
        for source in transparent {
            let destinations = match focus {
                _ if !self.implied_omitted || focus == Some(source) => self.services.range::<Str, _>(..),
                Some(focus) => self.services.range::<Str, _>(focus..=focus),
                None => return,
            };
            for (destination, _) in destinations.filter(|(name, s)| *name != source && in_mesh(s)) {
                let verdict = self.verdict(source, destination);
                if verdict.allowed || verdict.has_l7_rules {
                    let reason = if verdict.source.is_empty() {
                        CallReason::ByDefault
                    } else {
                        CallReason::WildcardIntention
                    };
                    new_calls.push(((source.clone(), destination.clone()), reason));
                }
            }
        }
        self.add(new_calls);
    }

    fn add(&mut self, calls: Vec<((Str, Str), CallReason)>) {
        for (call, reason) in calls {
            self.calls.entry(call).or_insert(reason);
        }
    }

    /// Maps a case-folded service name back to its registered spelling.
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
                has_l7_rules: false,
                exact: false,
                source: Str::default(),
            },
            Some(intention @ Intention { entry, source: by }) => Verdict {
                allowed: intention.allows_connection(),
                has_l7_rules: intention.depends_on_request(),
                exact: by.name != ANY && entry.name != ANY,
                source: Str::from(format!("{} → {}", by.name, entry.name)),
            },
        }
    }
}
