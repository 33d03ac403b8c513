//! A cache of the JSON documents that identity providers publish, such as JWKS and OIDC discovery documents.

use crate::{
    jwt::Token,
    method::{KeySource, ProviderUrl},
};
use cloud_credentials::{Fetch, Request, quoted};
use jwks::Key;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value;
use std::{num::NonZeroUsize, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use url::Url;

const CACHE_CAPACITY: NonZeroUsize = NonZeroUsize::new(256).unwrap();
/// Cache TTL. While the provider is reachable, a revoked key stays trusted for at most this long.
const AGE_MAX: Duration = Duration::from_secs(300);
/// Minimum age before a key set is refetched because it lacks a token's signing key.
const AGE_MIN: Duration = Duration::from_secs(10);
/// How long a cached document stays in use while its provider is unavailable.
const STALE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The timeout for refreshing a cached document.
/// It is short, because one login may have to refresh both the discovery document and the JWKS.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed refresh.
const REFRESH_BACKOFF: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;

struct Cached {
    document: Arc<Value>,
    fetched: Instant,
    /// Time of the last failed refresh since the document was fetched.
    failed: Option<Instant>,
}

/// A cache entry. It is locked during a fetch, so that concurrent requests wait for the result.
type Entry = Arc<tokio::sync::Mutex<Option<Cached>>>;

/// Cached documents, keyed by URL and trusted CAs.
pub(crate) struct Documents {
    fetch: Arc<dyn Fetch>,
    cache: Mutex<LruCache<(String, String), Entry>>,
}

impl Documents {
    pub(crate) fn new(fetch: Arc<dyn Fetch>) -> Self {
        Self { fetch, cache: Mutex::new(LruCache::new(CACHE_CAPACITY)) }
    }

    /// The HTTP client for identity providers.
    pub(crate) fn fetch(&self) -> &dyn Fetch {
        &*self.fetch
    }

    /// Returns a document no older than `age`. While the provider is unavailable, returns the stale cached document instead. An age of zero
    /// bypasses the cache.
    pub(crate) async fn get(&self, endpoint: &ProviderUrl, age: Duration) -> Result<Arc<Value>, String> {
        let key = (endpoint.url.clone(), endpoint.authorities.clone());
        let entry = self.cache.lock().get_or_insert(key, Entry::default).clone();
        let mut entry = entry.lock().await;
        let document =
            match entry.as_mut().filter(|cached| !age.is_zero() && cached.fetched.elapsed() < STALE_MAX) {
                None => self.download(endpoint).await?,
                Some(cached) => {
                    let backing_off = cached.failed.is_some_and(|at| at.elapsed() < age.min(REFRESH_BACKOFF));
                    if cached.fetched.elapsed() < age || backing_off {
                        return Ok(cached.document.clone());
                    }
                    let refreshed = timeout(REFRESH_TIMEOUT, self.download(endpoint)).await;
                    match refreshed
                        .unwrap_or_else(|_elapsed| Err(format!("{} timed out", shown(&endpoint.url))))
                    {
                        Ok(document) => document,
                        Err(error) => {
                            tracing::warn!(
                                error,
                                "identity provider is unavailable; using its cached keys and metadata"
                            );
                            cached.failed = Some(Instant::now());
                            return Ok(cached.document.clone());
                        }
                    }
                }
            };
        *entry = Some(Cached { document: document.clone(), fetched: Instant::now(), failed: None });
        Ok(document)
    }

    async fn download(&self, endpoint: &ProviderUrl) -> Result<Arc<Value>, String> {
        let (mut url, name) = (endpoint.url.clone(), shown(&endpoint.url));
        for _ in 0..=REDIRECTS_MAX {
            let authorities = endpoint.authorities.clone();
            let request = Request { method: "GET", url: url.clone(), authorities, ..Request::default() };
            let response = self.fetch.fetch(request).await.map_err(|e| e.to_string())?;
            match response.status {
                200 => {
                    let document = serde_json::from_str(&response.body);
                    return document.map(Arc::new).map_err(|e| format!("{name} returned invalid JSON: {e}"));
                }
                301..=303 | 307 | 308 if !response.location.is_empty() => {
                    url = redirect_target(&url, &response.location)
                        .ok_or_else(|| format!("{name} redirects to a location that is not an https URL"))?;
                }
                status => return Err(format!("{name} returned status {status}: {}", quoted(&response.body))),
            }
        }
        Err(format!("{name} redirects more than {REDIRECTS_MAX} times"))
    }

    /// Returns a provider's discovery document (OpenID Connect Discovery 1.0).
    ///
    /// # Errors
    /// The document is unavailable, or its issuer does not match.
    pub(crate) async fn provider(&self, endpoint: &ProviderUrl, age: Duration) -> Result<Arc<Value>, String> {
        let url = format!("{}/.well-known/openid-configuration", endpoint.url.trim_end_matches('/'));
        let document = self.get(&ProviderUrl { url, ..endpoint.clone() }, age).await?;
        let issuer = document["issuer"].as_str().unwrap_or_default();
        if issuer.trim_end_matches('/') != endpoint.url.trim_end_matches('/') {
            return Err(format!(
                "issuer did not match the issuer returned by provider, expected {:?} got {issuer:?}",
                endpoint.url
            ));
        }
        Ok(document)
    }

    pub(crate) async fn issuer(&self, endpoint: &ProviderUrl) -> Result<String, String> {
        let provider = self.provider(endpoint, AGE_MAX).await?;
        Ok(provider["issuer"].as_str().unwrap_or_default().to_owned())
    }

    pub(crate) async fn keys(&self, source: &KeySource, age: Duration) -> Result<Vec<Key>, String> {
        let endpoint = match source {
            KeySource::Static(keys) => return Ok(keys.clone()),
            KeySource::Document(endpoint) => endpoint.clone(),
            KeySource::Provider(endpoint) => {
                let provider = self.provider(endpoint, age).await?;
                let url = provider["jwks_uri"].as_str().ok_or("the discovery document has no jwks_uri")?;
                ProviderUrl { url: url.to_owned(), ..endpoint.clone() }
            }
        };
        let document = self.get(&endpoint, age).await?;
        Key::of_document(&document).map_err(|e| format!("{} returned an invalid JWKS: {e}", endpoint.url))
    }

    /// Returns the keys to verify `token` with. Refetches them if none matches, because the provider may have rotated its keys.
    pub(crate) async fn keys_for(&self, source: &KeySource, token: &Token<'_>) -> Result<Vec<Key>, String> {
        let keys = self.keys(source, AGE_MAX).await?;
        if matches!(source, KeySource::Static(_)) || token.is_signed_by(&keys) {
            return Ok(keys);
        }
        self.keys(source, AGE_MIN).await
    }

    /// Checks that a key source is currently usable.
    ///
    /// # Errors
    /// The message names the setting that failed.
    pub(crate) async fn check(&self, source: &KeySource) -> Result<(), String> {
        let setting = match source {
            KeySource::Static(_) => return Ok(()),
            KeySource::Document(_) => "JWKSURL",
            KeySource::Provider(_) => "OIDCDiscoveryURL",
        };
        let keys = self.keys(source, Duration::ZERO).await;
        keys.map(|_| ()).map_err(|e| format!("error checking {setting}: {e}"))
    }
}

/// Returns the redirect target if it is safe to follow. HTTPS is always safe; HTTP is safe only from HTTP on the same host.
fn redirect_target(from: &str, location: &str) -> Option<String> {
    let from = Url::parse(from).ok()?;
    let to = from.join(location).ok()?;
    let same_host = to.scheme() == from.scheme() && to.host() == from.host();
    (to.scheme() == "https" || same_host).then(|| to.into())
}

/// A URL without credentials and query, for messages.
fn shown(url: &str) -> String {
    Url::parse(url).map_or_else(|_| url.to_owned(), |url| url.origin().ascii_serialization() + url.path())
}
