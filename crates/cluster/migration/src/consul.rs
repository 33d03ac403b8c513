//! The HTTP APIs of Consul's servers.

use crate::connections::Connections;
use api_client::{ApiResponse, Client, RelayError, Room};
use bytes::Bytes;
use rpc::{
    ViewHub,
    migration::{CONSUL_TIMEOUT, is_rate_limited},
};
use runtime::Tasks;
use serde::de::DeserializeOwned;
use std::{
    collections::BTreeSet,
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
pub(crate) const FILTERED: &str = "x-consul-results-filtered-by-acls";
const NAMES_MAX: usize = 10;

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
    pub(crate) connections: Connections,
}

/// How to wait for a response.
#[derive(Clone, Copy)]
pub(crate) struct Patience {
    /// Whether another server may be asked after one has failed to respond.
    pub(crate) is_repeatable: bool,
    pub(crate) limit: Duration,
    pub(crate) room: Room,
}

impl Default for Patience {
    fn default() -> Self {
        Self { is_repeatable: true, limit: CONSUL_TIMEOUT, room: |_, _| Ok(()) }
    }
}

/// The first few of `names` in order, or `None` if there are none.
pub(crate) fn listed(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(names.into_iter().map(|name| name.to_string())));
    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(names.join(", ")),
        all => Some(format!("{} and {} more", names[..NAMES_MAX].join(", "), all - NAMES_MAX)),
    }
}

/// Refuses with `what`, if there are any `names`.
pub(crate) fn none_of(what: &str, names: impl IntoIterator<Item = impl ToString>) -> Result<(), Stop> {
    listed(names).map_or(Ok(()), |names| Err(Stop::Refused(format!("{what}: {names}"))))
}

/// Sends one request to one server.
pub(crate) async fn ask(
    server: &Client,
    request: (&str, &str),
    token: &SecretToken,
    body: Bytes,
    Patience { limit, room, .. }: Patience,
) -> Result<ApiResponse, RelayError> {
    let late = || RelayError {
        is_sent: true,
        reason: format!("{}: no response within {limit:?}", server.shown()),
        shed: None,
    };
    timeout(limit, server.relay(request, token, body, CONNECT_TIMEOUT, room))
        .await
        .unwrap_or_else(|_elapsed| Err(late()))
}

/// Fails unless the status is 200.
pub(crate) fn succeeded(target: &str, answer: Result<ApiResponse, RelayError>) -> Result<ApiResponse, Stop> {
    let answer = answer.map_err(|e| Stop::Failed(format!("Consul at {e}")))?;
    if answer.status == 200 { Ok(answer) } else { Err(refusal(target, answer.status, &answer.body)) }
}

pub(crate) fn refusal(target: &str, status: u16, body: &[u8]) -> Stop {
    let text = String::from_utf8_lossy(&body[..body.len().min(500)]);
    let why = format!("Consul answers {target} with status {status}: {}", text.trim());
    if matches!(status, 429 | 500..) { Stop::Failed(why) } else { Stop::Refused(why) }
}

/// The JSON of a successful response that ACLs have not filtered.
pub(crate) fn json<T: DeserializeOwned>(
    target: &str,
    answer: Result<ApiResponse, RelayError>,
) -> Result<T, Stop> {
    let answer = succeeded(target, answer)?;
    if answer.headers.get(FILTERED).is_some_and(|value| value == "true") {
        return Err(Stop::Refused(format!("ACLs hide part of Consul's {target} from the bridge's token")));
    }
    // The decoder's message could quote a secret.
    serde_json::from_slice(&answer.body).map_err(|e| {
        Stop::Refused(format!(
            "Consul's {target} has an unexpected form at line {}, column {}",
            e.line(),
            e.column()
        ))
    })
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
                "token" => Some(settings.token.expose()),
                _ => None,
            };
            api_client::Settings::read(&flag, &|_| None, drop)
                .and_then(|read| Client::new(read, tasks.clone()))
                .map_err(|source| InvalidSettings { address: address.clone(), source })
        };
        let servers = settings.addresses.iter().map(client).collect::<Result<_, _>>()?;
        Ok(Self {
            servers,
            turn: AtomicUsize::new(0),
            token: settings.token.clone(),
            hub,
            connections: Connections::default(),
        })
    }

    /// Tries the servers in turn until one responds. Unless it is repeatable, the request reaches at most one.
    pub(crate) async fn ask_any(
        &self,
        request: (&str, &str),
        token: &SecretToken,
        body: &Bytes,
        patience: Patience,
    ) -> Result<ApiResponse, RelayError> {
        let mut last =
            Err(RelayError { is_sent: false, reason: "no address is configured".to_owned(), shed: None });
        let first = self.turn.load(Ordering::Relaxed);
        for turn in first..first + self.servers.len() {
            let answer =
                ask(&self.servers[turn % self.servers.len()], request, token, body.clone(), patience).await;
            // A refusal says more than that another server is down.
            if last.is_ok() && answer.as_ref().is_err_and(|error| !error.is_sent) {
                continue;
            }
            last = answer;
            let tries_next = match &last {
                Ok(answer) if answer.status == 500 && answer.body.ends_with(b"No cluster leader") => {
                    patience.is_repeatable
                }
                // This one alone may be frozen.
                Ok(answer) if is_rate_limited(answer.status, &answer.body) => true,
                Ok(_) | Err(RelayError { shed: Some(_), .. }) => break,
                Err(error) => patience.is_repeatable || !error.is_sent,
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
        self.ask_any((method, target), &self.token, &body, Patience::default()).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Stop> {
        json(target, self.call("GET", target, Bytes::new()).await)
    }
}
