//! Browser login with the authorization code flow of OpenID Connect Core 1.0.
//!
//! The user is redirected to the provider and returns with a code. The pending login is encrypted into the `state` parameter, with a
//! key derived from the OIDC client secret. Every server has that secret, so any of them can complete the login, even after a leader
//! change.

use crate::{
    Identity,
    documents::Documents,
    jwt::{Expected, Token, is_for},
    method::{KeySource, Oidc, ProviderUrl},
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

/// How long a pending login stays valid.
const STATE_TTL_MS: u64 = 600_000;
/// Maximum size of `state`. It is part of a URL, whose length servers and browsers limit.
const STATE_BYTES_MAX: usize = 4096;
/// Maximum age of a cached discovery document.
const PROVIDER_AGE: Duration = Duration::from_secs(300);
const NO_STATE: &str = "Expired or missing OAuth state.";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct PendingLogin {
    pub(crate) redirect_uri: String,
    /// A secret that binds the callback to the client that started the login.
    pub(crate) client_nonce: String,
    /// The OIDC nonce, which binds the ID token to this login.
    pub(crate) nonce: String,
    /// The PKCE code verifier; `None` if the provider got no challenge.
    pub(crate) verifier: Option<String>,
    pub(crate) meta: Map,
}

/// A PKCE code verifier (RFC 7636, section 4.1).
pub(crate) fn verifier(random: [u8; 32]) -> String {
    BASE64.encode(random)
}

/// Returns the `S256` code challenge for a PKCE verifier.
pub(crate) fn challenge(verifier: &str) -> String {
    BASE64.encode(digest(&SHA256, verifier.as_bytes()))
}

/// Encrypts and decrypts the `state` parameter for one auth method.
struct StateCipher {
    key: LessSafeKey,
    /// The auth method's name. It is the AEAD associated data, so that an OIDC `state` value is valid only for this method.
    method: String,
}

impl StateCipher {
    fn new(oidc: &Oidc, method: &str) -> Option<Self> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, oidc.client_secret.expose().as_bytes());
        let key = hmac::sign(&secret, format!("praetor state of logins\0{method}").as_bytes());
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).ok()?;
        Some(Self { key: LessSafeKey::new(key), method: method.to_owned() })
    }

    fn encrypt(&self, pending: &PendingLogin, random: [u8; NONCE_LEN], now_ms: u64) -> Option<String> {
        let PendingLogin { redirect_uri, client_nonce, nonce, verifier, meta } = pending;
        let meta: Object<String, Value> =
            meta.iter().map(|(k, v)| (k.to_string(), Value::from(v.as_str()))).collect();
        let mut sealed = json!([redirect_uri, client_nonce, nonce, meta, now_ms + STATE_TTL_MS, verifier])
            .to_string()
            .into_bytes();
        let method = Aad::from(self.method.as_bytes());
        self.key.seal_in_place_append_tag(Nonce::assume_unique_for_key(random), method, &mut sealed).ok()?;
        let bytes = [&random[..], &sealed].concat();
        Some(BASE64.encode(bytes)).filter(|state| state.len() <= STATE_BYTES_MAX)
    }

    fn decrypt(&self, state: &str, now_ms: u64) -> Option<PendingLogin> {
        let mut bytes = BASE64.decode(Some(state).filter(|s| s.len() <= STATE_BYTES_MAX)?).ok()?;
        let (random, sealed) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let random = Nonce::try_assume_unique_for_key(random).ok()?;
        let plain = self.key.open_in_place(random, Aad::from(self.method.as_bytes()), sealed).ok()?;
        let read: Value = serde_json::from_slice(plain).ok()?;
        let text = |at: usize| read[at].as_str().map(str::to_owned);
        let meta = read[3].as_object()?.iter();
        (now_ms < read[4].as_u64()?).then_some(PendingLogin {
            redirect_uri: text(0)?,
            client_nonce: text(1)?,
            nonce: text(2)?,
            verifier: text(5),
            meta: meta.map(|(k, v)| (Str::new(k), Str::new(v.as_str().unwrap_or_default()))).collect(),
        })
    }
}

/// Builds the provider's authorization URL. `random` is the AEAD nonce and must be unique.
///
/// # Errors
/// The redirect URI is not allowed, discovery fails, or the state is too long.
pub(crate) async fn begin(
    oidc: &Oidc,
    method: &str,
    pending: &PendingLogin,
    documents: &Documents,
    random: [u8; NONCE_LEN],
    now_ms: u64,
) -> Result<String, String> {
    if pending.redirect_uri.is_empty() {
        return Err("missing redirect_uri".to_owned());
    }
    if !oidc.redirects.contains(&pending.redirect_uri) {
        return Err(format!("unauthorized redirect_uri: {}", pending.redirect_uri));
    }
    let provider = documents.provider(&oidc.provider, PROVIDER_AGE).await?;
    let endpoint = provider["authorization_endpoint"].as_str().unwrap_or_default();
    let mut url =
        Url::parse(endpoint).map_err(|_e| "the discovery document has no authorization_endpoint")?;
    let state = StateCipher::new(oidc, method).and_then(|cipher| cipher.encrypt(pending, random, now_ms));
    let state = state.ok_or("Meta and ClientNonce are too long for the OAuth state")?;
    let scopes =
        std::iter::once("openid").chain(oidc.scopes.iter().map(String::as_str).filter(|s| *s != "openid"));
    let mut query = url.query_pairs_mut();
    query
        .append_pair("client_id", &oidc.client_id)
        .append_pair("nonce", &pending.nonce)
        .append_pair("redirect_uri", &pending.redirect_uri)
        .append_pair("response_type", "code")
        .append_pair("scope", &scopes.collect::<Vec<_>>().join(" "))
        .append_pair("state", &state);
    if !oidc.acr_values.is_empty() {
        query.append_pair("acr_values", &oidc.acr_values.join(" "));
    }
    if let Some(verifier) = &pending.verifier {
        query
            .append_pair("code_challenge", &challenge(verifier))
            .append_pair("code_challenge_method", "S256");
    }
    drop(query);
    Ok(url.into())
}

/// Decrypts the `state` of a callback.
///
/// # Errors
/// The state is invalid, expired or belongs to another client.
pub(crate) fn resume(
    oidc: &Oidc,
    method: &str,
    state: &str,
    client_nonce: &str,
    now_ms: u64,
) -> Result<PendingLogin, String> {
    let pending =
        StateCipher::new(oidc, method).and_then(|cipher| cipher.decrypt(state, now_ms)).ok_or(NO_STATE)?;
    if pending.client_nonce != client_nonce {
        return Err("the client nonce does not match the one that started the login".to_owned());
    }
    Ok(pending)
}

/// Exchanges an authorization code and returns the verified identity.
///
/// # Errors
/// The exchange fails, or the ID token or userinfo response is invalid.
pub(crate) async fn identify(
    oidc: &Oidc,
    pending: &PendingLogin,
    code: &str,
    documents: &Documents,
    now_s: i64,
) -> Result<Identity, String> {
    if code.is_empty() {
        return Err("missing code".to_owned());
    }
    let provider = documents.provider(&oidc.provider, PROVIDER_AGE).await?;
    let tokens = exchange(oidc, pending, code, documents, &provider).await?;
    let id_token = tokens["id_token"].as_str().ok_or("the token response has no id_token")?;
    let token = Token::read(id_token)?;
    let keys = documents.keys_for(&KeySource::Provider(oidc.provider.clone()), &token).await?;
    let expected = Expected {
        issuer: documents.issuer(&oidc.provider).await?,
        audiences: vec![oidc.client_id.clone()],
        ..oidc.expected.clone()
    };
    let mut claims = token.claims(&keys, &expected, now_s)?;
    if claims.get("nonce").and_then(Value::as_str) != Some(&pending.nonce) {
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
            // The userinfo `sub` must match the ID token's (OpenID Connect Core, section 5.3.2).
            Ok(Some(extra_claims)) if extra_claims.get("sub") != claims.get("sub") => {
                return Err("the userinfo subject does not match the ID token".to_owned());
            }
            Ok(Some(extra_claims)) => {
                for (name, value) in extra_claims {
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
        tracing::debug!(?names, "received OIDC claims");
    }
    if complete { oidc.mappings.identity(&claims) } else { oidc.mappings.partial_identity(&claims) }
}

/// Builds the token request for an authorization code.
fn exchange_request(
    oidc: &Oidc,
    pending: &PendingLogin,
    code: &str,
    provider: &Value,
) -> Result<Request, String> {
    let url = provider["token_endpoint"].as_str().ok_or("the discovery document has no token_endpoint")?;
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "authorization_code")
        .append_pair("code", code)
        .append_pair("redirect_uri", &pending.redirect_uri);
    if let Some(verifier) = &pending.verifier {
        form.append_pair("code_verifier", verifier);
    }
    let mut headers = vec![
        ("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned()),
        ("Accept".to_owned(), "application/json".to_owned()),
    ];
    let secret = oidc.client_secret.expose();
    // `client_secret_basic` is the default if the provider lists no authentication methods.
    let auth_methods = provider["token_endpoint_auth_methods_supported"].as_array();
    if auth_methods.is_none_or(|auth_methods| {
        auth_methods.iter().any(|auth_method| auth_method == "client_secret_basic")
    }) {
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

/// Exchanges an authorization code for the provider's token response.
async fn exchange(
    oidc: &Oidc,
    pending: &PendingLogin,
    code: &str,
    documents: &Documents,
    provider: &Value,
) -> Result<Value, String> {
    let request = exchange_request(oidc, pending, code, provider)?;
    let failed = |e: String| format!("Error exchanging oidc code: {e}");
    let response = documents.fetch().fetch(request).await.map_err(|e| failed(e.to_string()))?;
    let read = serde_json::from_str::<Value>(&response.body);
    if response.status != 200 {
        let error_body = read.unwrap_or_default();
        let text = |name: &str| quoted(error_body[name].as_str().unwrap_or_default());
        let message = format!(
            "the provider returned status {} {} {}",
            response.status,
            text("error"),
            text("error_description")
        );
        return Err(failed(message.trim_end().to_owned()));
    }
    // Do not include the body in the error, because it may contain tokens.
    read.map_err(|_e| failed("the provider returned invalid JSON".to_owned()))
}

/// Fetches additional claims from the userinfo endpoint, or returns `None` if the provider has none.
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
    let ProviderUrl { authorities, .. } = oidc.provider.clone();
    let headers = vec![
        ("Authorization".to_owned(), format!("Bearer {access}")),
        ("Accept".to_owned(), "application/json".to_owned()),
    ];
    let request = Request { method: "GET", url: url.to_owned(), headers, authorities, ..Request::default() };
    let response =
        documents.fetch().fetch(request).await.map_err(|e| format!("error reading userinfo: {e}"))?;
    match serde_json::from_str(&response.body) {
        Ok(Value::Object(claims)) if response.status == 200 => Ok(Some(claims)),
        _ => Err(format!("error reading userinfo: the provider returned status {}", response.status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::SecretToken;

    #[test]
    fn state_decrypts_only_unexpired_unmodified_and_for_its_method() {
        let secret = |text: &str| StateCipher::new(&oidc(text), "default/default/m").unwrap();
        let pending = PendingLogin {
            redirect_uri: "http://x/".into(),
            client_nonce: "c".into(),
            nonce: "n".into(),
            verifier: Some("v".into()),
            meta: [("pod".into(), "p1".into())].into(),
        };
        let state = secret("s").encrypt(&pending, [7; NONCE_LEN], 1000).unwrap();
        assert_eq!(secret("s").decrypt(&state, 1000 + STATE_TTL_MS - 1), Some(pending.clone()));
        assert_eq!(secret("s").decrypt(&state, 1000 + STATE_TTL_MS), None, "too late");
        assert_eq!(secret("other").decrypt(&state, 1000), None, "another secret");
        assert_eq!(
            StateCipher::new(&oidc("s"), "default/default/x").unwrap().decrypt(&state, 1000),
            None,
            "another method"
        );
        let mut changed = state.clone().into_bytes();
        changed[30] ^= 1;
        assert_eq!(secret("s").decrypt(&String::from_utf8(changed).unwrap(), 1000), None);
        for odd in ["", "x", "AAAA", &"A".repeat(STATE_BYTES_MAX + 1)] {
            assert_eq!(secret("s").decrypt(odd, 1000), None);
        }
        let long = PendingLogin { client_nonce: "x".repeat(STATE_BYTES_MAX), ..pending };
        assert_eq!(secret("s").encrypt(&long, [7; NONCE_LEN], 1000), None);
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
            provider: ProviderUrl::default(),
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
