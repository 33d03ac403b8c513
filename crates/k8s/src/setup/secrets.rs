//! Reads and writes the Secrets of the release's namespace.

use anyhow::{Context as _, Result, anyhow};
use k8s_core::setup::SecretKey;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{Api, api::PostParams};
use std::collections::BTreeMap;
use types::SecretToken;

pub(super) struct Secrets {
    api: Api<Secret>,
    labels: BTreeMap<String, String>,
}

impl Secrets {
    /// A client for the Secrets in `namespace`. The Secrets that it creates get `labels`.
    pub(super) fn new(kube: kube::Client, namespace: &str, labels: BTreeMap<String, String>) -> Self {
        Self { api: Api::namespaced(kube, namespace), labels }
    }

    /// Reads the value of a Secret key; `None` if it is missing or blank.
    pub(super) async fn find(&self, at: &SecretKey) -> Result<Option<String>> {
        let secret =
            self.api.get_opt(&at.name).await.with_context(|| format!("reading Secret {}", at.name))?;
        let Some(bytes) = secret.and_then(|secret| secret.data?.remove(&at.key)) else { return Ok(None) };
        let text = String::from_utf8(bytes.0).map_err(|_bytes| anyhow!("{at} is not text"))?;
        Ok(Some(text).filter(|text| !text.trim().is_empty()))
    }

    /// Reads the value of a Secret key, and fails if it is missing or blank.
    pub(super) async fn read(&self, at: &SecretKey) -> Result<String> {
        self.find(at).await?.with_context(|| format!("{at} is missing or empty"))
    }

    /// Reads an ACL token from the Secret key `at`. Returns the anonymous token if `at` is `None`.
    pub(super) async fn token(&self, at: Option<&SecretKey>) -> Result<SecretToken> {
        let Some(at) = at else { return Ok(SecretToken::default()) };
        Ok(SecretToken::new(self.read(at).await?.trim()))
    }

    /// Sets keys of a Secret in one write, creating the Secret if needed. Other keys are preserved.
    pub(super) async fn write(&self, name: &str, values: &[(&str, &str)]) -> Result<()> {
        let existing = self.api.get_opt(name).await.with_context(|| format!("reading Secret {name}"))?;
        let mut secret = existing.clone().unwrap_or_default();
        let values =
            values.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
        secret.data.get_or_insert_default().extend(values);
        let written = match existing {
            Some(existing) if existing == secret => return Ok(()),
            Some(_) => self.api.replace(name, &PostParams::default(), &secret).await,
            None => {
                secret.metadata.name = Some(name.to_owned());
                secret.metadata.labels = Some(self.labels.clone());
                self.api.create(&PostParams::default(), &secret).await
            }
        };
        written.with_context(|| format!("writing Secret {name}"))?;
        tracing::info!("wrote Secret {name}");
        Ok(())
    }
}
