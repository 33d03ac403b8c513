//! HTTP clients for the demo's agents, proxies and applications. They ignore the user's environment.

use crate::{
    Error,
    layout::{self, HTTP_PORT, Process},
    ports::Protocol,
};
use api_client::{ApiResponse, Client, ClientError, Settings};
use http::Method;
use runtime::Tasks;
use serde_json::Value;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use types::SecretToken;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of `demo kill` and `demo start`, which may wait for the startup or for an agent.
const ACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a request, or a check of its response, has failed.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

/// Fails with `reason` unless `condition` holds.
pub(crate) fn ensure(condition: bool, reason: impl FnOnce() -> String) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(Failure(reason())) }
}

/// A client of one address.
#[derive(Clone)]
pub(crate) struct Http(Arc<Client>);

impl Http {
    pub(crate) fn new(
        address: SocketAddr,
        token: Option<&SecretToken>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let address = address.to_string();
        let flag = |name: &str| match name {
            "http-addr" => Some(address.as_str()),
            "token" => token.map(SecretToken::expose),
            _ => None,
        };
        let client =
            Settings::read(&flag, &|_| None, drop).and_then(|settings| Client::new(settings, tasks.clone()));
        Ok(Self(Arc::new(client.map_err(Error::other(format!("create a client for {address}")))?)))
    }

    /// Returns the status and the body of a response. `target` is a path, with an optional query.
    pub(crate) async fn call(
        &self,
        method: Method,
        target: &'static str,
        body: String,
    ) -> Result<(u16, String), ClientError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query: Vec<_> = pairs.map(|(name, value)| (name, value.to_owned())).collect();
        self.0.call(method, path, &query, body, TIMEOUT).await.map(status_and_text)
    }

    /// Returns the body of a response with status 200.
    pub(crate) async fn text(&self, target: &'static str) -> Result<String, Failure> {
        let (status, body) = self.call(Method::GET, target, String::new()).await?;
        ensure(status == 200, || format!("GET {target} returned {status}: {body}"))?;
        Ok(body)
    }

    pub(crate) async fn json(&self, target: &'static str) -> Result<Value, Failure> {
        Ok(serde_json::from_str(&self.text(target).await?)?)
    }

    /// Returns the status and the body of the response to an empty POST request.
    pub(crate) async fn post(&self, path: &str) -> Result<(u16, String), ClientError> {
        self.0.call(Method::POST, path, &[], "", ACTION_TIMEOUT).await.map(status_and_text)
    }

    /// Creates an object with a request to `route`, unless it can be read at `location`. So a write with an unknown outcome can be repeated.
    pub(crate) async fn create(
        &self,
        route: &'static str,
        location: &str,
        object: &Value,
    ) -> Result<(), Failure> {
        let (status, body) = self.call(Method::PUT, route, object.to_string()).await?;
        let exists =
            status == 200 || self.0.call(Method::GET, location, &[], "", TIMEOUT).await?.status == 200;
        ensure(exists, || format!("PUT {route} returned {status}: {body}"))
    }
}

fn status_and_text(response: ApiResponse) -> (u16, String) {
    (response.status, String::from_utf8_lossy(&response.body).into_owned())
}

/// A client for each TCP port of the demo. Only those of the agents' HTTP API send the management token.
pub(crate) struct Clients(BTreeMap<SocketAddr, Http>);

impl Clients {
    pub(crate) fn new(management: &SecretToken, tasks: &Tasks) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for port in layout::ports().into_iter().filter(|port| port.protocol == Protocol::Tcp) {
            let token = (port.address.port() == HTTP_PORT).then_some(management);
            all.insert(port.address, Http::new(port.address, token, tasks)?);
        }
        Ok(Self(all))
    }

    /// The client for an address of the layout.
    pub(crate) fn at(&self, address: SocketAddr) -> &Http {
        &self.0[&address]
    }

    /// The client for an agent's HTTP API.
    pub(crate) fn api(&self, agent: &Process) -> &Http {
        self.at(agent.host.at(HTTP_PORT))
    }
}
