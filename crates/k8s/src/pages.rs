//! Lists Kubernetes objects a page at a time.

use anyhow::{Context as _, Result};
use kube::{Api, api::ListParams};
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// A pagination cursor. The API server expires its continue token after about five minutes.
pub(crate) struct Pages(Option<ListParams>);

impl Pages {
    pub(crate) fn new(params: ListParams, size: u32) -> Self {
        Self(Some(params.limit(size)))
    }

    /// The parameters of the next request; `None` after the last page.
    pub(crate) fn params(&self) -> Option<&ListParams> {
        self.0.as_ref()
    }

    /// Moves past a page whose `metadata.continue` is `token`.
    pub(crate) fn advance(&mut self, token: Option<&str>) {
        let next = self.0.take().zip(token.filter(|token| !token.is_empty()));
        self.0 = next.map(|(params, token)| params.continue_token(token));
    }

    pub(crate) async fn next<K>(&mut self, api: &Api<K>) -> Result<Option<Vec<K>>>
    where
        K: kube::Resource + Clone + DeserializeOwned + Debug,
    {
        let Some(params) = self.params() else { return Ok(None) };
        let page = api.list(params).await.with_context(|| format!("listing {}", api.resource_url()))?;
        self.advance(page.metadata.continue_.as_deref());
        Ok(Some(page.items))
    }
}
