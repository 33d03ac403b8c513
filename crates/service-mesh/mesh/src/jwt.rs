//! Tokens that requests must carry.

use crate::{
    http::filter,
    input::{AgentContext, Inputs, Version, bodies},
    json::{milliseconds, seconds, some, typed},
    kind::Kind,
    plan::access::Issuers,
    rbac::Writer,
    resources::Resources,
};
use entries::{
    Refusal,
    intentions::jwks::{KeySet, Server},
};
use serde_json::{Map, Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use types::{
    Str, Tenancy,
    entry::{EntryBody, EntryKind, IntentionJwt, JwtLocation, JwtProvider, TrustedCa},
    names::fold,
};

/// The Envoy release in which RBAC's `sourced_metadata` replaced `metadata`.
pub(crate) const SOURCED_METADATA_SINCE: Version = (1, 33, 0);
/// Envoy's default pause before a retry, in nanoseconds.
const BASE_INTERVAL: i64 = 1_000_000_000;

/// The filter that verifies tokens.
pub(crate) const FILTER: &str = "envoy.filters.http.jwt_authn";
/// The filter that removes a client's own copies of the headers that are set from a token.
pub(crate) const CLAIM_HEADERS: &str = "praetor.filters.http.claim_headers";

/// Under this name a filter leaves what a verified token says.
pub(crate) fn payload(provider: &str) -> String {
    format!("jwt_payload_{provider}")
}

/// The usable providers of a listener.
pub(crate) struct Providers {
    pub(crate) issuers: Issuers,
    pub(crate) writer: Writer,
    /// By folded name.
    verifiers: BTreeMap<Str, Verifier>,
    /// The headers that are set from claims or the payload, also by unusable providers.
    claim_headers: BTreeSet<String>,
}

struct Verifier {
    name: Str,
    settings: Json,
    dry_run: bool,
    reject: bool,
    /// Where it looks for a token.
    locations: BTreeSet<String>,
    claim_headers: BTreeSet<String>,
}

impl Verifier {
    /// Whether one would undo the other if both ran: by rejecting its token, or by removing a header that it has set.
    fn conflicts_with(&self, other: &Self) -> bool {
        (self.reject || other.reject) && !self.locations.is_disjoint(&other.locations)
            || !self.claim_headers.is_disjoint(&other.claim_headers)
    }
}

impl Providers {
    fn new(sourced_metadata: bool) -> Self {
        let writer = Writer { sourced_metadata };
        Self { issuers: Issuers::new(), writer, verifiers: BTreeMap::new(), claim_headers: BTreeSet::new() }
    }

    /// The providers that these requirements of a service in `tenancy` name; `None` while they are being read.
    pub(crate) fn load<'a>(
        around: &AgentContext,
        inputs: &Inputs<'_>,
        tenancy: &Tenancy,
        jwts: impl Iterator<Item = &'a IntentionJwt>,
        out: &mut Resources,
    ) -> Option<Self> {
        let mut providers = Self::new(inputs.envoy_since(SOURCED_METADATA_SINCE));
        providers.extend(around, inputs, tenancy, jwts, false, out)?;
        Some(providers)
    }

    /// Adds the providers that these requirements name, unless they are there.
    pub(crate) fn extend<'a>(
        &mut self,
        around: &AgentContext,
        inputs: &Inputs<'_>,
        tenancy: &Tenancy,
        jwts: impl Iterator<Item = &'a IntentionJwt>,
        dry_run: bool,
        out: &mut Resources,
    ) -> Option<()> {
        let names = jwts.flat_map(|jwt| &jwt.providers).map(|provider| fold(&provider.name));
        let mut wanted: BTreeSet<Str> = names.filter(|name| !self.verifiers.contains_key(name)).collect();
        if wanted.is_empty() {
            return Some(());
        }
        let stored = inputs.shared(tenancy, EntryKind::JwtProvider)?;
        let stored = bodies(&stored, |body| match body {
            EntryBody::JwtProvider(body) => Some(&**body),
            _ => None,
        });
        let add = if dry_run { Self::add_dry_run } else { Self::add };
        // A namespace's own provider comes first and hides the partition's.
        for (name, provider) in stored.into_iter().filter(|(name, _)| wanted.remove(&fold(name))) {
            if let Err(why) = add(self, name, provider, &around.system_roots, out) {
                let why = format!("its tokens are not accepted: {why}");
                let refused = (Kind::Cluster, format!("jwt-provider {name}").into(), why);
                // Every filter chain loads its providers.
                if !out.refused.contains(&refused) {
                    out.refused.push(refused);
                }
            }
        }
        Some(())
    }

    /// Adds a provider, and the cluster of its JWKS server to `out`.
    fn add(
        &mut self,
        name: &str,
        entry: &JwtProvider,
        system_roots: &str,
        out: &mut Resources,
    ) -> Result<(), Refusal> {
        let claim_headers: BTreeSet<_> =
            entry.claims_to_headers.iter().map(|c| c.header.to_ascii_lowercase()).collect();
        let payload = entry.forwarding.iter().map(|f| f.header_name.to_ascii_lowercase());
        self.claim_headers
            .extend(claim_headers.iter().cloned().chain(payload.filter(|name| !name.is_empty())));
        let mut settings = provider(name, entry);
        match KeySet::of(entry)? {
            KeySet::Inline(keys) => settings["local_jwks"] = json!({ "inline_string": keys }),
            KeySet::File(path) => settings["local_jwks"] = json!({ "filename": path }),
            KeySet::Remote(server) => {
                let cluster_name = format!("jwks_cluster_{name}");
                out.add(Kind::Cluster, &cluster_name, &cluster(&cluster_name, &server, system_roots)?);
                settings["remote_jwks"] = remote_keys(&cluster_name, &server);
            }
        }
        self.issuers.insert(fold(name), (name.into(), entry.issuer.clone()));
        let (reject, locations) = (entry.reject, locations(entry));
        let verifier =
            Verifier { name: name.into(), settings, dry_run: false, reject, locations, claim_headers };
        self.verifiers.insert(fold(name), verifier);
        Ok(())
    }

    /// Adds a provider that only a dry run names. It verifies tokens, but neither changes nor rejects a request.
    fn add_dry_run(
        &mut self,
        name: &str,
        entry: &JwtProvider,
        system_roots: &str,
        out: &mut Resources,
    ) -> Result<(), Refusal> {
        let passive =
            JwtProvider { reject: false, claims_to_headers: Vec::new(), forwarding: None, ..entry.clone() };
        self.add(name, &passive, system_roots, out)?;
        if let Some(verifier) = self.verifiers.get_mut(&fold(name)) {
            verifier.settings["forward"] = true.into();
            verifier.dry_run = true;
        }
        Ok(())
    }

    /// The filters that must precede the RBAC filter.
    pub(crate) fn filters(&self) -> Vec<Json> {
        // Envoy's JWT filter removes these headers only for the providers that it gets to run.
        let removals: Vec<Json> = self.claim_headers.iter().map(|name| json!({ "remove": name })).collect();
        let remove = (!removals.is_empty()).then(|| {
            let settings = json!({ "mutations": { "request_mutations": removals } });
            filter(CLAIM_HEADERS, "http.header_mutation.v3.HeaderMutation", settings)
        });
        remove.into_iter().chain(self.verify()).collect()
    }

    /// The filter that verifies tokens, if there is a provider. A missing token is left to the RBAC filter.
    fn verify(&self) -> Option<Json> {
        // Dry runs come first, while the token is still in the request.
        let (dry_run, enforced): (Vec<_>, Vec<_>) = self.verifiers.values().partition(|v| v.dry_run);
        let groups = dry_run.into_iter().map(|verifier| vec![verifier]).chain(alternatives(enforced));
        let any_of = |group: Vec<&Verifier>| {
            let otherwise =
                if group.iter().any(|v| v.reject) { "allow_missing" } else { "allow_missing_or_failed" };
            let names = group.iter().map(|v| json!({ "provider_name": v.name.as_str() }));
            json!({ "requires_any": { "requirements": names.chain([json!({ otherwise: {} })]).collect::<Vec<_>>() } })
        };
        let mut each: Vec<Json> = groups.map(any_of).collect();
        let requires = match each.len() {
            0 | 1 => each.pop()?,
            _ => json!({ "requires_all": { "requirements": each } }),
        };
        let settings: Map<String, Json> =
            self.verifiers.values().map(|v| (v.name.to_string(), v.settings.clone())).collect();
        let rules = json!([{ "match": { "prefix": "/" }, "requires": requires }]);
        Some(filter(
            FILTER,
            "http.jwt_authn.v3.JwtAuthentication",
            json!({ "providers": settings, "rules": rules }),
        ))
    }
}

/// Groups the verifiers that conflict. In each group, the first to accept a token is the only one that counts.
fn alternatives(verifiers: Vec<&Verifier>) -> Vec<Vec<&Verifier>> {
    let mut groups: Vec<Vec<&Verifier>> = Vec::new();
    for verifier in verifiers {
        let conflicting = groups.extract_if(.., |group| group.iter().any(|v| v.conflicts_with(verifier)));
        let group = conflicting.flatten().chain([verifier]).collect();
        groups.push(group);
    }
    groups
}

fn locations(provider: &JwtProvider) -> BTreeSet<String> {
    if provider.locations.is_empty() {
        return ["header authorization", "query access_token"].map(str::to_owned).into();
    }
    let each = provider.locations.iter().flat_map(|l| {
        let header = l.header.iter().map(|h| format!("header {}", h.name.to_ascii_lowercase()));
        let query = l.query_param.iter().map(|q| format!("query {}", q.name));
        header.chain(query).chain(l.cookie.iter().map(|c| format!("cookie {}", c.name)))
    });
    each.collect()
}

fn texts(list: &[Str]) -> Json {
    if list.is_empty() { Json::Null } else { list.iter().map(Str::as_str).collect::<Vec<_>>().into() }
}

fn provider(name: &str, p: &JwtProvider) -> Json {
    let forwarding = p.forwarding.as_ref();
    let of = |pick: fn(&JwtLocation) -> Option<Json>| {
        let found: Vec<Json> = p.locations.iter().filter_map(pick).collect();
        if found.is_empty() { Json::Null } else { found.into() }
    };
    let headers = of(|l| {
        let h = l.header.as_ref()?;
        Some(some(json!({
            "name": h.name.as_str(),
            "value_prefix": if h.value_prefix.is_empty() { Json::Null } else { h.value_prefix.as_str().into() },
        })))
    });
    let forwards = p.locations.iter().filter_map(|l| l.header.as_ref()).any(|h| h.forward);
    let copies = p.claims_to_headers.iter();
    let copies: Vec<Json> =
        copies.map(|c| json!({ "claim_name": c.claim.as_str(), "header_name": c.header.as_str() })).collect();
    some(json!({
        "claim_to_headers": (!copies.is_empty()).then_some(copies),
        "issuer": p.issuer.as_str(),
        "audiences": texts(&p.audiences),
        "from_headers": headers,
        "from_params": of(|l| Some(l.query_param.as_ref()?.name.as_str().into())),
        "from_cookies": of(|l| Some(l.cookie.as_ref()?.name.as_str().into())),
        "forward": if forwards { Json::Bool(true) } else { Json::Null },
        "forward_payload_header": forwarding.map(|f| f.header_name.as_str()),
        "pad_forward_payload_header": forwarding.map(|f| f.pad_forward_payload_header),
        "payload_in_metadata": payload(name),
        "clock_skew_seconds": if p.clock_skew_seconds > 0 { p.clock_skew_seconds.into() } else { Json::Null },
        "jwt_cache_config": p.cache_config.as_ref().map(|c| json!({ "jwt_cache_size": c.size })),
    }))
}

fn remote_keys(cluster: &str, server: &Server<'_>) -> Json {
    let remote = server.settings;
    let timeout = if remote.request_timeout_ms > 0 { remote.request_timeout_ms } else { 1_000 };
    let retry = remote.retry_policy.as_ref().map(|policy| {
        let back_off = policy.back_off.as_ref().map(|b| {
            // Envoy requires a base interval that is at most the maximum.
            let base = match (b.base_interval.0, b.max_interval.0) {
                (base @ 1.., _) => base,
                (_, max @ 1..) => max.min(BASE_INTERVAL),
                _ => BASE_INTERVAL,
            };
            some(json!({
                "base_interval": seconds(base),
                "max_interval": if b.max_interval.0 > 0 { seconds(b.max_interval.0) } else { Json::Null },
            }))
        });
        some(json!({ "num_retries": policy.num_retries, "retry_back_off": back_off }))
    });
    let duration = remote.cache_duration.0;
    some(json!({
        "http_uri": { "uri": server.uri, "cluster": cluster, "timeout": milliseconds(timeout) },
        "cache_duration": if duration > 0 { seconds(duration) } else { Json::Null },
        "async_fetch": { "fast_listener": remote.fetch_asynchronously },
        "retry_policy": retry,
    }))
}

/// The cluster of a JWKS server.
fn cluster(name: &str, server: &Server<'_>, system_roots: &str) -> Result<Json, Refusal> {
    let connect = server.settings.cluster.as_ref().map_or(0, |c| c.connect_timeout.0);
    Ok(some(json!({
        "name": name,
        "type": server.discovery_type,
        "dns_lookup_family": server.discovery_type.ends_with("DNS").then_some("V4_PREFERRED"),
        "connect_timeout": seconds(if connect > 0 { connect } else { 5_000_000_000 }),
        "load_assignment": { "cluster_name": name, "endpoints": [{ "lb_endpoints": [{ "endpoint": { "address": {
            "socket_address": { "address": server.host, "port_value": server.port } } } }] }] },
        "transport_socket": server.tls.then(|| verified_tls(server, system_roots)).transpose()?,
    })))
}

/// Envoy verifies the chain only if it is given a CA, and the name only if it is given a matcher.
fn verified_tls(server: &Server<'_>, system_roots: &str) -> Result<Json, Refusal> {
    let trusted = match (server.trusted_ca, system_roots) {
        (Some(ca), _) => source(ca),
        (None, "") => {
            return Err("the agent's host has no CA certificates: install them or set TrustedCA".into());
        }
        // Inline, because Envoy may run in a container with another file system.
        (None, pem) => json!({ "inline_string": pem }),
    };
    let host = server.host.trim_end_matches('.');
    let is_ip = host.parse::<IpAddr>().is_ok();
    let name = json!({ "san_type": if is_ip { "IP_ADDRESS" } else { "DNS" }, "matcher": { "exact": host } });
    let context = some(json!({
        "common_tls_context": {
            "tls_params": { "tls_maximum_protocol_version": "TLSv1_3" },
            "validation_context": { "trusted_ca": trusted, "match_typed_subject_alt_names": [name] },
        },
        // Without SNI, a shared server presents the certificate of another host.
        "sni": (!is_ip || server.settings.use_sni).then_some(host),
    }));
    let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
    Ok(json!({ "name": "tls", "typed_config": typed(message, context) }))
}

fn source(ca: &TrustedCa) -> Json {
    let known = [
        ("filename", &ca.filename),
        ("environment_variable", &ca.environment_variable),
        ("inline_string", &ca.inline_string),
        ("inline_bytes", &ca.inline_bytes),
    ];
    let found = known.into_iter().find(|(_, text)| !text.is_empty());
    found.map_or_else(|| json!({}), |(how, text)| json!({ how: text.as_str() }))
}
