//! Credential sources that `object_store` does not support: AWS profiles and roles,
//! and Google's identity federation and service account impersonation.

use cloud_credentials::aws::{AwsSource, aws_credentials};
use object_store::{
    CredentialProvider, Error,
    aws::{AwsCredential, AwsCredentialProvider},
    gcp::{GcpCredential, GcpCredentialProvider},
};
use runtime::BoxFuture;
use serde_json::Value;
use std::{fmt, path::Path, sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// How long credentials are cached. They stay valid for longer: AWS rotates credentials at least five minutes before they expire, and
/// Google's tokens last at least ten minutes.
const CACHE_TTL: Duration = Duration::from_secs(180);
const TOKEN_TIMEOUT: Duration = Duration::from_secs(60);
/// The types of Google's credential files that `object_store` cannot read.
const EXCHANGED_TYPES: [&str; 3] =
    ["external_account", "external_account_authorized_user", "impersonated_service_account"];

pub(super) fn aws(source: AwsSource) -> AwsCredentialProvider {
    cached("S3", move || {
        let source = source.clone();
        Box::pin(async move {
            let keys = aws_credentials(&source).await.map_err(|e| e.to_string())?;
            let token = Some(keys.session).filter(|token| !token.is_empty());
            Ok(AwsCredential { key_id: keys.id, secret_key: keys.secret, token })
        })
    })
}

/// Returns a provider for credential file types that `object_store` cannot read. Otherwise returns `None`, leaving `object_store` to read
/// the file and report any error.
pub(super) fn google(file: &Path) -> Option<GcpCredentialProvider> {
    let json: Value = serde_json::from_str(&api_client::text::text_file(file.to_str()?).ok()?).ok()?;
    let file = EXCHANGED_TYPES.contains(&json["type"].as_str()?).then(|| file.to_owned())?;
    Some(cached("GCS", move || {
        let file = file.clone();
        Box::pin(async move {
            let token = async { google_credentials::access_token(&file).await.map_err(|e| e.to_string()) };
            let bearer = crate::within(TOKEN_TIMEOUT, token).await?;
            Ok(GcpCredential { bearer })
        })
    }))
}

type Fetched<T> = BoxFuture<'static, Result<T, String>>;

struct Cached<T> {
    store: &'static str,
    fetch: Box<dyn Fn() -> Fetched<T> + Send + Sync>,
    last: Mutex<Option<(Instant, Arc<T>)>>,
}

fn cached<T>(store: &'static str, fetch: impl Fn() -> Fetched<T> + Send + Sync + 'static) -> Arc<Cached<T>> {
    Arc::new(Cached { store, fetch: Box::new(fetch), last: Mutex::default() })
}

impl<T> fmt::Debug for Cached<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cached").finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> CredentialProvider for Cached<T> {
    type Credential = T;

    fn get_credential<'a: 'b, 'b>(&'a self) -> BoxFuture<'b, Result<Arc<T>, Error>> {
        Box::pin(async {
            let mut last = self.last.lock().await;
            if let Some((_, credential)) = last.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
                return Ok(Arc::clone(credential));
            }
            let fetched =
                (self.fetch)().await.map_err(|e| Error::Generic { store: self.store, source: e.into() });
            let credential = Arc::new(fetched?);
            *last = Some((Instant::now(), Arc::clone(&credential)));
            Ok(credential)
        })
    }
}
