//! The client of the servers' HTTP API: fails over between hosts, and logs in with the pod's service account.

use anyhow::{Context as _, Result, anyhow, ensure};
use api_client::{ApiResponse, Client, ClientError, Path, Rejection, Settings};
use http::Method;
use k8s_core::{
    consul::Namespace,
    install::{Login, Servers},
};
use parking_lot::Mutex;
use runtime::Tasks;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{fmt, sync::Arc, time::Duration};
use types::{SecretToken, names::DEFAULT};

/// The timeout of a request that does not block.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// How long a blocking query waits.
const WAIT: Duration = Duration::from_secs(60);
/// Where the kubelet mounts a pod's service account token.
pub(crate) const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

pub(crate) type Query<'a> = &'a [(&'static str, String)];

/// How requests are authenticated.
pub(crate) enum Credentials {
    /// A fixed token. An empty one is the anonymous token.
    Token(SecretToken),
    /// Logs in on first use, and again whenever the token expires or is deleted.
    Login {
        login: Login,
        /// The file of the service account token. It is read for each login, because the kubelet rotates it.
        bearer_token_file: String,
    },
}

/// Error context that marks a failed login response.
#[derive(Debug)]
pub(crate) struct LoginFailed {
    pub(crate) method: String,
}

impl fmt::Display for LoginFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "logging in with auth method {}", self.method)
    }
}

#[derive(Deserialize)]
struct LoginResponse {
    #[serde(rename = "SecretID")]
    secret_id: String,
}

/// The current server host and ACL token.
struct Session {
    host: usize,
    token: SecretToken,
    client: Client,
}

/// An HTTP client for the servers. Requests without an explicit partition use the partition passed to [`Consul::new`].
pub(crate) struct Consul {
    servers: Servers,
    partition: String,
    credentials: Credentials,
    tasks: Tasks,
    session: Mutex<Arc<Session>>,
    logging_in: tokio::sync::Mutex<()>,
}

impl Consul {
    /// Creates the client without connecting. `tasks` owns the connections.
    pub(crate) fn new(
        servers: Servers,
        partition: &str,
        credentials: Credentials,
        tasks: Tasks,
    ) -> Result<Self> {
        ensure!(!servers.hosts.is_empty(), "servers.hosts is empty");
        let token = match &credentials {
            Credentials::Token(token) => token.clone(),
            Credentials::Login { .. } => SecretToken::default(),
        };
        let session = Mutex::new(Arc::new(Session::new(&servers, 0, token, &tasks)?));
        let partition = partition.to_owned();
        Ok(Self { servers, partition, credentials, tasks, session, logging_in: tokio::sync::Mutex::new(()) })
    }

    /// Returns the current ACL token, logging in first if there is none.
    pub(crate) async fn token(&self) -> Result<SecretToken> {
        Ok(self.authenticated(None).await?.token.clone())
    }

    /// Sends a request and returns the response, whatever its status. Network errors wrap a [`ClientError`].
    pub(crate) async fn call(
        &self,
        method: Method,
        path: impl Into<Path>,
        query: Query<'_>,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<ApiResponse> {
        let (path, body) = (path.into(), body.map(Value::to_string).unwrap_or_default());
        let session = self.authenticated(None).await?;
        let answer = self.send(&session, method.clone(), path.clone(), query, body.clone(), timeout).await?;
        if !(matches!(self.credentials, Credentials::Login { .. }) && token_not_found(&answer)) {
            return Ok(answer);
        }
        let session = self.authenticated(Some(&session.token)).await?;
        self.send(&session, method, path, query, body, timeout).await
    }

    /// Sends a GET request and decodes the response. A 404 gives `None`.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: impl Into<Path>,
        query: Query<'_>,
    ) -> Result<Option<T>> {
        let answer = self.call(Method::GET, path, query, None, TIMEOUT).await?;
        if answer.status == 404 { Ok(None) } else { decode(answer).map(Some) }
    }

    /// Runs a blocking query. Returns the result and its index when the index exceeds `index`, or after a minute.
    pub(crate) async fn wait<T: DeserializeOwned>(
        &self,
        path: impl Into<Path>,
        query: Query<'_>,
        index: u64,
    ) -> Result<(T, u64)> {
        let query =
            [query, &[("index", index.to_string()), ("wait", format!("{}s", WAIT.as_secs()))]].concat();
        let answer = self.call(Method::GET, path, &query, None, WAIT + TIMEOUT).await?;
        let index = answer.index;
        Ok((decode(answer)?, index))
    }

    /// Writes an object and returns the response body. A rejection wraps [`ClientError::Status`].
    pub(crate) async fn put(&self, path: impl Into<Path>, query: Query<'_>, body: &Value) -> Result<Value> {
        decode(self.call(Method::PUT, path, query, Some(body), TIMEOUT).await?)
    }

    /// Deletes an object and returns the response body. A rejection wraps [`ClientError::Status`].
    pub(crate) async fn delete(&self, path: impl Into<Path>, query: Query<'_>) -> Result<Value> {
        decode(self.call(Method::DELETE, path, query, None, TIMEOUT).await?)
    }

    /// Creates the admin partition if needed. The client must be one of the default partition.
    pub(crate) async fn ensure_partition(&self, name: &str) -> Result<()> {
        if name != DEFAULT && self.get::<Value>(Path::of("/v1/partition/", name), &[]).await?.is_none() {
            let body = json!({ "Name": name, "Description": "Created for a Kubernetes cluster" });
            self.put("/v1/partition", &[], &body).await?;
            tracing::info!("created partition {name}");
        }
        Ok(())
    }

    pub(crate) async fn ensure_namespace(&self, name: &str) -> Result<()> {
        self.namespace_with(name, None).await
    }

    /// Creates the Consul namespace if needed, with `policy` as a default policy. An existing namespace gets the policy only if it was
    /// created for Kubernetes and has no default policy.
    pub(crate) async fn namespace_with(&self, name: &str, policy: Option<&str>) -> Result<()> {
        if name == DEFAULT {
            return Ok(());
        }
        let path = Path::of("/v1/namespace/", name);
        let (path, mut namespace) = match self.get::<Namespace>(path.clone(), &[]).await? {
            None => ("/v1/namespace".into(), Namespace::new(name, Some("Created for Kubernetes"))),
            Some(found) if policy.is_some() && found.needs_default_policy() => (path, found),
            Some(_) => return Ok(()),
        };
        if let Some(policy) = policy {
            namespace.add_default_policy(policy);
        }
        self.put(path, &[], &json!(namespace)).await.with_context(|| format!("writing namespace {name}"))?;
        Ok(())
    }

    /// Deletes the token that a login created. If that fails, the controller deletes it once the pod is gone.
    pub(crate) async fn logout(&self) {
        let session = self.session.lock().clone();
        let Credentials::Login { login, .. } = &self.credentials else { return };
        if session.token.is_empty() {
            return;
        }
        let timeout = Duration::from_secs(2);
        let sent = self
            .send(&session, Method::POST, "/v1/acl/logout".into(), &scope(login), String::new(), timeout)
            .await;
        if let Err(error) = sent.and_then(decode::<Value>) {
            tracing::warn!("logout failed: {error:#}");
        }
    }

    /// Returns the session, after logging in if its token is missing or equals `rejected`.
    async fn authenticated(&self, rejected: Option<&SecretToken>) -> Result<Arc<Session>> {
        let Credentials::Login { login, bearer_token_file } = &self.credentials else {
            return Ok(self.session.lock().clone());
        };
        let is_usable = |session: &Session| !session.token.is_empty() && Some(&session.token) != rejected;
        let session = self.session.lock().clone();
        if is_usable(&session) {
            return Ok(session);
        }
        // Proceed without the login lock after a timeout.
        // Its holder may be a future that is no longer polled, which would block all requests forever.
        let _one_at_a_time = tokio::time::timeout(TIMEOUT, self.logging_in.lock()).await.ok();
        let session = self.session.lock().clone();
        if is_usable(&session) {
            return Ok(session);
        }
        let bearer = tokio::fs::read_to_string(bearer_token_file)
            .await
            .with_context(|| format!("reading the service account token {bearer_token_file}"))?;
        let variable = |name| std::env::var(name).unwrap_or_default();
        let pod = format!("{}/{}", variable("POD_NAMESPACE"), variable("POD_NAME"));
        let body = json!({
            "AuthMethod": login.method,
            "BearerToken": bearer.trim(),
            "Meta": { "pod": pod, "pod-uid": variable("POD_UID") },
        });
        let anonymous = Session::new(&self.servers, session.host, SecretToken::default(), &self.tasks)?;
        let answer = self
            .send(&anonymous, Method::POST, "/v1/acl/login".into(), &scope(login), body.to_string(), TIMEOUT)
            .await;
        let response: LoginResponse =
            answer.and_then(decode).with_context(|| LoginFailed { method: login.method.clone() })?;
        let token = SecretToken::new(response.secret_id.as_str());
        let session = Arc::new(Session::new(&self.servers, session.host, token, &self.tasks)?);
        *self.session.lock() = session.clone();
        Ok(session)
    }

    /// Sends a request to the current server. A network failure makes later requests fail over to the next host.
    async fn send(
        &self,
        session: &Session,
        method: Method,
        path: Path,
        query: Query<'_>,
        body: String,
        timeout: Duration,
    ) -> Result<ApiResponse> {
        let mut query = query.to_vec();
        if self.partition != DEFAULT && !query.iter().any(|(name, _)| *name == "partition") {
            query.push(("partition", self.partition.clone()));
        }
        let answer = session.client.call(method, path, &query, body, timeout).await;
        if answer.is_err() {
            let mut current = self.session.lock();
            if current.host == session.host {
                // Replacing the client also drops its pooled connections to the failed server.
                let next = (session.host + 1) % self.servers.hosts.len();
                *current = Arc::new(Session::new(&self.servers, next, current.token.clone(), &self.tasks)?);
            }
        }
        Ok(answer?)
    }
}

impl Session {
    fn new(servers: &Servers, host: usize, token: SecretToken, tasks: &Tasks) -> Result<Self> {
        let name = &servers.hosts[host];
        let name = if name.contains(':') { format!("[{name}]") } else { name.clone() };
        let address =
            format!("{}://{name}:{}", if servers.tls { "https" } else { "http" }, servers.http_port);
        let flag = |flag: &str| match flag {
            "http-addr" => Some(address.as_str()),
            "ca-file" => servers.ca_file.as_deref(),
            "tls-server-name" => servers.server_name.as_deref(),
            "token" => Some(token.expose()),
            _ => None,
        };
        let client =
            Settings::read(&flag, &|_| None, drop).and_then(|settings| Client::new(settings, tasks.clone()));
        Ok(Self { host, client: client.map_err(|e| anyhow!("server address {address}: {e}"))?, token })
    }
}

fn scope(login: &Login) -> Vec<(&'static str, String)> {
    let all = [("dc", &login.datacenter), ("ns", &login.namespace)];
    all.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect()
}

fn token_not_found(answer: &ApiResponse) -> bool {
    answer.status == 403 && {
        let body = String::from_utf8_lossy(&answer.body).into_owned();
        ClientError::Status { status: answer.status, body }.rejection() == Some(Rejection::TokenNotFound)
    }
}

/// Decodes the body of a 200 response. An empty body decodes as `null`.
pub(crate) fn decode<T: DeserializeOwned>(answer: ApiResponse) -> Result<T> {
    let body = answer.ok()?;
    serde_json::from_slice(if body.is_empty() { b"null" } else { &body })
        .context("decoding the server's response")
}
