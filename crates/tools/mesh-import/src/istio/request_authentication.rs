//! Converts RequestAuthentications to JWT providers.

use super::{Converter, SECURITY, extension::Guard, scope::Scoped, service_entry::SYSTEM_CAS, slug};
use crate::{
    budget::{ITEM_BYTES, size},
    names::Name,
    object::Field,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use types::{
    Str,
    entry::{
        ClaimToHeader, EntryBody, EntryKind, JsonWebKeySet, JwtForwarding, JwtHeader, JwtLocation, JwtNamed,
        JwtProvider, KeySetCluster, KeySetTls, LocalKeySet, RemoteKeySet, TrustedCa,
    },
};
use url::Url;

/// A JWT issuer: one item of a RequestAuthentication's `jwtRules`.
#[derive(Clone)]
pub(super) struct Issuer<'a> {
    pub field: Field<'a>,
    pub issuer: &'a str,
    /// The issuer's `jwt-provider`, written to the default namespace so that every service can use it. `None` if the issuer has no
    /// keys.
    pub provider: Option<Str>,
    /// Whether the JWT rule sets request headers. A client could forge those headers wherever the rule is not enforced.
    pub sets_headers: bool,
    /// Whether the JWT rule is known to apply to every pod of the destination.
    pub covers_all_pods: bool,
}

fn web_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

fn keys(rule: &Field<'_>, issuer: &str) -> Option<JsonWebKeySet> {
    if let Some(jwks) = rule.get("jwks").str().filter(|jwks| !jwks.is_empty()) {
        let local = LocalKeySet { jwks: STANDARD.encode(jwks).into(), ..LocalKeySet::default() };
        return Some(JsonWebKeySet { local: Some(local), remote: None, ..Default::default() });
    }
    let field = rule.get("jwks_uri").present().unwrap_or_else(|| rule.get("jwksUri"));
    let url = if field.exists() {
        field.parse("an HTTP URL", web_url)?
    } else {
        let guess = web_url(&format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')))?;
        field.differs("there is no OpenID discovery; replace the guessed URI by the issuer's jwks_uri");
        guess
    };
    let is_tls = url.scheme() == "https";
    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
    let cas = if is_tls { format!(", and see that {SYSTEM_CAS} exists there") } else { String::new() };
    field.todo(format!("every proxy fetches the keys itself: let them reach {host}:{port}{cas}"));
    let trusted_ca = Some(TrustedCa { filename: SYSTEM_CAS.into(), ..TrustedCa::default() });
    let tls_certificates = Some(KeySetTls { provider: None, trusted_ca, ..Default::default() });
    let remote = RemoteKeySet {
        uri: url.as_str().into(),
        request_timeout_ms: rule.get("timeout").duration().map_or(0, |timeout| timeout.0 / 1_000_000),
        fetch_asynchronously: true,
        use_sni: is_tls,
        cluster: is_tls.then(|| KeySetCluster { tls_certificates, ..KeySetCluster::default() }),
        ..RemoteKeySet::default()
    };
    Some(JsonWebKeySet { local: None, remote: Some(remote), ..Default::default() })
}

fn locations(rule: &Field<'_>) -> Vec<JwtLocation> {
    let forward = rule.get("forwardOriginalToken").bool() == Some(true);
    let header = |name, value_prefix| JwtLocation {
        header: Some(JwtHeader { name, value_prefix, forward, ..Default::default() }),
        ..Default::default()
    };
    let named = |name: &str| Some(JwtNamed { name: name.into(), ..Default::default() });
    let query = |name: &str| JwtLocation { query_param: named(name), ..JwtLocation::default() };
    let headers = rule.get("fromHeaders").items();
    let mut out: Vec<_> =
        headers.iter().map(|item| header(item.get("name").text(), item.get("prefix").text())).collect();
    out.extend(rule.get("fromParams").strings().into_iter().map(query));
    let cookies = rule.get("fromCookies").strings().into_iter();
    out.extend(cookies.map(|name| JwtLocation { cookie: named(name), ..JwtLocation::default() }));
    if out.is_empty() && forward {
        out = vec![header("Authorization".into(), "Bearer ".into()), query("access_token")];
    }
    out
}

impl<'a> Converter<'_, 'a> {
    /// Converts all RequestAuthentications. If a JWT rule sets headers but cannot be converted, its targets are added to `guards` so that
    /// they fail closed.
    pub(super) fn request_authentications(&mut self, guards: &mut Vec<Guard<'a>>) -> Scoped<Issuer<'a>> {
        let mut issuers = Scoped::new();
        for object in self.cx.objects(SECURITY, "RequestAuthentication") {
            let scope = self.restriction_scope(&object.spec().get("selector"), "matchLabels");
            if scope.iter().any(|(_, whole)| !whole) {
                object.spec().differs("it applies to all pods of a service");
            }
            for rule in object.spec().get("jwtRules").items() {
                if !object.reserve(scope.len(), 4 * ITEM_BYTES) {
                    break;
                }
                let issuer = self.issuer(rule);
                if issuer.provider.is_none() && issuer.sets_headers {
                    issuer.field.differs("clients could forge its headers, so all requests are denied");
                    guards.push((object, scope.clone()));
                }
                let (whole, partial) = scope.iter().cloned().partition(|(_, whole)| *whole);
                issuers.insert(whole, &issuer);
                issuers.insert(partial, &Issuer { covers_all_pods: false, ..issuer });
            }
        }
        issuers
    }

    fn issuer(&mut self, rule: Field<'a>) -> Issuer<'a> {
        let issuer = rule.get("issuer").str().unwrap_or_default();
        let payload = rule.get("outputPayloadToHeader").str().filter(|header| !header.is_empty());
        let claim = |item: &Field<'a>| ClaimToHeader {
            claim: item.get("claim").text(),
            header: item.get("header").text(),
            ..Default::default()
        };
        let provider = JwtProvider {
            json_web_key_set: keys(&rule, issuer),
            issuer: issuer.into(),
            audiences: rule.get("audiences").strings().into_iter().map(Str::new).collect(),
            locations: locations(&rule),
            forwarding: payload
                .map(|header| JwtForwarding { header_name: header.into(), ..JwtForwarding::default() }),
            reject: true,
            claims_to_headers: rule.get("outputClaimToHeaders").items().iter().map(claim).collect(),
            ..JwtProvider::default()
        };
        rule.object.reserve(1, size(&provider));
        let sets_headers = provider.forwarding.is_some() || !provider.claims_to_headers.is_empty();
        // Check that the whole rule was converted, because an unknown or malformed field may restrict which tokens are valid.
        rule.get("spaceDelimitedClaims").skip();
        if provider.json_web_key_set.is_none() || issuer.is_empty() || !rule.is_converted() {
            rule.differs("no token of it is accepted: it needs an issuer, keys, and only known fields");
            return Issuer { field: rule, issuer, provider: None, sets_headers, covers_all_pods: true };
        }
        let host = web_url(issuer).and_then(|url| url.host_str().map(slug)).unwrap_or_else(|| slug(issuer));
        let is_other = |name: &Name| {
            let existing = self.cx.entries.get(EntryKind::JwtProvider, name);
            matches!(existing, Some(EntryBody::JwtProvider(other)) if **other != provider)
        };
        let name = match is_other(&Name::new("", &host)) {
            true => self.numbered(
                &Name::new("", &format!("{host}-{}-{}", rule.object.namespace, slug(&rule.object.name))),
                is_other,
            ),
            false => Name::new("", &host),
        };
        *self.cx.entries.jwt_provider(&name, rule.object) = provider;
        Issuer { field: rule, issuer, provider: Some(name.name), sets_headers, covers_all_pods: true }
    }
}
