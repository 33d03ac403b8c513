//! The instance as a service with TTL checks: one that it is alive, and on the leader one that backups succeed.

use crate::{
    API_TIMEOUT, Backups,
    backups::{Role, problem},
};
use api_client::{Answer, Client, ClientError, Path};
use http::Method;
use serde_json::{Value, json};
use std::{convert::Infallible, time::Duration};

const TTL: Duration = Duration::from_secs(30);
const HEARTBEAT: Duration = Duration::from_secs(10);

/// The service of one instance.
pub struct Registration<'a> {
    backups: &'a Backups<'a>,
    id: String,
    /// How many checks the agent has; `None` if that is unknown.
    registered: Option<usize>,
    /// The last error, which is logged once.
    error: Option<String>,
}

struct Check {
    id: String,
    name: &'static str,
    status: &'static str,
    output: String,
}

impl<'a> Registration<'a> {
    /// Makes no request.
    pub fn new(backups: &'a Backups<'a>) -> Self {
        let id = format!("{}:{}", backups.config.service, uuid::Uuid::new_v4());
        Self { backups, id, registered: None, error: None }
    }

    /// Registers with the client's token and keeps the checks current. Backups do not depend on it.
    pub async fn keep(&mut self, client: &Client) -> Infallible {
        self.registered = None;
        loop {
            let mut published = self.publish(client).await;
            // The agent may have lost the registration in a restart.
            if matches!(published, Err(ClientError::Status { status: 404, .. })) {
                published = self.publish(client).await;
            }
            let error = published.err().map(|e| e.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != self.error) {
                tracing::warn!(error, "cannot register the service or update its checks");
            }
            self.error = error;
            let _ = tokio::time::timeout(HEARTBEAT, self.backups.changed.notified()).await;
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
        // Without a successor, stepping down must not hide the failure that caused it.
        if role == Role::Leader || (role == Role::FormerLeader && status == "critical") {
            let id = format!("{}:saving", self.id);
            checks.push(Check { id, name: "Consul Snapshot Agent Saving Snapshots", status, output });
        }
        checks
    }
}

/// The worst status of all destinations, and a line for each.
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
    client.call(Method::PUT, path, &query, body.to_string(), API_TIMEOUT).await.and_then(Answer::ok).map(drop)
}
