//! Backups in S3, Azure Blob Storage or Google Cloud Storage.

use super::credentials;
use crate::{
    config::{self, Provider},
    plan::{self, Stored},
    scratch::{Chunks, Scratch},
    within,
};
use futures_util::{StreamExt, TryStreamExt};
use object_store::{
    ClientOptions, Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::AmazonS3Builder,
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use std::time::Duration;
use tokio::sync::Mutex;

/// The part size of a multipart upload. Each destination buffers one part in memory. It is large enough for the largest archive to fit in
/// S3's limit of 10,000 parts.
const PART_BYTES: u64 = 8 << 20;
/// The timeout for sending one part of a multipart upload, and for a stalled response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Retries of one request after a network or server error.
const RETRIES: usize = 3;

trait Store: ObjectStore + PaginatedListStore {}
impl<T: ObjectStore + PaginatedListStore> Store for T {}

pub(crate) struct Bucket {
    store: Box<dyn Store>,
    path: Path,
    pub(super) single_key: bool,
    /// The upload in progress, stored so that it can be aborted if `put` is cancelled.
    upload: Mutex<Option<Box<dyn MultipartUpload>>>,
}

impl Bucket {
    pub(super) fn connect(settings: &config::Bucket) -> Result<Self, String> {
        tls::install_default_provider();
        let store = client(settings).map_err(describe)?;
        Ok(Self {
            store,
            path: settings.path.clone(),
            single_key: settings.single_key,
            upload: Mutex::default(),
        })
    }

    fn key(&self, id: u64) -> Path {
        if self.single_key { self.path.clone() } else { self.path.clone().join(plan::name(id)) }
    }

    pub(super) async fn list(&self) -> Result<Vec<Stored>, String> {
        let modified_ms =
            |object: &ObjectMeta| u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0);
        let stored =
            |id, object: &ObjectMeta| Stored { id, size: object.size, modified_ms: modified_ms(object) };
        if self.single_key {
            return match self.store.head(&self.path).await {
                Ok(object) => Ok(vec![stored(plan::id_at(modified_ms(&object)), &object)]),
                Err(Error::NotFound { .. }) => Ok(Vec::new()),
                Err(e) => Err(describe(e)),
            };
        }
        let ours = |object: &ObjectMeta| Some(stored(plan::id_of(object.location.filename()?)?, object));
        // List only keys that start like a backup's name.
        // An unrelated key such as `prefix//name` would make `object_store` fail the whole listing.
        let prefix = self.path.clone().join(plan::NAME_PREFIX);
        let (mut all, mut page_token) = (Vec::new(), None);
        loop {
            let options =
                PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
            let page = self.store.list_paginated(Some(prefix.as_ref()), options).await.map_err(describe)?;
            all.extend(page.result.objects.iter().filter_map(ours));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(all);
            }
        }
    }

    pub(super) async fn put(&self, id: u64, archive: &Scratch) -> Result<(), String> {
        let key = self.key(id);
        if archive.size <= PART_BYTES {
            let whole = archive.read(0, PART_BYTES).await?;
            return self.store.put(&key, whole.into()).await.map(drop).map_err(describe);
        }
        let mut unfinished = self.upload.lock().await;
        let upload = unfinished.insert(self.store.put_multipart(&key).await.map_err(describe)?);
        for offset in (0..archive.size).step_by(PART_BYTES as usize) {
            upload.put_part(archive.read(offset, PART_BYTES).await?.into()).await.map_err(describe)?;
        }
        upload.complete().await.map_err(describe)?;
        *unfinished = None;
        Ok(())
    }

    pub(super) async fn abort(&self) -> Result<(), String> {
        let mut unfinished = self.upload.lock().await;
        let Some(upload) = unfinished.as_mut() else { return Ok(()) };
        let aborted = within(ABORT_TIMEOUT, async { upload.abort().await.map_err(describe) }).await;
        *unfinished = None;
        aborted
    }

    pub(super) async fn get(&self, id: u64) -> Result<Chunks, String> {
        let object = self.store.get(&self.key(id)).await.map_err(describe)?;
        Ok(object.into_stream().map_err(describe).boxed())
    }

    pub(super) async fn delete(&self, id: u64) -> Result<(), String> {
        match self.store.delete(&self.key(id)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(e) => Err(describe(e)),
        }
    }
}

fn client(settings: &config::Bucket) -> Result<Box<dyn Store>, Error> {
    let config::Bucket { name, endpoint, provider, .. } = settings;
    let retry =
        RetryConfig { max_retries: RETRIES, retry_timeout: REQUEST_TIMEOUT, ..RetryConfig::default() };
    let http = ClientOptions::new()
        .with_allow_http(endpoint.starts_with("http://"))
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_read_timeout(REQUEST_TIMEOUT)
        .with_timeout_disabled();
    Ok(match provider {
        Provider::S3 { source, options } => {
            let mut builder = AmazonS3Builder::new().with_client_options(http).with_retry(retry);
            for (key, value) in options {
                builder = builder.with_config(key.parse()?, value);
            }
            let builder = builder.with_bucket_name(name).with_endpoint(endpoint).with_region(&source.region);
            let credentials = credentials::aws(source.as_ref().clone());
            // Not every S3-compatible service has bulk deletion.
            Box::new(builder.with_credentials(credentials).with_disable_bulk_delete(true).build()?)
        }
        Provider::Azure { options } => {
            let mut builder = MicrosoftAzureBuilder::new().with_client_options(http).with_retry(retry);
            for (key, value) in options {
                builder = builder.with_config(key.parse()?, value);
            }
            Box::new(builder.with_container_name(name).with_endpoint(endpoint.clone()).build()?)
        }
        Provider::Google { credentials_file, gcloud_file } => {
            // Backups are deleted singly, and compatible services lack the batch API.
            let mut builder = GoogleCloudStorageBuilder::new()
                .with_disable_bulk_delete(true)
                .with_client_options(http)
                .with_retry(retry);
            let file = credentials_file.as_ref().or(gcloud_file.as_ref());
            if let Some(credentials) = file.and_then(|file| credentials::google(file.as_ref())) {
                builder = builder.with_credentials(credentials);
            } else if let Some(file) = credentials_file {
                builder = builder.with_application_credentials(file);
            }
            Box::new(builder.with_bucket_name(name).with_base_url(endpoint).build()?)
        }
    })
}

/// Formats the root cause on one line. Keeps only the code and message of an XML error body, because S3 echoes the session token elsewhere
/// in the body.
fn describe(error: Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |e| e.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    if let Some((before, _)) = text.split_once('<') {
        let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split('<').next();
        let kept: Vec<&str> = ["Code", "Message"].into_iter().filter_map(element).collect();
        text = format!("{before}{}", kept.join(": "));
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_echo_the_request() {
        let body = "403: <?xml?>\n<Error><Code>Bad</Code><Message>No\nmatch.</Message><Token-0>secret</Token-0></Error>";
        let error = Error::Generic { store: "S3", source: body.into() };
        assert_eq!(describe(error), "Generic S3 error: 403: Bad: No match.");
    }
}
