//! The HTTP APIs of Consul's servers.

use api_client::{ApiResponse, Client, RelayError};
use bytes::Bytes;
use rpc::{ViewHub, migration::is_rate_limited};
use runtime::Tasks;
use serde_json::Value;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;
use types::{SecretToken, Str};

/// After this, the next server is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// It outlasts the 7 s for which Consul holds a request during an election.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How to reach Consul's servers.
pub struct Settings<'a> {
    /// The address of each.
    pub addresses: &'a [Str],
    /// The CA file; empty for the host's CAs.
    pub ca_file: &'a str,
    /// The client certificate, or empty.
    pub cert_file: &'a str,
    /// Its key.
    pub key_file: &'a str,
    /// The name in the servers' certificates; empty for the host of each address.
    pub server_name: &'a str,
    /// The token for the take-over. Forwarded requests never use it.
    pub token: &'a SecretToken,
}

/// An address or a file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("migration.consul_addresses: {address}: {source}")]
pub struct InvalidSettings {
    address: Str,
    source: api_client::SetupError,
}

/// Why an attempt to finish has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stop {
    /// The operator has to act.
    #[error("{0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Failed(String),
}

/// Consul's servers in this datacenter.
pub struct Consul {
    pub(crate) servers: Vec<Client>,
    /// Counts the failures, and so selects the server that is asked first.
    turn: AtomicUsize,
    pub(crate) token: SecretToken,
    pub(crate) hub: Arc<ViewHub>,
}

/// Sends one request to one server.
pub(crate) async fn ask(
    server: &Client,
    request: (&str, &str),
    token: &SecretToken,
    body: Bytes,
    limit: Duration,
) -> Result<ApiResponse, RelayError> {
    let late =
        || RelayError { is_sent: true, reason: format!("{}: no response within {limit:?}", server.shown()) };
    timeout(limit, server.relay(request, token, body, CONNECT_TIMEOUT))
        .await
        .unwrap_or_else(|_elapsed| Err(late()))
}

/// Fails unless the status is 200.
pub(crate) fn succeeded(target: &str, answer: Result<ApiResponse, RelayError>) -> Result<ApiResponse, Stop> {
    let answer = answer.map_err(|e| Stop::Failed(format!("Consul at {e}")))?;
    if answer.status == 200 {
        return Ok(answer);
    }
    let text = String::from_utf8_lossy(&answer.body[..answer.body.len().min(500)]);
    let why = format!("Consul answers {target} with status {}: {}", answer.status, text.trim());
    Err(if matches!(answer.status, 429 | 500..) { Stop::Failed(why) } else { Stop::Refused(why) })
}

/// The JSON of a successful response that ACLs have not filtered.
pub(crate) fn json(target: &str, answer: Result<ApiResponse, RelayError>) -> Result<Value, Stop> {
    let answer = succeeded(target, answer)?;
    if answer.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true") {
        return Err(Stop::Refused(format!("ACLs hide part of Consul's {target} from the bridge's token")));
    }
    serde_json::from_slice(&answer.body)
        .map_err(|_invalid| Stop::Refused(format!("Consul's {target} is not JSON")))
}

impl Consul {
    /// Connects to nothing yet. `hub` has this server's state.
    ///
    /// # Errors
    /// [`InvalidSettings`].
    pub fn new(settings: &Settings<'_>, hub: Arc<ViewHub>, tasks: &Tasks) -> Result<Self, InvalidSettings> {
        let client = |address: &Str| {
            let flag = |name: &str| match name {
                "http-addr" => Some(address.as_str()),
                "ca-file" => Some(settings.ca_file),
                "client-cert" => Some(settings.cert_file),
                "client-key" => Some(settings.key_file),
                "tls-server-name" => Some(settings.server_name),
                _ => None,
            };
            api_client::Settings::read(&flag, &|_| None, drop)
                .and_then(|read| Client::new(read, tasks.clone()))
                .map_err(|source| InvalidSettings { address: address.clone(), source })
        };
        let servers = settings.addresses.iter().map(client).collect::<Result<_, _>>()?;
        Ok(Self { servers, turn: AtomicUsize::new(0), token: settings.token.clone(), hub })
    }

    /// Tries the servers in turn until one responds. Unless it `is_repeatable`, the request reaches at most one.
    pub(crate) async fn ask_any(
        &self,
        request: (&str, &str),
        token: &SecretToken,
        body: &Bytes,
        (is_repeatable, limit): (bool, Duration),
    ) -> Result<ApiResponse, RelayError> {
        let mut last = Err(RelayError { is_sent: false, reason: "no address is configured".to_owned() });
        let first = self.turn.load(Ordering::Relaxed);
        for turn in first..first + self.servers.len() {
            let answer =
                ask(&self.servers[turn % self.servers.len()], request, token, body.clone(), limit).await;
            // A refusal says more than that another server is down.
            if last.is_ok() && answer.as_ref().is_err_and(|error| !error.is_sent) {
                continue;
            }
            last = answer;
            let tries_next = match &last {
                Ok(answer) if answer.status == 500 && answer.body.ends_with(b"No cluster leader") => {
                    is_repeatable
                }
                // This one alone may be frozen.
                Ok(answer) if is_rate_limited(answer.status, &answer.body) => true,
                Ok(_) => break,
                Err(error) => is_repeatable || !error.is_sent,
            };
            self.turn.fetch_max(turn + 1, Ordering::Relaxed);
            if !tries_next {
                break;
            }
        }
        last
    }

    /// Sends a repeatable request with the token for the take-over.
    pub(crate) async fn call(
        &self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> Result<ApiResponse, RelayError> {
        self.ask_any((method, target), &self.token, &body, (true, REQUEST_TIMEOUT)).await
    }

    pub(crate) async fn get(&self, target: &str) -> Result<Value, Stop> {
        json(target, self.call("GET", target, Bytes::new()).await)
    }
}
