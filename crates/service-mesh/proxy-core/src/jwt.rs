//! Extracts and verifies a request's JWTs.

use crate::{head::Head, reply::Reply};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD},
};
use http::{HeaderName, HeaderValue, StatusCode, header};
use jwks::{Algorithm, BASE64, Key, Signed};
use lru::LruCache;
use parking_lot::Mutex;
use proxy_plan::{Jwt, Keys, Provider, Str, defaults};
use serde_json::Value as Json;
use std::sync::Arc;

/// Maximum JWTs that the built-in proxy verifies per request and provider.
const TOKENS_MAX: usize = 8;
/// The default size of a provider's verified token cache.
const CACHE_DEFAULT: usize = 100;
const MALFORMED: &str = "Jwt is not in the form of Header.Payload.Signature with two dots and 3 sections";
const WRONG_ISSUER: &str = "Jwt issuer is not configured";
const WRONG_AUDIENCE: &str = "Audiences in Jwt are not allowed";

/// The claims of each verified token, by provider.
pub type Tokens = Vec<(Str, Json)>;

/// The keys of a provider.
pub struct KeySet {
    keys: Vec<Key>,
    /// Cache of tokens whose signature was verified with these keys. Claims are still checked on every request.
    verified: Mutex<LruCache<Box<str>, ()>>,
}

impl KeySet {
    /// Reads a JWKS; `None` if it has no usable key.
    pub fn read(text: &[u8]) -> Option<Self> {
        let document = serde_json::from_slice(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)).ok()?;
        let keys = Key::with_secrets(&document).ok().filter(|keys| !keys.is_empty())?;
        Some(Self { keys, verified: Mutex::new(LruCache::unbounded()) })
    }

    fn verifies(&self, token: &str, cache_size: Option<u32>) -> Option<()> {
        if self.verified.lock().get(token).is_some() {
            return Some(());
        }
        let (message, signature) = token.rsplit_once('.')?;
        let header = object(message.split('.').next()?)?;
        let signed = Signed {
            algorithm: Algorithm::with_hmac(header["alg"].as_str()?)?,
            key_id: header["kid"].as_str(),
            message: message.as_bytes(),
            signature: &BASE64.decode(signature).ok()?,
        };
        self.keys.iter().find(|key| key.verifies(&signed))?;
        if let Some(size) = cache_size {
            let mut verified = self.verified.lock();
            verified.put(token.into(), ());
            if verified.len() > if size == 0 { CACHE_DEFAULT } else { size as usize } {
                verified.pop_lru();
            }
        }
        Some(())
    }
}

fn object(encoded: &str) -> Option<Json> {
    serde_json::from_slice(&BASE64.decode(encoded).ok()?).ok().filter(Json::is_object)
}

/// Returns the headers and query parameters from which a provider extracts tokens.
fn locations(provider: &Provider) -> (Vec<(&str, &str)>, Vec<&str>) {
    if provider.headers.is_empty() && provider.parameters.is_empty() && provider.cookies.is_empty() {
        return (vec![("authorization", "Bearer ")], vec!["access_token"]);
    }
    let headers = provider.headers.iter().map(|(name, prefix)| (name.as_str(), prefix.as_str()));
    (headers.collect(), provider.parameters.iter().map(Str::as_str).collect())
}

/// Returns everything after `prefix` in a header value. Any text after the token is included, so that such a header fails verification. The
/// application might otherwise read that text as a second, unverified token.
fn after<'a>(value: &'a HeaderValue, prefix: &str) -> Option<&'a str> {
    // Treat a non-ASCII value as a malformed token, because the application might still find a token in it.
    let Ok(value) = value.to_str() else { return Some("") };
    Some(value.split_once(prefix)?.1.trim_start())
}

/// Extracts the JWTs from the places in a request where `provider` expects them.
pub fn find<'a>(provider: &'a Provider, head: &'a Head) -> Vec<&'a str> {
    let (headers, parameters) = locations(provider);
    let mut out = Vec::new();
    for (name, prefix) in headers {
        let values = head.headers.get_all(name);
        // A repeated `Authorization` header counts as a malformed token, as in Envoy, which joins the fields.
        let is_ambiguous = values.iter().nth(1).is_some() && name.eq_ignore_ascii_case("authorization");
        let tokens = values.iter().filter_map(|value| after(value, prefix));
        out.extend(tokens.map(|token| if is_ambiguous { "" } else { token }));
    }
    out.extend(head.parameters().filter(|(name, _)| parameters.contains(name)).map(|(_, value)| value));
    out.extend(provider.cookies.iter().flat_map(|name| head.cookies(name)));
    out
}

/// Validates a token, and returns its claims or Envoy's error message.
fn check(provider: &Provider, token: &str, keys: Option<&KeySet>, now: u64) -> Result<Json, &'static str> {
    let [_, payload, _] = token.splitn(4, '.').collect::<Vec<_>>()[..] else { return Err(MALFORMED) };
    let claims = object(payload).ok_or("Jwt payload is an invalid JSON")?;
    if !provider.issuer.is_empty() && claims["iss"] != provider.issuer.as_str() {
        return Err(WRONG_ISSUER);
    }
    let (now, skew) =
        (now as f64, f64::from(provider.clock_skew_seconds.unwrap_or(defaults::CLOCK_SKEW_SECONDS)));
    let time =
        |name| claims.get(name).map(|at| at.as_f64().ok_or("Jwt payload has an invalid time")).transpose();
    if time("nbf")?.is_some_and(|start| now + skew < start) {
        return Err("Jwt not yet valid");
    }
    if time("exp")?.is_some_and(|end| now - skew > end) {
        return Err("Jwt is expired");
    }
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    let is_wanted = |found: &str| provider.audiences.iter().any(|wanted| audience(wanted) == audience(found));
    if !provider.audiences.is_empty() && !audiences.iter().filter_map(Json::as_str).any(is_wanted) {
        return Err(WRONG_AUDIENCE);
    }
    keys.ok_or("Jwks remote fetch is failed")?
        .verifies(token, provider.cache_size)
        .ok_or("Jwt verification fails")?;
    Ok(claims)
}

/// An audience as Envoy compares it: without its scheme and final slash.
fn audience(text: &str) -> &str {
    let text = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or(text);
    text.strip_suffix('/').unwrap_or(text)
}

/// Verifies a request's tokens, and updates its headers for the valid ones.
///
/// # Errors
/// A provider with `Reject` found an invalid token.
pub(crate) fn verify(
    settings: &Jwt,
    head: &mut Head,
    keys: &dyn Fn(&Keys) -> Option<Arc<KeySet>>,
    now: u64,
) -> Result<Tokens, Reply> {
    let mut out = Tokens::new();
    'groups: for group in &settings.groups {
        let mut error = None;
        for provider in
            group.providers.iter().filter_map(|name| settings.providers.iter().find(|p| p.name == *name))
        {
            let found = find(provider, head);
            let (Some(first), keys) = (found.first(), keys(&provider.keys)) else { continue };
            // Every token must be valid, because the application might use any of them.
            let checked = match found.len() {
                ..=TOKENS_MAX => {
                    found.iter().map(|token| check(provider, token, keys.as_deref(), now)).collect()
                }
                _ => Err(MALFORMED),
            };
            match checked.map(|all: Vec<Json>| all.into_iter().next().unwrap_or_default()) {
                Ok(claims) => {
                    let payload = first.split('.').nth(1).and_then(|text| BASE64.decode(text).ok());
                    forward(provider, head, &claims, &payload.unwrap_or_default());
                    out.push((provider.name.clone(), claims));
                    continue 'groups;
                }
                Err(WRONG_ISSUER) => drop(error.get_or_insert(WRONG_ISSUER)),
                Err(why) => error = Some(why),
            }
        }
        if let Some(why) = error.filter(|_| group.reject) {
            let status = if why == WRONG_AUDIENCE { StatusCode::FORBIDDEN } else { StatusCode::UNAUTHORIZED };
            let challenge = HeaderValue::from_static("Bearer error=\"invalid_token\"");
            return Err(Reply::new(status, why, "", "jwt_authn_access_denied")
                .with(header::WWW_AUTHENTICATE, challenge));
        }
    }
    Ok(out)
}

/// Sets the provider's claim and payload headers for a verified JWT, and strips the JWT unless the provider forwards it.
fn forward(provider: &Provider, head: &mut Head, claims: &Json, payload: &[u8]) {
    if !provider.forward {
        let (headers, parameters) = locations(provider);
        for (name, prefix) in headers {
            if head.headers.get_all(name).iter().any(|value| after(value, prefix).is_some()) {
                head.headers.remove(name);
            }
        }
        if head.parameters().any(|(name, _)| parameters.contains(&name)) {
            let pairs = head.target.query().unwrap_or_default().split('&');
            let kept: Vec<_> =
                pairs.filter(|pair| !parameters.contains(&pair.split('=').next().unwrap_or(pair))).collect();
            let target =
                format!("{}{}{}", head.target.path(), if kept.is_empty() { "" } else { "?" }, kept.join("&"));
            head.target = target.parse().unwrap_or_else(|_| head.target.clone());
        }
    }
    let copies = provider.claims_to_headers.iter().filter_map(|(claim, name)| {
        let text = match claim.split('.').try_fold(claims, |of, key| of.get(key))? {
            Json::Null => return None,
            Json::String(text) => text.clone(),
            nested @ (Json::Array(_) | Json::Object(_)) => STANDARD.encode(nested.to_string()),
            scalar => scalar.to_string(),
        };
        Some((name, text))
    });
    let encode = |pad: bool| if pad { URL_SAFE.encode(payload) } else { URL_SAFE_NO_PAD.encode(payload) };
    for (name, text) in copies.chain(provider.payload_header.iter().map(|(name, pad)| (name, encode(*pad)))) {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::from_bytes(text.as_bytes()))
        {
            head.headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests;
