//! Orders and validates entries as a server does. An invalid entry is reported and replaced by a more restrictive one.

use crate::{
    Imported,
    budget::{LOOKUP_STEPS, body_size},
    entry_set::{Draft, EntrySet},
};
use entries::lint::label;
use service_config::{Entries, View, chain::Validator, is_http, permissions};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{
        ConfigEntry, DirectResponse, EntryBody, EntryKey, EntryKind, HttpRule, IntentionSource,
        RouteDestination, RoutePolicy, ServiceDefaults, ServiceIntentions, ServiceResolver, Subset,
    },
};

/// The HTTP status returned by routes whose destination could not be converted.
pub(crate) const UNAVAILABLE: u32 = 503;

pub(crate) fn respond(status: u32) -> RoutePolicy {
    RoutePolicy {
        direct_response: Some(DirectResponse { status, body: Str::default(), ..Default::default() }),
        ..Default::default()
    }
}

/// Returns the entry's rank in write order. An entry depends only on entries with a lower rank.
pub(crate) fn stage(entry: &ConfigEntry) -> u8 {
    match &entry.body {
        // This entry must precede `proxy-defaults`, because it allows enabling permissive mTLS there.
        EntryBody::Mesh(mesh) if mesh.allow_enabling_permissive_mutual_tls => 0,
        EntryBody::ProxyDefaults(_) | EntryBody::SamenessGroup(_) => 1,
        EntryBody::Mesh(_)
        | EntryBody::RequestLimit(_)
        | EntryBody::RateLimit(_)
        | EntryBody::ProductUsage(_) => 2,
        EntryBody::ServiceDefaults(_) => 3,
        EntryBody::JwtProvider(_) => 4,
        EntryBody::ServiceResolver(resolver) if resolver.redirect.is_none() => 5,
        EntryBody::ServiceResolver(_) => 6,
        EntryBody::ServiceSplitter(_) => 7,
        EntryBody::ServiceRouter(_) => 8,
        EntryBody::ServiceIntentions(_) => 9,
        EntryBody::InlineCertificate(_) | EntryBody::FileSystemCertificate(_) => 10,
        EntryBody::ApiGateway(_)
        | EntryBody::BoundApiGateway(_)
        | EntryBody::IngressGateway(_)
        | EntryBody::TerminatingGateway(_) => 11,
        EntryBody::HttpRoute(_) | EntryBody::TcpRoute(_) | EntryBody::ExportedServices(_) => 12,
    }
}

/// A simulated server's config entries, against which further writes are validated.
#[derive(Default)]
pub(crate) struct State(pub BTreeMap<(Tenancy, EntryKey), ConfigEntry>);

impl Entries for State {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.0.get(&(owner.clone(), EntryKey::new(kind, name)))
    }

    fn default_group(&self, _partition: &Tenancy) -> Option<&ConfigEntry> {
        // Report no default sameness group. Validation does not need one, because failover to a sameness group never invalidates a
        // discovery chain.
        None
    }
}

fn prepared(entry: &ConfigEntry) -> Result<ConfigEntry, String> {
    let mut entry = entry.clone();
    entries::prepare(&mut entry)
        .map_err(|e| e.to_string().split_whitespace().collect::<Vec<_>>().join(" "))?;
    Ok(entry)
}

impl State {
    /// Stores an entry, unless a server would refuse it.
    pub(crate) fn write(&mut self, entry: &ConfigEntry) -> Result<(), String> {
        let entry = prepared(entry)?;
        let (kind, key) = (entry.kind(), (entry.tenancy.clone(), entry.key()));
        let before = self.0.insert(key.clone(), entry);
        let checked = self.check(&key.0, kind, &key.1.name);
        if checked.is_err() {
            self.0.remove(&key);
            self.0.extend(before.map(|before| (key, before)));
        }
        checked
    }

    fn check(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Result<(), String> {
        use EntryKind::{
            ServiceDefaults, ServiceIntentions, ServiceResolver, ServiceRouter, ServiceSplitter,
        };
        let view = View::new(self, owner);
        let has_chain = || view.router(name).is_some() || view.splitter(name).is_some();
        if matches!(kind, ServiceResolver | ServiceSplitter | ServiceRouter)
            || (kind == ServiceDefaults && has_chain())
        {
            Validator::default().check(&view, name)?;
        }
        let intentions = self
            .entry(owner, ServiceIntentions, name)
            .filter(|_| matches!(kind, ServiceDefaults | ServiceIntentions));
        let Some(EntryBody::ServiceIntentions(body)) = intentions.map(|entry| &entry.body) else {
            return Ok(());
        };
        let mut all = body.sources.iter().chain(&body.dry_run_sources).flat_map(|source| &source.permissions);
        if !is_http(view.protocol(name)) && all.any(permissions::needs_http) {
            return Err(format!(
                "permissions on requests need an HTTP protocol, but {name} has {}",
                view.protocol(name)
            ));
        }
        let jwts = body
            .jwt
            .iter()
            .chain(permissions::jwts(&body.sources))
            .chain(permissions::jwts(&body.dry_run_sources));
        match jwts
            .flat_map(|jwt| &jwt.providers)
            .find(|p| view.shared(EntryKind::JwtProvider, &p.name).is_none())
        {
            Some(provider) => Err(format!("there is no jwt-provider {}", provider.name)),
            None => Ok(()),
        }
    }
}

/// Validates the entries and returns them in an order in which a server accepts the writes.
pub(crate) fn accepted(set: EntrySet<'_>) -> Vec<Imported> {
    let mut drafts: Vec<Draft<'_>> = set.drafts.into_values().collect();
    drafts.sort_by_key(|draft| stage(&draft.entry));
    let (mut state, mut out) = (State::default(), Vec::new());
    for Draft { mut entry, origins } in drafts {
        // Charge the memory budget for validating and printing the entry. Printing temporarily needs several times the entry's size.
        let bytes = body_size(&entry.body);
        if !origins.first().is_some_and(|origin| origin.reserve(2, bytes) && origin.borrow(12, bytes)) {
            break;
        }
        for why in entries::proxy::headers::remove_unsafe(&mut entry.body) {
            let text = format!("a header of {} is left out: {why}", label(&entry));
            origins
                .iter()
                .take_while(|origin| origin.work(1, 1))
                .for_each(|origin| origin.root().lost(&text));
        }
        if let Err(why) = state.write(&entry) {
            let instead = origins[0]
                .work(retries(&entry), LOOKUP_STEPS)
                .then(|| restrict(&mut entry))
                .flatten()
                .filter(|_| state.write(&entry).is_ok());
            let text =
                format!("{} is invalid, so {}: {why}", label(&entry), instead.unwrap_or("it is left out"));
            origins.iter().for_each(|origin| origin.root().lost(&text));
            if instead.is_none() {
                continue;
            }
        }
        if matches!(entry.kind(), EntryKind::ServiceRouter | EntryKind::ServiceSplitter) {
            // Charge the import's work budget for the validation above, which traversed every splitter reachable from the entry.
            let size = Validator::default().size(&View::new(&state, &entry.tenancy), &entry.name);
            origins[0].work(1, size.map_or(0, |size| size.bytes));
        }
        let origins: BTreeSet<String> = origins.iter().map(|origin| origin.title()).collect();
        out.push(Imported { entry, origins: origins.into_iter().collect() });
    }
    out
}

/// Whether a route blocks requests from reaching its services.
pub(crate) fn blocks(policy: &RoutePolicy) -> bool {
    policy.direct_response.is_some()
        || policy.redirect.is_some()
        || policy.fault.as_ref().is_some_and(|fault| fault.abort.is_some())
}

/// Estimates the work that [`restrict`] does on an `http-route`: it revalidates every hostname and parent reference once per rule.
fn retries(entry: &ConfigEntry) -> usize {
    let EntryBody::HttpRoute(route) = &entry.body else { return 0 };
    route.rules.len().saturating_mul(route.hostnames.len() + route.parents.len())
}

/// Replaces an invalid entry with a version that only restricts access, and returns a description of the effect. Returns `None` if the
/// entry can be dropped without widening access.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds restrict nothing")]
fn restrict(entry: &mut ConfigEntry) -> Option<&'static str> {
    let empty = ConfigEntry { tenancy: entry.tenancy.clone(), ..ConfigEntry::new(entry.kind(), &entry.name) };
    let is_valid = |body| prepared(&ConfigEntry { body, ..empty.clone() }).is_ok();
    Some(match &mut entry.body {
        EntryBody::ServiceIntentions(body) => {
            let all = IntentionSource {
                name: "*".into(),
                namespace: "*".into(),
                action: "deny".into(),
                ..Default::default()
            };
            **body = ServiceIntentions { sources: vec![all], ..Default::default() };
            "it denies every caller"
        }
        EntryBody::ServiceRouter(body) => {
            let mut routes = std::mem::take(&mut body.routes);
            let alone = |route: &_| {
                let mut router = body.clone();
                router.routes.push(Clone::clone(route));
                is_valid(EntryBody::ServiceRouter(router))
            };
            // Make the invalid routes return 503. If every route is valid on its own, some destination must be at fault, so all routes
            // return 503.
            let all_valid = routes.iter().all(alone);
            for route in routes.iter_mut().filter(|route| all_valid || !alone(route)) {
                let blocked = route.destination.as_ref().is_some_and(|to| blocks(&to.policy));
                route.destination =
                    Some(RouteDestination { policy: respond(UNAVAILABLE), ..Default::default() });
                // If a route rejects requests and its match is invalid, make it match everything. Dropping it would let its requests
                // through to later routes.
                if blocked && !alone(route) {
                    route.matches = None;
                }
            }
            routes.retain(alone);
            (body.routes, body.unmatched) = (routes, UNAVAILABLE);
            "invalid routes and unmatched requests get 503"
        }
        EntryBody::HttpRoute(body) => {
            let mut rules = std::mem::take(&mut body.rules);
            let alone = |rule: &HttpRule| {
                let mut route = body.clone();
                route.rules.push(rule.clone());
                is_valid(EntryBody::HttpRoute(route))
            };
            let close = |rule: &mut HttpRule| {
                let (matches, priority) = (std::mem::take(&mut rule.matches), rule.priority);
                *rule = HttpRule { matches, priority, ..Default::default() };
                *rule.filters.policy = respond(UNAVAILABLE);
            };
            let mut lost_block = false;
            for rule in rules.iter_mut().filter(|rule| !alone(rule)) {
                let blocked = blocks(&rule.filters.policy);
                close(rule);
                if blocked && !alone(rule) {
                    rule.matches.clear();
                    lost_block = true;
                }
            }
            rules.iter_mut().filter(|_| lost_block).for_each(close);
            rules.retain(alone);
            body.rules = rules;
            match lost_block {
                true => "all its rules answer 503, because one that stops requests has an invalid match",
                false => "invalid rules answer 503, or are left out if their match is invalid",
            }
        }
        EntryBody::ServiceDefaults(body) => {
            let ServiceDefaults { protocol, mesh_destinations_only, .. } = std::mem::take(&mut **body);
            let strict = "strict".into();
            **body = ServiceDefaults {
                protocol,
                mesh_destinations_only,
                mutual_tls_mode: strict,
                ..Default::default()
            };
            "only its protocol is kept, with strict mTLS"
        }
        EntryBody::ServiceResolver(body) if !body.subsets.is_empty() && body.redirect.is_none() => {
            let ServiceResolver { mut subsets, default_subset, .. } = std::mem::take(&mut **body);
            subsets.values_mut().for_each(|subset: &mut Subset| subset.policy = None);
            **body = ServiceResolver { subsets, default_subset, ..Default::default() };
            "only its subsets are kept"
        }
        EntryBody::Mesh(body) => {
            (body.tls, body.http) = (None, None);
            "its TLS and HTTP settings are left out"
        }
        _ => return None,
    })
}
