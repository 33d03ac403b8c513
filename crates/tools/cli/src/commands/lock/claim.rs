//! The session and KV operations shared by locks and semaphores.

use super::{Failure, Outcome, mutex, semaphore};
use api_client::{ApiResponse, Client, ClientError};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// The session TTL. A dead holder's lock becomes available after at most twice the TTL plus the lock delay.
const TTL: Duration = Duration::from_secs(15);
/// The wait time of a blocking query on the lock.
pub(super) const WAIT: Duration = Duration::from_secs(15);
/// The retry interval during a lock delay.
pub(super) const RETRY: Duration = Duration::from_secs(5);
/// The timeout of a non-blocking request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    /// A signal arrived or the timeout expired.
    #[error("Shutdown triggered or timeout during lock acquisition")]
    Stopped,
    /// The agent rejected a request or did not respond.
    #[error("{0}")]
    Request(#[from] ClientError),
    /// The key exists, but its flags do not mark it as a lock.
    #[error("existing key does not match lock use")]
    NotALock,
    /// The key exists, but its flags do not mark it as a semaphore.
    #[error("existing key does not match semaphore use")]
    NotASemaphore,
    /// The semaphore exists with a different limit.
    #[error("semaphore limit conflict (lock: {theirs}, local: {ours})")]
    Limit { theirs: u32, ours: u32 },
    /// The session cannot be renewed.
    #[error("the session is gone: {0}")]
    SessionLost(String),
}

/// A KV entry.
#[derive(Clone, Deserialize, Debug)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Pair {
    pub(super) key: String,
    pub(super) modify_index: u64,
    #[serde(default)]
    pub(super) flags: u64,
    #[serde(default)]
    pub(super) session: String,
    pub(super) value: Option<String>,
}

impl Pair {
    pub(super) fn bytes(&self) -> Vec<u8> {
        self.value.as_deref().and_then(|v| STANDARD.decode(v).ok()).unwrap_or_default()
    }
}

/// Returns query parameters for the client's tenancy and datacenter, followed by `extra`.
/// Omits `stale`, because locking needs current data.
fn query(client: &Client, extra: &[(&'static str, String)]) -> Vec<(&'static str, String)> {
    let scope = client.scope().into_iter().filter(|(name, _)| *name != "stale");
    scope.chain(extra.iter().cloned()).collect()
}

/// Sends a request in the client's tenancy and datacenter, and returns the response, whatever its status.
pub(crate) async fn call(
    client: &Client,
    method: Method,
    path: &str,
    extra: &[(&'static str, String)],
    body: impl Into<Bytes>,
) -> Result<ApiResponse, ClientError> {
    client.call(method, path, &query(client, extra), body, REQUEST_TIMEOUT).await
}

/// Fails if the agent is unreachable. Call this before creating a session, so that the error names the real cause.
pub(crate) async fn check_agent(client: &Client) -> Outcome {
    let answer = client.call(Method::GET, "/v1/agent/self", &[], "", REQUEST_TIMEOUT).await;
    answer.and_then(ApiResponse::ok).map(drop).map_err(Failure::request("Error querying Consul agent"))
}

/// A KV client with a session.
pub(crate) struct Kv<'a> {
    client: &'a Client,
    pub(super) session: String,
}

impl<'a> Kv<'a> {
    /// Creates a session. With `delete`, its keys are deleted when it ends.
    pub(crate) async fn create(client: &'a Client, name: &str, delete: bool) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Created {
            #[serde(rename = "ID")]
            id: String,
        }
        let mut body = json!({ "Name": name, "TTL": format!("{}s", TTL.as_secs()) });
        if delete {
            body["Behavior"] = "delete".into();
        }
        let answer = call(client, Method::PUT, "/v1/session/create", &[], body.to_string()).await;
        let answer = answer.and_then(ApiResponse::ok).map_err(|e| e.to_string())?;
        let created: Created = serde_json::from_slice(&answer).map_err(|e| e.to_string())?;
        Ok(Self { client, session: created.id })
    }

    /// Renews the session while polled. Returns only when the session can no longer be renewed.
    pub(crate) async fn keep_alive(&self) -> LockError {
        let path = format!("/v1/session/renew/{}", self.session);
        let mut renewed = Instant::now();
        loop {
            let failing = renewed.elapsed() > TTL / 2;
            tokio::time::sleep(if failing { Duration::from_secs(1) } else { TTL / 2 }).await;
            let answer = self.client.call(Method::PUT, &path, &query(self.client, &[]), "", TTL / 2).await;
            match answer {
                Ok(answer) if answer.status == 200 => renewed = Instant::now(),
                Ok(answer) if answer.status == 404 => {
                    return LockError::SessionLost("it was invalidated".to_owned());
                }
                Ok(_) | Err(_) if renewed.elapsed() < TTL => {}
                Ok(answer) => {
                    return LockError::SessionLost(format!(
                        "renewing it failed with status {}",
                        answer.status
                    ));
                }
                Err(e) => return LockError::SessionLost(e.to_string()),
            }
        }
    }

    /// Destroys the session. If that fails, the session expires by its TTL.
    pub(crate) async fn destroy(&self) {
        let path = format!("/v1/session/destroy/{}", self.session);
        if let Err(error) = call(self.client, Method::PUT, &path, &[], "").await {
            tracing::debug!(%error, "failed to destroy the session");
        }
    }

    /// Reads a key or prefix, and returns the entries and the index. With `after`, blocks for up to `wait` until there is a change.
    pub(super) async fn read(
        &self,
        key: &str,
        recurse: bool,
        after: Option<u64>,
        wait: Duration,
        consistent: bool,
    ) -> Result<(Vec<Pair>, u64), ClientError> {
        let mut extra = Vec::new();
        if recurse {
            extra.push(("recurse", String::new()));
        }
        if consistent {
            extra.push(("consistent", String::new()));
        }
        if let Some(index) = after {
            extra.extend([("index", index.to_string()), ("wait", format!("{}ms", wait.as_millis()))]);
        }
        let path = format!("/v1/kv/{key}");
        let timeout = wait * 2 + REQUEST_TIMEOUT;
        let answer = self.client.call(Method::GET, &path, &query(self.client, &extra), "", timeout).await?;
        let index = answer.index;
        if answer.status == 404 {
            return Ok((Vec::new(), index));
        }
        let body = answer.ok()?;
        let pairs = serde_json::from_slice(&body)
            .map_err(|e| ClientError::Decode { url: path, reason: e.to_string() })?;
        Ok((pairs, index))
    }

    /// Whether a consistent read shows that this session holds the key.
    pub(crate) async fn holds(&self, key: &str) -> bool {
        let read = self.read(key, false, None, Duration::ZERO, true).await;
        read.is_ok_and(|(pairs, _)| pairs.first().is_some_and(|pair| pair.session == self.session))
    }

    /// Writes a key conditionally, and returns whether the write was applied.
    pub(super) async fn put(
        &self,
        key: &str,
        flags: u64,
        condition: (&'static str, String),
        body: impl Into<Bytes>,
    ) -> Result<bool, ClientError> {
        let extra = [condition, ("flags", flags.to_string())];
        let answer = call(self.client, Method::PUT, &format!("/v1/kv/{key}"), &extra, body).await?;
        Ok(answer.ok()?.trim_ascii() == b"true")
    }

    /// Deletes a key, with a check-and-set if `index` is set. Returns whether the deletion was applied.
    pub(super) async fn delete(&self, key: &str, index: Option<u64>) -> Result<bool, ClientError> {
        let extra: Vec<_> = index.map(|i| ("cas", i.to_string())).into_iter().collect();
        let answer = call(self.client, Method::DELETE, &format!("/v1/kv/{key}"), &extra, "").await?;
        Ok(answer.ok()?.trim_ascii() == b"true")
    }
}

/// A lock or a semaphore slot.
#[derive(Debug)]
pub(crate) enum Claim {
    Mutex { key: String },
    Semaphore { prefix: String, limit: u32 },
}

impl Claim {
    pub(super) fn mutex(prefix: &str) -> Self {
        Self::Mutex { key: format!("{}/.lock", prefix.trim_end_matches('/')) }
    }
    pub(super) fn semaphore(prefix: &str, limit: u32) -> Self {
        Self::Semaphore { prefix: prefix.trim_end_matches('/').to_owned(), limit }
    }

    /// Returns the coordination key that all contenders share.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Mutex { key } => key.clone(),
            Self::Semaphore { prefix, .. } => format!("{prefix}/.lock"),
        }
    }

    /// Waits until the lock or slot is acquired.
    pub(crate) async fn acquire(&self, kv: &Kv<'_>, deadline: Option<Instant>) -> Result<(), LockError> {
        match self {
            Self::Mutex { key } => mutex::acquire(kv, key, deadline).await,
            Self::Semaphore { prefix, limit } => semaphore::acquire(kv, prefix, *limit, deadline).await,
        }
    }

    /// Returns when the lock is lost. Tolerates up to `retries` consecutive failed reads.
    pub(crate) async fn watch(&self, kv: &Kv<'_>, retries: u32) {
        let key = match self {
            Self::Mutex { key } => key.clone(),
            // Watch this session's contender key, which is deleted when the session ends.
            Self::Semaphore { prefix, .. } => format!("{prefix}/{}", kv.session),
        };
        let (mut after, mut failures) = (None, 0);
        loop {
            match kv.read(&key, false, after, WAIT, true).await {
                Ok((pairs, index)) => {
                    if pairs.first().is_none_or(|p| p.session != kv.session) {
                        return;
                    }
                    (after, failures) = (Some(index), 0);
                }
                Err(_) if failures < retries => {
                    failures += 1;
                    after = None;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Err(_) => return,
            }
        }
    }

    pub(super) async fn release(&self, kv: &Kv<'_>) -> Result<(), LockError> {
        match self {
            Self::Mutex { key } => mutex::release(kv, key).await,
            Self::Semaphore { prefix, .. } => semaphore::release(kv, prefix).await,
        }
    }

    /// Cleans up after a failed acquisition.
    pub(crate) async fn abandon(&self, kv: &Kv<'_>) {
        if let Err(error) = self.release(kv).await {
            tracing::debug!(%error, "failed to release the lock; it is released when the session ends");
        }
    }

    /// Deletes the coordination key unless it is in use. Returns whether it is gone.
    pub(super) async fn clean_up(&self, kv: &Kv<'_>) -> Result<bool, LockError> {
        match self {
            Self::Mutex { key } => mutex::clean_up(kv, key).await,
            Self::Semaphore { prefix, .. } => semaphore::clean_up(kv, prefix).await,
        }
    }
}

/// Returns the time remaining before `deadline`, capped at `max`. Fails if the deadline has passed.
pub(super) fn remaining(deadline: Option<Instant>, max: Duration) -> Result<Duration, LockError> {
    let Some(deadline) = deadline else { return Ok(max) };
    match deadline.saturating_duration_since(Instant::now()) {
        Duration::ZERO => Err(LockError::Stopped),
        remaining => Ok(remaining.min(max)),
    }
}
