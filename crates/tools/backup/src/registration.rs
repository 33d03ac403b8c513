//! Registers the instance as a service with TTL checks: a liveness check and, on the leader, a backup health check.

use crate::{
    API_TIMEOUT, Backups,
    backups::{Role, problem},
};
use api_client::{ApiResponse, Client, ClientError, Path};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{sync::Notify, time::timeout};

const TTL: Duration = Duration::from_secs(30);
const HEARTBEAT: Duration = Duration::from_secs(10);

/// The Consul service registration of one snapshot agent.
pub struct Registration<'a> {
    backups: &'a Backups<'a>,
    id: String,
    /// The number of checks registered with the agent; `None` if unknown.
    registered: Option<usize>,
    /// The last registration error, kept so that repeats are not logged.
    error: Option<String>,
}

struct Check {
    id: String,
    name: &'static str,
    status: &'static str,
    output: String,
}

impl<'a> Registration<'a> {
    /// Creates the registration state without making a request.
    pub fn new(backups: &'a Backups<'a>) -> Self {
        let id = format!("{}:{}", backups.config.service, uuid::Uuid::new_v4());
        Self { backups, id, registered: None, error: None }
    }

    /// Registers the service and keeps its checks current until `work` ends. Registration failures do not affect `work`.
    ///
    /// A request that is in flight when `work` ends is awaited. If cancelled, it could still take effect after [`Self::remove`].
    pub async fn keep_during<T>(&mut self, client: &Client, work: impl Future<Output = T>) -> T {
        let ended = Notify::new();
        let work = async {
            let outcome = work.await;
            ended.notify_one();
            outcome
        };
        tokio::join!(self.keep(client, &ended), work).1
    }

    async fn keep(&mut self, client: &Client, ended: &Notify) {
        self.registered = None;
        loop {
            let mut published = self.publish(client).await;
            // Register again on a 404: the Consul agent may have lost the registration in a restart.
            if matches!(published, Err(ClientError::Status { status: 404, .. })) {
                published = self.publish(client).await;
            }
            let error = published.err().map(|e| e.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != self.error) {
                tracing::warn!(error, "cannot register the service or update its checks");
            }
            self.error = error;
            tokio::select! {
                biased;
                () = ended.notified() => return,
                _ = timeout(HEARTBEAT, self.backups.changed.notified()) => {}
            }
        }
    }

    /// Deregisters the service.
    pub async fn remove(&self, client: &Client) {
        let path = Path::of("/v1/agent/service/deregister/", &self.id);
        if let Err(error) = put(client, path, None, &Value::Null).await {
            tracing::warn!(%error, "cannot deregister the service");
        }
    }

    async fn publish(&mut self, client: &Client) -> Result<(), ClientError> {
        let checks = self.checks();
        if self.registered.take() != Some(checks.len()) {
            let config = self.backups.config;
            let ttl = api::duration::format(TTL);
            let definition =
                |c: &Check| json!({ "CheckID": c.id, "Name": c.name, "Status": c.status, "TTL": ttl });
            let mut definitions: Vec<Value> = checks.iter().map(definition).collect();
            if let Some(alive) = definitions.first_mut().filter(|_| !config.deregister_after.is_zero()) {
                alive["DeregisterCriticalServiceAfter"] =
                    api::duration::format(config.deregister_after).into();
            }
            let service = json!({ "ID": self.id, "Name": config.service, "Checks": definitions });
            put(client, "/v1/agent/service/register".into(), Some("replace-existing-checks"), &service)
                .await?;
        }
        for check in &checks {
            let update = json!({ "Status": check.status, "Output": check.output });
            put(client, Path::of("/v1/agent/check/update/", &check.id), None, &update).await?;
        }
        self.registered = Some(checks.len());
        Ok(())
    }

    fn checks(&self) -> Vec<Check> {
        let role = self.backups.role.get();
        let mut checks = vec![Check {
            id: format!("{}:alive", self.id),
            name: "Consul Snapshot Agent Alive",
            status: "passing",
            output: if role == Role::Leader { "Leader" } else { "Standby" }.to_owned(),
        }];
        let (status, output) = health(self.backups);
        // A former leader keeps its critical backup check registered until another instance takes over.
        if role == Role::Leader || (role == Role::FormerLeader && status == "critical") {
            let id = format!("{}:saving", self.id);
            checks.push(Check { id, name: "Consul Snapshot Agent Saving Snapshots", status, output });
        }
        checks
    }
}

/// The health check result: the worst status of all backup destinations, and one output line per destination.
fn health(backups: &Backups<'_>) -> (&'static str, String) {
    let (mut worst, mut lines) = (0, Vec::new());
    for destination in &backups.destinations {
        let (status, label) = (destination.status.lock().clone(), &destination.label);
        let age_ms = status.last_good.map(|good| backups.clock.unix_ms().saturating_sub(good.taken_ms));
        let recent =
            age_ms.is_some_and(|age| Duration::from_millis(age) <= backups.config.interval * 2 + TTL);
        let (severity, line) = match problem(destination) {
            Some(problem) => (if status.failing.is_some() { 2 } else { 1 }, problem.to_string()),
            None if recent => (0, format!("{label}: the last backup is verified")),
            None => (1, format!("{label}: no recent backup")),
        };
        worst = worst.max(severity);
        lines.push(line);
    }
    (["passing", "warning", "critical"][worst], lines.join("\n"))
}

async fn put(
    client: &Client,
    path: Path,
    option: Option<&'static str>,
    body: &Value,
) -> Result<(), ClientError> {
    let mut query = client.tenancy();
    query.extend(option.map(|name| (name, "true".to_owned())));
    client
        .call(Method::PUT, path, &query, body.to_string(), API_TIMEOUT)
        .await
        .and_then(ApiResponse::ok)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use http_body_util::Empty;
    use hyper::{server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use runtime::{Shutdown, SystemClock, Tasks};
    use std::{cell::Cell, collections::BTreeMap, convert::Infallible};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_registration_in_progress_is_completed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, directory) = (listener.local_addr().unwrap().to_string(), tempfile::tempdir().unwrap());
        let flag = |name: &str| match name {
            "http-addr" => Some(address.as_str()),
            "local-path" => directory.path().to_str(),
            _ => None,
        };
        let config = Config::new(&[], &flag, &BTreeMap::new(), &|_| None).unwrap();
        let backups = Backups::new(&config, &SystemClock).unwrap();
        let client = crate::connect(&config, &|_| None, &Tasks::new(Shutdown::new())).await.unwrap();

        // Make `work` finish while the registration request is in flight: after the agent receives it, but before the agent responds.
        let (received, ended, answered) = (Notify::new(), Notify::new(), Cell::new(false));
        let work = async {
            received.notified().await;
            ended.notify_one();
        };
        let service = service_fn(async |request| {
            if request.uri().path() == "/v1/agent/service/register" {
                received.notify_one();
                ended.notified().await;
                answered.set(true);
            }
            Ok::<_, Infallible>(http::Response::new(Empty::<bytes::Bytes>::new()))
        });
        let agent = async {
            loop {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                http1::Builder::new().keep_alive(false).serve_connection(stream, &service).await.unwrap();
            }
        };
        let mut registration = Registration::new(&backups);
        tokio::select! {
            biased;
            () = registration.keep_during(&client, work) => assert!(answered.get()),
            () = agent => {}
        }
    }
}
