//! JSON documents that providers publish, such as their keys, kept for a while.

use crate::{
    jwt::Token,
    method::{KeySource, Place},
};
use cloud_credentials::{Fetch, Request, quoted};
use jwks::Key;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value;
use std::{num::NonZeroUsize, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use url::Url;

/// Documents that are kept.
const KEPT: NonZeroUsize = NonZeroUsize::new(256).unwrap();
/// How long: while the provider answers, a key that was withdrawn counts no longer than this.
const AGE_MAX: Duration = Duration::from_secs(300);
/// How soon one is asked for again because it lacks the key that signed a token.
const AGE_MIN: Duration = Duration::from_secs(10);
/// How long a cached document stays in use while its provider is unavailable.
const STALE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Timeout of a refresh while a cached document exists. Discovery and keys must both fit into the timeout of a login.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed refresh.
const REFRESH_BACKOFF: Duration = Duration::from_secs(30);
/// Redirects followed for one document.
const REDIRECTS_MAX: usize = 5;

struct Cached {
    document: Arc<Value>,
    fetched: Instant,
    /// The last failed refresh since then.
    failed: Option<Instant>,
}

/// Who comes while it is read waits for it.
type Entry = Arc<tokio::sync::Mutex<Option<Cached>>>;

/// Documents by URL and authorities.
pub(crate) struct Documents {
    fetch: Arc<dyn Fetch>,
    kept: Mutex<LruCache<(String, String), Entry>>,
}

impl Documents {
    pub(crate) fn new(fetch: Arc<dyn Fetch>) -> Self {
        Self { fetch, kept: Mutex::new(LruCache::new(KEPT)) }
    }

    /// The way to those who publish them.
    pub(crate) fn fetch(&self) -> &dyn Fetch {
        &*self.fetch
    }

    /// A document that is not older than `age`, or the cached one while the provider is unavailable. An age of zero bypasses the cache.
    ///
    /// # Errors
    /// It cannot be read.
    pub(crate) async fn get(&self, place: &Place, age: Duration) -> Result<Arc<Value>, String> {
        let key = (place.url.clone(), place.authorities.clone());
        let entry = self.kept.lock().get_or_insert(key, Entry::default).clone();
        let mut entry = entry.lock().await;
        let document =
            match entry.as_mut().filter(|cached| !age.is_zero() && cached.fetched.elapsed() < STALE_MAX) {
                None => self.download(place).await?,
                Some(cached) => {
                    let backing_off = cached.failed.is_some_and(|at| at.elapsed() < age.min(REFRESH_BACKOFF));
                    if cached.fetched.elapsed() < age || backing_off {
                        return Ok(cached.document.clone());
                    }
                    let refreshed = timeout(REFRESH_TIMEOUT, self.download(place)).await;
                    match refreshed.unwrap_or_else(|_elapsed| Err(format!("{} timed out", shown(&place.url))))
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

    async fn download(&self, place: &Place) -> Result<Arc<Value>, String> {
        let (mut url, name) = (place.url.clone(), shown(&place.url));
        for _ in 0..=REDIRECTS_MAX {
            let authorities = place.authorities.clone();
            let request = Request { method: "GET", url: url.clone(), authorities, ..Request::default() };
            let answer = self.fetch.fetch(request).await.map_err(|e| e.to_string())?;
            match answer.status {
                200 => {
                    let document = serde_json::from_str(&answer.body);
                    return document.map(Arc::new).map_err(|e| format!("{name} sends no JSON: {e}"));
                }
                301..=303 | 307 | 308 if !answer.location.is_empty() => {
                    url = redirect_target(&url, &answer.location)
                        .ok_or_else(|| format!("{name} redirects to a location that is not an https URL"))?;
                }
                status => return Err(format!("{name} answers {status}: {}", quoted(&answer.body))),
            }
        }
        Err(format!("{name} redirects more than {REDIRECTS_MAX} times"))
    }

    /// What a provider says of itself (OpenID Connect Discovery 1.0).
    ///
    /// # Errors
    /// It says nothing, or is another one.
    pub(crate) async fn provider(&self, place: &Place, age: Duration) -> Result<Arc<Value>, String> {
        let url = format!("{}/.well-known/openid-configuration", place.url.trim_end_matches('/'));
        let document = self.get(&Place { url, ..place.clone() }, age).await?;
        let issuer = document["issuer"].as_str().unwrap_or_default();
        if issuer.trim_end_matches('/') != place.url.trim_end_matches('/') {
            return Err(format!(
                "issuer did not match the issuer returned by provider, expected {:?} got {issuer:?}",
                place.url
            ));
        }
        Ok(document)
    }

    /// The name by which a provider signs.
    ///
    /// # Errors
    /// As [`Self::provider`].
    pub(crate) async fn issuer(&self, place: &Place) -> Result<String, String> {
        let provider = self.provider(place, AGE_MAX).await?;
        Ok(provider["issuer"].as_str().unwrap_or_default().to_owned())
    }

    /// Keys of a provider.
    ///
    /// # Errors
    /// They cannot be read.
    pub(crate) async fn keys(&self, source: &KeySource, age: Duration) -> Result<Vec<Key>, String> {
        let place = match source {
            KeySource::Here(keys) => return Ok(keys.clone()),
            KeySource::Document(place) => place.clone(),
            KeySource::Provider(place) => {
                let provider = self.provider(place, age).await?;
                let url = provider["jwks_uri"].as_str().ok_or("the provider names no jwks_uri")?;
                Place { url: url.to_owned(), ..place.clone() }
            }
        };
        let document = self.get(&place, age).await?;
        Key::of_document(&document).map_err(|e| format!("{} sends no keys: {e}", place.url))
    }

    /// Keys among which is the one that has signed a token, if there is one. A provider may have a new one since it was asked.
    ///
    /// # Errors
    /// They cannot be read.
    pub(crate) async fn keys_for(&self, source: &KeySource, token: &Token<'_>) -> Result<Vec<Key>, String> {
        let keys = self.keys(source, AGE_MAX).await?;
        if matches!(source, KeySource::Here(_)) || token.is_signed_by(&keys) {
            return Ok(keys);
        }
        self.keys(source, AGE_MIN).await
    }

    /// Whether a source of keys works now.
    ///
    /// # Errors
    /// It does not, with the name of its setting.
    pub(crate) async fn check(&self, source: &KeySource) -> Result<(), String> {
        let setting = match source {
            KeySource::Here(_) => return Ok(()),
            KeySource::Document(_) => "JWKSURL",
            KeySource::Provider(_) => "OIDCDiscoveryURL",
        };
        let keys = self.keys(source, Duration::ZERO).await;
        keys.map(|_| ()).map_err(|e| format!("error checking {setting}: {e}"))
    }
}

/// Where a redirect leads, if it is safe to follow: to https, or within the host of a plain http URL.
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
