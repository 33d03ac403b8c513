//! Our AWS credential chain for `object_store`, whose own reads no profiles and assumes no roles.

use auth_methods::{AwsSource, aws_credentials};
use object_store::{CredentialProvider, Error, aws::AwsCredential};
use runtime::BoxFuture;
use std::{fmt, sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// AWS rotates temporary credentials at least five minutes before they expire.
const CACHE_TTL: Duration = Duration::from_secs(180);

pub(super) struct Credentials {
    source: AwsSource,
    cached: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

impl Credentials {
    pub(super) fn new(source: AwsSource) -> Self {
        Self { source, cached: Mutex::default() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    fn get_credential<'a: 'b, 'b>(&'a self) -> BoxFuture<'b, Result<Arc<AwsCredential>, Error>> {
        Box::pin(async {
            let mut cached = self.cached.lock().await;
            if let Some((_, credential)) = cached.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
                return Ok(Arc::clone(credential));
            }
            let keys = aws_credentials(&self.source).await;
            let keys = keys.map_err(|e| Error::Generic { store: "S3", source: e.into() })?;
            let token = Some(keys.session).filter(|token| !token.is_empty());
            let credential = Arc::new(AwsCredential { key_id: keys.id, secret_key: keys.secret, token });
            *cached = Some((Instant::now(), Arc::clone(&credential)));
            Ok(credential)
        })
    }
}
