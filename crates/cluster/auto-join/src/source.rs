//! Resolves the entries of a join list such as `retry_join` to addresses.

use crate::{
    Address, Host, aws, azure, exec,
    found::{ADDRESSES_MAX, Found},
    gce,
    host::LOOKUP_TIMEOUT,
    kubernetes,
};
use config::auto_join::{InvalidQuery, Query, is_query, redact};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::{sync::Semaphore, time::timeout};
use types::Str;

/// Longest error message that is logged, in characters.
const MESSAGE_MAX: usize = 600;

/// A join list such as `retry_join`, split into fixed addresses and auto-join queries.
pub struct Targets {
    /// The entries that are addresses or host names.
    pub fixed: Vec<String>,
    /// The auto-join queries.
    pub sources: Vec<Source>,
}

impl Targets {
    /// Splits the entries into addresses and queries. An invalid query becomes a source whose lookups fail.
    pub fn new(entries: &[Str]) -> Self {
        let (queries, fixed): (Vec<_>, Vec<_>) =
            entries.iter().map(Str::to_string).partition(|entry| is_query(entry));
        Self { fixed, sources: queries.iter().map(|entry| Source::new(entry)).collect() }
    }

    /// Runs all queries, and returns the fixed entries followed by the discovered addresses.
    pub async fn resolve(&self, host: &Host) -> Vec<String> {
        join_all(self.sources.iter().map(|source| source.refresh(host))).await;
        let found = self.sources.iter().flat_map(Source::addresses).map(|address| address.to_string());
        self.fixed.iter().cloned().chain(found).collect()
    }
}

/// An auto-join query and the addresses that it last returned.
pub struct Source {
    redacted: String,
    query: Result<Query, InvalidQuery>,
    addresses: Mutex<Vec<Address>>,
    /// Limits concurrent blocking work. A lookup timeout cannot cancel such work, so it would otherwise pile up.
    blocking: Arc<Semaphore>,
}

impl Source {
    pub(crate) fn new(entry: &str) -> Self {
        Self {
            redacted: redact(entry),
            query: Query::parse(entry),
            addresses: Mutex::default(),
            blocking: Arc::new(Semaphore::new(1)),
        }
    }

    /// The result of the latest successful lookup.
    pub fn addresses(&self) -> Vec<Address> {
        self.addresses.lock().clone()
    }

    /// Runs the query and logs the outcome. A failure keeps the previous addresses. Cancel safe.
    pub async fn refresh(&self, host: &Host) {
        let query = self.redacted.as_str();
        host.lookups.incr();
        match self.lookup(host).await {
            Ok(addresses) => {
                let servers = addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(" ");
                tracing::info!(query, servers, "Discovered servers");
                if addresses.len() == ADDRESSES_MAX {
                    tracing::warn!(query, "only the first {ADDRESSES_MAX} discovered addresses are used");
                }
                *self.addresses.lock() = addresses;
            }
            Err(error) => {
                host.failures.incr();
                tracing::error!(query, error, "Cannot discover address");
            }
        }
    }

    pub(crate) async fn lookup(&self, host: &Host) -> Result<Vec<Address>, String> {
        let query = self.query.as_ref().map_err(ToString::to_string)?;
        let mut found = Found::default();
        let lookup = Box::pin(async {
            match query {
                Query::Aws(query) => aws::lookup(host, query, &mut found).await,
                Query::Azure(query) => azure::lookup(host, query, &mut found).await,
                Query::Exec(query) => exec::lookup(query, &mut found).await,
                Query::Gce(query) => gce::lookup(host, query, &mut found).await,
                Query::Kubernetes(query) => kubernetes::lookup(host, query, &self.blocking, &mut found).await,
            }
        });
        let outcome = timeout(LOOKUP_TIMEOUT, lookup).await;
        outcome
            .map_err(|_elapsed| format!("timed out after {LOOKUP_TIMEOUT:?}"))?
            .map_err(|e| sanitize(query, e))?;
        Ok(found.addresses.into_iter().collect())
    }
}

/// Redacts credentials in a provider's error. Only the first line is kept, because later lines of AWS errors can contain a session token.
fn sanitize(query: &Query, mut error: String) -> String {
    let secrets = match query {
        Query::Aws(aws) => vec![&aws.secret_access_key, &aws.session_token, &aws.access_key_id],
        Query::Azure(azure) => vec![&azure.client_secret],
        Query::Exec(_) | Query::Gce(_) | Query::Kubernetes(_) => Vec::new(),
    };
    for secret in secrets.into_iter().filter(|secret| !secret.is_empty()) {
        error = error.replace(secret.expose(), "hidden");
    }
    error.lines().next().unwrap_or_default().chars().take(MESSAGE_MAX).collect()
}
