//! Requests to one cluster.

use crate::{
    carry::Profile,
    cause::Cause,
    object::{items, short_hash, text},
};
use api_client::{ApiResponse, Client, Path, Settings, SetupError};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long one request may take.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) type Params = Vec<(&'static str, String)>;

/// An error that interrupts a check or copy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed. It may succeed later.
    #[error("{0}")]
    Request(String),
    /// Continuing would be unsafe.
    #[error("{0}")]
    Fatal(String),
}

impl Error {
    pub(crate) fn is(&self, cause: Cause<'_>) -> bool {
        let (Self::Request(message) | Self::Fatal(message)) = self;
        cause.matches(message)
    }
}

/// A cluster, reached through one of its agents.
pub struct Cluster {
    client: Client,
    /// The cluster's name in messages.
    role: &'static str,
    has_token: bool,
    /// Whether its agents may forward requests to Consul.
    is_forwardable: bool,
    /// Caches full objects for list endpoints that return only summaries. Each is keyed by ID and stored with its summary.
    pub(crate) details: RefCell<BTreeMap<String, (Value, Value)>>,
}

impl Cluster {
    /// Creates a client without connecting yet. `role` names the cluster in messages.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn new(role: &'static str, settings: Settings, tasks: runtime::Tasks) -> Result<Self, SetupError> {
        let has_token = !settings.token().is_empty();
        Ok(Self {
            client: Client::new(settings, tasks)?,
            role,
            has_token,
            is_forwardable: true,
            details: RefCell::default(),
        })
    }

    /// Keeps every request in this cluster, also if that forwards others to Consul.
    #[must_use]
    pub fn without_forwarding(self) -> Self {
        Self { is_forwardable: false, ..self }
    }

    /// The namespace and partition of the settings, as query parameters.
    pub(crate) fn tenancy(&self) -> Params {
        self.client.tenancy()
    }

    pub(crate) fn error(&self, what: impl std::fmt::Display) -> Error {
        Error::Request(format!("{} {}: {what}", self.role, self.client.shown()))
    }

    /// Sends a request and returns the response, whatever its status.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: impl Into<Path>,
        params: &[(&'static str, String)],
        body: Vec<u8>,
    ) -> Result<ApiResponse, Error> {
        let marker = (!self.is_forwardable).then(|| (api::bridge::NO_FORWARD, String::new()));
        let params = Vec::from_iter(params.iter().cloned().chain(marker));
        self.client.call(method, path, &params, body, REQUEST_TIMEOUT).await.map_err(|e| self.error(e))
    }

    /// Makes a blocking query that waits for at most `wait`, and fails if ACLs have filtered its response.
    pub(crate) async fn blocking(
        &self,
        path: Path,
        index: u64,
        wait: Duration,
    ) -> Result<(u64, Value), Error> {
        let params = [("index", index.to_string()), ("wait", format!("{}s", wait.as_secs()))];
        // The servers add up to a sixteenth of the wait.
        let limit = wait + wait / 16 + Duration::from_secs(30);
        let answer = self.client.call(Method::GET, path.clone(), &params, Vec::new(), limit).await;
        self.whole(&path, &answer.map_err(|e| self.error(e))?)
    }

    /// The index and the JSON of a response that ACLs have not filtered.
    pub(crate) fn whole(&self, path: &Path, answer: &ApiResponse) -> Result<(u64, Value), Error> {
        if is_filtered(answer) {
            return Err(self.error(format!("{path}: ACLs hide part of the response from the token")));
        }
        Ok((answer.index, self.decode(&path.to_string(), answer)?))
    }

    /// Sends JSON with PUT, and fails unless the status is 200.
    pub(crate) async fn put(&self, path: Path, params: Params, body: &Value) -> Result<Value, Error> {
        let answer = self.call(Method::PUT, path.clone(), &params, body.to_string().into_bytes()).await?;
        if answer.status == 200 && answer.body.is_empty() {
            Ok(Value::Null)
        } else {
            self.decode(&path.to_string(), &answer)
        }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.has_token
    }

    /// Makes a consistent read and returns the response, whatever its status.
    /// Stale data could make the copy delete an object or bring back a deleted one.
    pub(crate) async fn get(&self, path: impl Into<Path>, mut params: Params) -> Result<ApiResponse, Error> {
        params.push(("consistent", String::new()));
        self.call(Method::GET, path, &params, Vec::new()).await
    }

    /// Decodes the JSON body of a response. Any status other than 200 is an error.
    pub(crate) fn decode<T: DeserializeOwned>(&self, path: &str, answer: &ApiResponse) -> Result<T, Error> {
        if answer.status != 200 {
            return Err(self.error(format!("{path}: {}", refusal(answer))));
        }
        // Omit serde's message, which could quote a secret.
        let invalid =
            |e: serde_json::Error| format!("{path}: unexpected JSON at {}:{}", e.line(), e.column());
        serde_json::from_slice(&answer.body).map_err(|e| self.error(invalid(e)))
    }

    /// Reads a JSON response, and fails if it is incomplete.
    pub(crate) async fn json(&self, path: &str) -> Result<Value, Error> {
        self.json_with(path, Vec::new()).await
    }

    pub(crate) async fn json_with(&self, path: &str, params: Params) -> Result<Value, Error> {
        Ok(self.whole(&path.into(), &self.get(path, params).await?)?.1)
    }

    /// Finds out which cluster this is, and what it supports.
    pub(crate) async fn profile(&self) -> Result<Profile, Error> {
        let own = self.get("/v1/acl/token/self", Vec::new()).await?;
        let acls = own.status != 401;
        // Require a token if ACLs are enabled. Without one, a listing could be filtered by ACLs with no sign of that in the response.
        if acls && !self.has_token && matches!(own.status, 200 | 403) {
            return Err(Error::Fatal(self.error("ACLs are enabled, so a token is required").to_string()));
        }
        let own = if acls { self.decode("/v1/acl/token/self", &own)? } else { Value::Null };
        let accessor = text(&own, "AccessorID").to_lowercase();
        let version = self.get("/v1/agent/version", Vec::new()).await?;
        let praetor = version.status != 404
            && text(&self.decode("/v1/agent/version", &version)?, "SHA").starts_with("praetor");
        let namespaces = self.get("/v1/namespaces", Vec::new()).await?;
        if !matches!(namespaces.status, 200 | 403 | 404) {
            return Err(self.error(format!("/v1/namespaces: {}", refusal(&namespaces))));
        }
        let datacenters = self.json("/v1/catalog/datacenters").await?;
        let datacenter = datacenters[0].as_str().unwrap_or_default().to_owned();
        let id = short_hash(&json!([praetor, datacenter, self.identity().await?]));
        Ok(Profile { id, datacenter, praetor, tenancy: namespaces.status != 404, acls, accessor })
    }

    /// Returns the cluster's identity: its trust domain or, without a mesh, the lowest server ID.
    async fn identity(&self) -> Result<String, Error> {
        let roots = self.get("/v1/connect/ca/roots", Vec::new()).await?;
        let identity = if roots.status == 500 && Cause::MeshDisabled.matches(&refusal(&roots)) {
            self.servers().await?.pop_first().unwrap_or_default()
        } else {
            text(&self.decode("/v1/connect/ca/roots", &roots)?, "TrustDomain").to_owned()
        };
        if identity.is_empty() {
            return Err(self.error("its mesh CA is not initialized yet"));
        }
        Ok(identity)
    }

    pub(crate) async fn servers(&self) -> Result<BTreeSet<String>, Error> {
        let raft = self.json("/v1/operator/raft/configuration").await?;
        Ok(items(&raft["Servers"]).iter().map(|server| text(server, "ID").to_owned()).collect())
    }

    /// Whether a request without a matching ACL rule is denied.
    pub(crate) async fn denies_by_default(&self) -> Result<bool, Error> {
        let answer = self.get("/v1/status/leader", Vec::new()).await?;
        Ok(answer.headers.get("x-consul-default-acl-policy").is_some_and(|policy| policy == "deny"))
    }
}

pub(crate) fn is_filtered(answer: &ApiResponse) -> bool {
    answer.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true")
}

/// The status and message of a failed request, on one line.
pub(crate) fn refusal(answer: &ApiResponse) -> String {
    let body = String::from_utf8_lossy(&answer.body[..answer.body.len().min(2000)]);
    format!("status {} ({})", answer.status, one_line(&body))
}

pub(crate) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
