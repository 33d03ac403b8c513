//! Plans JWT verification.

use crate::{
    endpoints,
    input::{AgentContext, Inputs, bodies},
    kind::Kind,
    plan::{access::Issuers, clamped, clusters, millis, positive_nanos},
    resources::{Resources, Style},
    tls,
};
use entries::{
    Refusal,
    intentions::jwks::{KeySet, Server},
};
use proxy_plan::{
    BackOff, ClientTls, Cluster, Filter, Jwt, Keys, Provider, ProviderGroup, RemoteKeys, Source,
    defaults::CONNECT_TIMEOUT,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use types::{
    Str, Tenancy,
    entry::{EntryBody, EntryKind, IntentionJwt, JwtProvider, TrustedCa},
    names::fold,
};

const BASE_INTERVAL: Duration = Duration::from_secs(1);

/// The JWT providers of a listener that have a usable configuration.
#[derive(Default)]
pub(crate) struct Providers {
    pub(crate) issuers: Issuers,
    /// Verifiers by case-folded provider name.
    verifiers: BTreeMap<Str, Verifier>,
    /// The headers that providers set from a token's claims or payload. Unusable providers' headers are included.
    claim_headers: BTreeSet<String>,
}

struct Verifier {
    plan: Provider,
    dry_run: bool,
    reject: bool,
    /// The request locations from which the token is extracted.
    locations: BTreeSet<String>,
    claim_headers: BTreeSet<String>,
}

impl Verifier {
    /// Whether two JWT verifiers interfere: one would reject the other's token, or remove a header that the other has set.
    fn conflicts_with(&self, other: &Self) -> bool {
        (self.reject || other.reject) && !self.locations.is_disjoint(&other.locations)
            || !self.claim_headers.is_disjoint(&other.claim_headers)
    }
}

impl Providers {
    /// Loads the providers named by the JWT requirements of a service in `tenancy`. Returns `None` until they are available.
    pub(crate) fn load<'a>(
        agent: &AgentContext,
        inputs: &Inputs<'_>,
        tenancy: &Tenancy,
        jwts: impl Iterator<Item = &'a IntentionJwt>,
        out: &mut Resources,
    ) -> Option<Self> {
        let mut providers = Self::default();
        providers.extend(agent, inputs, tenancy, jwts, false, out)?;
        Some(providers)
    }

    /// Adds the providers named by these requirements, skipping those already present.
    pub(crate) fn extend<'a>(
        &mut self,
        agent: &AgentContext,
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
        // A provider in the namespace comes first and shadows the partition-wide one.
        for (name, provider) in stored.into_iter().filter(|(name, _)| wanted.remove(&fold(name))) {
            if let Err(why) = add(self, name, provider, &agent.system_roots, out) {
                let why = format!("its tokens are not accepted: {why}");
                let refused = (Kind::Cluster, format!("jwt-provider {name}").into(), why);
                // Report each error only once, although every filter chain loads the providers again.
                if !out.refused.contains(&refused) {
                    out.refused.push(refused);
                }
            }
        }
        Some(())
    }

    /// Adds a JWT provider to this set, and the cluster of its JWKS server to `out`.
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
        let keys = match KeySet::of(entry)? {
            KeySet::Inline(keys) => Keys::Local(Source::Inline(keys.into())),
            KeySet::File(path) => Keys::Local(Source::File(path.into())),
            KeySet::Remote(server) => {
                let cluster_name = format!("jwks_cluster_{name}");
                out.add_cluster(cluster(&cluster_name, &server, system_roots)?, Style::Server);
                Keys::Remote(remote_keys(&cluster_name, &server))
            }
        };
        self.issuers.insert(fold(name), (name.into(), entry.issuer.clone()));
        let (reject, locations) = (entry.reject, locations(entry));
        let verifier =
            Verifier { plan: provider(name, entry, keys), dry_run: false, reject, locations, claim_headers };
        self.verifiers.insert(fold(name), verifier);
        Ok(())
    }

    /// Adds a provider that is used only by dry-run intentions. It verifies tokens, but never modifies or rejects a request.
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
            verifier.plan.forward = true;
            verifier.dry_run = true;
        }
        Ok(())
    }

    /// Returns the JWT filter, if one is needed. It must precede the access rules, which handle missing tokens.
    pub(crate) fn filter(&self) -> Option<Filter> {
        // Run dry-run verifiers first, before an enforcing verifier can strip the token from the request.
        let (dry_run, enforced): (Vec<_>, Vec<_>) = self.verifiers.values().partition(|v| v.dry_run);
        let groups = dry_run.into_iter().map(|verifier| vec![verifier]).chain(alternatives(enforced));
        let group = |group: Vec<&Verifier>| ProviderGroup {
            providers: group.iter().map(|v| v.plan.name.clone()).collect(),
            reject: group.iter().any(|v| v.reject),
        };
        let plan = Jwt {
            claim_headers: self.claim_headers.iter().map(Str::new).collect(),
            providers: self.verifiers.values().map(|v| v.plan.clone()).collect(),
            groups: groups.map(group).collect(),
        };
        (plan != Jwt::default()).then(|| Filter::Jwt(Box::new(plan)))
    }
}

/// Groups conflicting verifiers. Within a group, only the first verifier that accepts a token applies.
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

fn provider(name: &str, p: &JwtProvider, keys: Keys) -> Provider {
    let headers = || p.locations.iter().filter_map(|l| l.header.as_ref());
    let forwarding = p.forwarding.as_ref().filter(|f| !f.header_name.is_empty());
    Provider {
        name: name.into(),
        issuer: p.issuer.clone(),
        audiences: p.audiences.clone(),
        keys,
        headers: headers().map(|h| (h.name.clone(), h.value_prefix.clone())).collect(),
        parameters: p.locations.iter().filter_map(|l| Some(l.query_param.as_ref()?.name.clone())).collect(),
        cookies: p.locations.iter().filter_map(|l| Some(l.cookie.as_ref()?.name.clone())).collect(),
        forward: headers().any(|h| h.forward),
        payload_header: forwarding.map(|f| (f.header_name.clone(), f.pad_forward_payload_header)),
        claims_to_headers: p.claims_to_headers.iter().map(|c| (c.claim.clone(), c.header.clone())).collect(),
        clock_skew_seconds: (p.clock_skew_seconds > 0).then(|| clamped(p.clock_skew_seconds)),
        cache_size: p.cache_config.as_ref().map(|c| clamped(c.size)),
    }
}

fn remote_keys(cluster: &str, server: &Server<'_>) -> RemoteKeys {
    let remote = server.settings;
    let retry = remote.retry_policy.as_ref().map(|policy| {
        let back_off = policy.back_off.as_ref().map(|b| {
            let max = positive_nanos(b.max_interval.0);
            // Cap the default base interval of the retry backoff, as it must not exceed the configured maximum.
            let default = max.map_or(BASE_INTERVAL, |max| max.min(BASE_INTERVAL));
            BackOff { base: positive_nanos(b.base_interval.0).or(Some(default)), max }
        });
        (clamped(policy.num_retries), back_off)
    });
    RemoteKeys {
        uri: server.uri.as_str().into(),
        cluster: cluster.into(),
        timeout: millis(if remote.request_timeout_ms > 0 { remote.request_timeout_ms } else { 1_000 }),
        cache_duration: positive_nanos(remote.cache_duration.0),
        fast_listener: remote.fetch_asynchronously,
        retry,
    }
}

fn cluster(name: &str, server: &Server<'_>, system_roots: &str) -> Result<Cluster, Refusal> {
    let timeout = server.settings.cluster.as_ref().and_then(|c| positive_nanos(c.connect_timeout.0));
    let resolve = endpoints::Resolve { all: server.discovery_type != "LOGICAL_DNS", background: false };
    let discovery = endpoints::of_server(&server.host, server.port, resolve);
    let tls = server.tls.then(|| verified_tls(server, system_roots)).transpose()?.map(Box::new);
    Ok(Cluster { tls, ..clusters::plain(name, discovery, timeout.unwrap_or(CONNECT_TIMEOUT)) })
}

fn verified_tls(server: &Server<'_>, system_roots: &str) -> Result<ClientTls, Refusal> {
    let roots = match (server.trusted_ca, system_roots) {
        (Some(ca), _) => source(ca).ok_or("TrustedCA names no certificate")?,
        (None, "") => {
            return Err("the agent's host has no CA certificates: install them or set TrustedCA".into());
        }
        // Inline the CA certificates, because the proxy may run in a container with a different file system.
        (None, pem) => Source::Inline(pem.into()),
    };
    let host = server.host.trim_end_matches('.');
    let mut out = tls::to_server(roots, host);
    if server.settings.use_sni {
        out.sni = host.into();
    }
    Ok(out)
}

fn source(ca: &TrustedCa) -> Option<Source> {
    let given = |text: &Str, how: fn(Str) -> Source| (!text.is_empty()).then(|| how(text.clone()));
    given(&ca.filename, Source::File)
        .or_else(|| given(&ca.environment_variable, Source::Environment))
        .or_else(|| given(&ca.inline_string, Source::Inline))
        .or_else(|| given(&ca.inline_bytes, Source::Base64))
}

#[cfg(test)]
mod tests;
