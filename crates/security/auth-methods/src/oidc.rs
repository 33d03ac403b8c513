//! Logging in with a browser (OpenID Connect Core 1.0, authorization code).
//!
//! Whoever begins is sent to the provider and comes back with a code. What the server has to know then travels along, sealed into the
//! text `state`: the key is made of the secret that the method shares with the provider, which every server has, so any of them can
//! go on, whoever leads meanwhile.

use crate::{
    Identity,
    documents::Documents,
    jwt::{Expected, Token, is_for},
    method::{KeySource, Oidc, Place},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cloud_credentials::{Request, quoted};
use jwks::BASE64;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest::{SHA256, digest},
    hmac,
};
use serde_json::{Map as Object, Value, json};
use std::time::Duration;
use types::{Str, record::Map};
use url::{Url, form_urlencoded};

/// How long somebody may be away, milliseconds.
const AWAY_MAX_MS: u64 = 600_000;
/// Longest state: it is part of URLs, which servers and browsers bound.
const STATE_BYTES_MAX: usize = 4096;
/// What a provider says of itself may be this old.
const PROVIDER_AGE: Duration = Duration::from_secs(300);
const NO_STATE: &str = "Expired or missing OAuth state.";

/// A login that has begun.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Begun {
    pub(crate) redirect_uri: String,
    /// What only the same client knows.
    pub(crate) client_nonce: String,
    /// What only an ID token for this login has.
    pub(crate) nonce: String,
    /// The PKCE code verifier; `None` if the provider got no challenge.
    pub(crate) verifier: Option<String>,
    pub(crate) meta: Map,
}

/// A PKCE code verifier (RFC 7636, section 4.1).
pub(crate) fn verifier(random: [u8; 32]) -> String {
    BASE64.encode(random)
}

/// Its `S256` code challenge.
pub(crate) fn challenge(verifier: &str) -> String {
    BASE64.encode(digest(&SHA256, verifier.as_bytes()))
}

/// Seals and opens states of one method.
struct Seal {
    key: LessSafeKey,
    /// Which method it is: a state is of no use to another one.
    method: String,
}

impl Seal {
    fn new(oidc: &Oidc, method: &str) -> Option<Self> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, oidc.client_secret.expose().as_bytes());
        let key = hmac::sign(&secret, format!("praetor state of logins\0{method}").as_bytes());
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).ok()?;
        Some(Self { key: LessSafeKey::new(key), method: method.to_owned() })
    }

    fn close(&self, begun: &Begun, random: [u8; NONCE_LEN], now_ms: u64) -> Option<String> {
        let Begun { redirect_uri, client_nonce, nonce, verifier, meta } = begun;
        let meta: Object<String, Value> =
            meta.iter().map(|(k, v)| (k.to_string(), Value::from(v.as_str()))).collect();
        let mut sealed = json!([redirect_uri, client_nonce, nonce, meta, now_ms + AWAY_MAX_MS, verifier])
            .to_string()
            .into_bytes();
        let method = Aad::from(self.method.as_bytes());
        self.key.seal_in_place_append_tag(Nonce::assume_unique_for_key(random), method, &mut sealed).ok()?;
        let whole = [&random[..], &sealed].concat();
        Some(BASE64.encode(whole)).filter(|state| state.len() <= STATE_BYTES_MAX)
    }

    fn open(&self, state: &str, now_ms: u64) -> Option<Begun> {
        let mut whole = BASE64.decode(Some(state).filter(|s| s.len() <= STATE_BYTES_MAX)?).ok()?;
        let (random, sealed) = whole.split_at_mut_checked(NONCE_LEN)?;
        let random = Nonce::try_assume_unique_for_key(random).ok()?;
        let plain = self.key.open_in_place(random, Aad::from(self.method.as_bytes()), sealed).ok()?;
        let read: Value = serde_json::from_slice(plain).ok()?;
        let text = |at: usize| read[at].as_str().map(str::to_owned);
        let meta = read[3].as_object()?.iter();
        (now_ms < read[4].as_u64()?).then_some(Begun {
            redirect_uri: text(0)?,
            client_nonce: text(1)?,
            nonce: text(2)?,
            verifier: text(5),
            meta: meta.map(|(k, v)| (Str::new(k), Str::new(v.as_str().unwrap_or_default()))).collect(),
        })
    }
}

/// Where to send somebody. `random` must be new each time.
///
/// # Errors
/// The texts that clients know.
pub(crate) async fn begin(
    oidc: &Oidc,
    method: &str,
    begun: &Begun,
    documents: &Documents,
    random: [u8; NONCE_LEN],
    now_ms: u64,
) -> Result<String, String> {
    if begun.redirect_uri.is_empty() {
        return Err("missing redirect_uri".to_owned());
    }
    if !oidc.redirects.contains(&begun.redirect_uri) {
        return Err(format!("unauthorized redirect_uri: {}", begun.redirect_uri));
    }
    let provider = documents.provider(&oidc.provider, PROVIDER_AGE).await?;
    let place = provider["authorization_endpoint"].as_str().unwrap_or_default();
    let mut url = Url::parse(place).map_err(|_e| "the provider names no authorization_endpoint")?;
    let state = Seal::new(oidc, method).and_then(|seal| seal.close(begun, random, now_ms));
    let state = state.ok_or("Meta and ClientNonce are too long to travel along")?;
    let scopes =
        std::iter::once("openid").chain(oidc.scopes.iter().map(String::as_str).filter(|s| *s != "openid"));
    let mut query = url.query_pairs_mut();
    query
        .append_pair("client_id", &oidc.client_id)
        .append_pair("nonce", &begun.nonce)
        .append_pair("redirect_uri", &begun.redirect_uri)
        .append_pair("response_type", "code")
        .append_pair("scope", &scopes.collect::<Vec<_>>().join(" "))
        .append_pair("state", &state);
    if !oidc.acr_values.is_empty() {
        query.append_pair("acr_values", &oidc.acr_values.join(" "));
    }
    if let Some(verifier) = &begun.verifier {
        query
            .append_pair("code_challenge", &challenge(verifier))
            .append_pair("code_challenge_method", "S256");
    }
    drop(query);
    Ok(url.into())
}

/// Reads the state of somebody who comes back.
///
/// # Errors
/// It is none of ours, too old, or another client's.
pub(crate) fn resume(
    oidc: &Oidc,
    method: &str,
    state: &str,
    client_nonce: &str,
    now_ms: u64,
) -> Result<Begun, String> {
    let begun = Seal::new(oidc, method).and_then(|seal| seal.open(state, now_ms)).ok_or(NO_STATE)?;
    if begun.client_nonce != client_nonce {
        return Err("the client nonce is not that of the client which began to log in".to_owned());
    }
    Ok(begun)
}

/// Who somebody is that came back with a code.
///
/// # Errors
/// The texts that clients know.
pub(crate) async fn identify(
    oidc: &Oidc,
    begun: &Begun,
    code: &str,
    documents: &Documents,
    now_s: i64,
) -> Result<Identity, String> {
    if code.is_empty() {
        return Err("missing code".to_owned());
    }
    let provider = documents.provider(&oidc.provider, PROVIDER_AGE).await?;
    let tokens = exchange(oidc, begun, code, documents, &provider).await?;
    let id_token = tokens["id_token"].as_str().ok_or("the provider gives no id_token")?;
    let token = Token::read(id_token)?;
    let keys = documents.keys_for(&KeySource::Provider(oidc.provider.clone()), &token).await?;
    let expected = Expected {
        issuer: documents.issuer(&oidc.provider).await?,
        audiences: vec![oidc.client_id.clone()],
        ..oidc.expected.clone()
    };
    let mut claims = token.claims(&keys, &expected, now_s)?;
    if claims.get("nonce").and_then(Value::as_str) != Some(&begun.nonce) {
        return Err("Invalid ID token nonce.".to_owned());
    }
    let bound = &oidc.expected.audiences;
    if !bound.is_empty() && !is_for(&claims, bound) {
        return Err("error validating claims: aud claim does not match any bound audience".to_owned());
    }
    let mut complete = true;
    if oidc.mappings.lacks(&claims) {
        match user_info(oidc, documents, &provider, &tokens).await {
            Ok(None) => {}
            // It may be about somebody else (section 5.3.2).
            Ok(Some(more)) if more.get("sub") != claims.get("sub") => {
                return Err("userinfo is about somebody else".to_owned());
            }
            Ok(Some(more)) => {
                for (name, value) in more {
                    claims.entry(name).or_insert(value);
                }
            }
            Err(error) => {
                tracing::warn!(error, "OIDC userinfo is unavailable; using only the claims of the ID token");
                complete = false;
            }
        }
    }
    if oidc.verbose {
        let names: Vec<_> = claims.keys().collect();
        tracing::debug!(?names, "claims of somebody who logs in");
    }
    if complete { oidc.mappings.identity(&claims) } else { oidc.mappings.partial_identity(&claims) }
}

/// The request by which a code becomes tokens.
fn exchange_request(oidc: &Oidc, begun: &Begun, code: &str, provider: &Value) -> Result<Request, String> {
    let url = provider["token_endpoint"].as_str().ok_or("the provider names no token_endpoint")?;
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "authorization_code")
        .append_pair("code", code)
        .append_pair("redirect_uri", &begun.redirect_uri);
    if let Some(verifier) = &begun.verifier {
        form.append_pair("code_verifier", verifier);
    }
    let mut headers = vec![
        ("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned()),
        ("Accept".to_owned(), "application/json".to_owned()),
    ];
    let secret = oidc.client_secret.expose();
    // A provider that says nothing takes the secret in a header.
    let ways = provider["token_endpoint_auth_methods_supported"].as_array();
    if ways.is_none_or(|ways| ways.iter().any(|way| way == "client_secret_basic")) {
        let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let pair = format!("{}:{}", encoded(&oidc.client_id), encoded(secret));
        headers.push(("Authorization".to_owned(), format!("Basic {}", STANDARD.encode(pair))));
    } else {
        form.append_pair("client_id", &oidc.client_id).append_pair("client_secret", secret);
    }
    let (url, body) = (url.to_owned(), form.finish());
    let authorities = oidc.provider.authorities.clone();
    Ok(Request { method: "POST", url, headers, body, authorities })
}

/// What the provider gives for a code.
async fn exchange(
    oidc: &Oidc,
    begun: &Begun,
    code: &str,
    documents: &Documents,
    provider: &Value,
) -> Result<Value, String> {
    let request = exchange_request(oidc, begun, code, provider)?;
    let failed = |e: String| format!("Error exchanging oidc code: {e}");
    let answer = documents.fetch().fetch(request).await.map_err(|e| failed(e.to_string()))?;
    let read = serde_json::from_str::<Value>(&answer.body);
    if answer.status != 200 {
        let told = read.unwrap_or_default();
        let text = |name: &str| quoted(told[name].as_str().unwrap_or_default());
        let why =
            format!("the provider answers {} {} {}", answer.status, text("error"), text("error_description"));
        return Err(failed(why.trim_end().to_owned()));
    }
    // The body holds tokens and is not quoted.
    read.map_err(|_e| failed("the provider sends no JSON".to_owned()))
}

/// What the provider tells of somebody beside the ID token; `None` if it has no userinfo endpoint.
async fn user_info(
    oidc: &Oidc,
    documents: &Documents,
    provider: &Value,
    tokens: &Value,
) -> Result<Option<Object<String, Value>>, String> {
    let (Some(url), Some(access)) = (provider["userinfo_endpoint"].as_str(), tokens["access_token"].as_str())
    else {
        return Ok(None);
    };
    let Place { authorities, .. } = oidc.provider.clone();
    let headers = vec![
        ("Authorization".to_owned(), format!("Bearer {access}")),
        ("Accept".to_owned(), "application/json".to_owned()),
    ];
    let request = Request { method: "GET", url: url.to_owned(), headers, authorities, ..Request::default() };
    let answer =
        documents.fetch().fetch(request).await.map_err(|e| format!("error reading userinfo: {e}"))?;
    match serde_json::from_str(&answer.body) {
        Ok(Value::Object(claims)) if answer.status == 200 => Ok(Some(claims)),
        _ => Err(format!("error reading userinfo: the provider answers {}", answer.status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::SecretToken;

    #[test]
    fn a_state_opens_for_its_method_in_time_and_unchanged() {
        let secret = |text: &str| Seal::new(&oidc(text), "default/default/m").unwrap();
        let begun = Begun {
            redirect_uri: "http://x/".into(),
            client_nonce: "c".into(),
            nonce: "n".into(),
            verifier: Some("v".into()),
            meta: [("pod".into(), "p1".into())].into(),
        };
        let state = secret("s").close(&begun, [7; NONCE_LEN], 1000).unwrap();
        assert_eq!(secret("s").open(&state, 1000 + AWAY_MAX_MS - 1), Some(begun.clone()));
        assert_eq!(secret("s").open(&state, 1000 + AWAY_MAX_MS), None, "too late");
        assert_eq!(secret("other").open(&state, 1000), None, "another secret");
        assert_eq!(
            Seal::new(&oidc("s"), "default/default/x").unwrap().open(&state, 1000),
            None,
            "another method"
        );
        let mut changed = state.clone().into_bytes();
        changed[30] ^= 1;
        assert_eq!(secret("s").open(&String::from_utf8(changed).unwrap(), 1000), None);
        for odd in ["", "x", "AAAA", &"A".repeat(STATE_BYTES_MAX + 1)] {
            assert_eq!(secret("s").open(odd, 1000), None);
        }
        let long = Begun { client_nonce: "x".repeat(STATE_BYTES_MAX), ..begun };
        assert_eq!(secret("s").close(&long, [7; NONCE_LEN], 1000), None);
    }

    /// The example of RFC 7636, appendix B.
    #[test]
    fn the_pkce_challenge_is_s256() {
        assert_eq!(
            challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"
        );
    }

    fn oidc(secret: &str) -> Oidc {
        Oidc {
            provider: Place::default(),
            client_id: String::new(),
            client_secret: SecretToken::new(secret),
            redirects: Vec::new(),
            scopes: Vec::new(),
            acr_values: Vec::new(),
            pkce: true,
            verbose: false,
            expected: Expected::default(),
            mappings: Default::default(),
        }
    }
}
