//! The chart's jobs. Each one is idempotent and retries in process, because a pod's restart backoff would slow the install.

mod acl;
mod federation;
mod prepare;
mod secrets;
mod stages;
mod uninstall;

use crate::{
    component::{start_logs, terminated},
    consul::{Consul, Credentials},
};
use anyhow::{Context as _, Result, anyhow};
use api_client::{ClientError, Rejection};
use k8s_core::{
    install::Servers,
    setup::{Job, VARIABLE},
};
use runtime::{Shutdown, Tasks};
use secrets::Secrets;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;
use types::SecretToken;

const PAUSE: Duration = Duration::from_millis(250);
/// How long to retry while Kubernetes is unavailable.
/// After a control plane node is lost, requests still go to it until its endpoint expires.
const OUTAGE: Duration = Duration::from_secs(120);

/// The flags of `setup`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The job. Its plan is read from `PRAETOR_SETUP`.
    job: Kind,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Kind {
    /// Create the release's Secrets, and check external servers
    Prepare,
    /// Write policies, roles, tokens and auth methods
    Acls,
    /// Write them again whenever a restore or a loss of data removes them
    RepairAcls,
    /// Write the Secret for secondary datacenters
    Federation,
    /// Stop the controller and remove its finalizers
    Uninstall,
}

/// The Kubernetes clients that a setup job uses.
struct Cluster {
    kube: kube::Client,
    namespace: String,
    secrets: Secrets,
    tasks: Tasks,
}

impl Cluster {
    /// Reads the job's plan from `PRAETOR_SETUP`, starts logging and connects to Kubernetes.
    async fn start<Plan: DeserializeOwned>(tasks: &Tasks) -> Result<(Self, Plan)> {
        let text = std::env::var(VARIABLE).context(VARIABLE)?;
        let Job { namespace, labels, log, plan } = serde_json::from_str(&text).context(VARIABLE)?;
        start_logs(&log)?;
        let kube = crate::kubernetes::client().await?;
        let secrets = Secrets::new(kube.clone(), &namespace, labels);
        Ok((Self { kube, namespace, secrets, tasks: tasks.clone() }, plan))
    }

    fn consul(&self, servers: &Servers, partition: &str, token: SecretToken) -> Result<Consul> {
        Consul::new(servers.clone(), partition, Credentials::Token(token), self.tasks.clone())
    }
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let tasks = Tasks::new(Shutdown::new());
    let job = async {
        match args.job {
            Kind::Prepare => prepare::run(Cluster::start(&tasks).await?).await,
            Kind::Acls => acl::run(Cluster::start(&tasks).await?).await,
            Kind::RepairAcls => acl::repair(Cluster::start(&tasks).await?).await,
            Kind::Federation => federation::run(Cluster::start(&tasks).await?).await,
            Kind::Uninstall => uninstall::run(Cluster::start(&tasks).await?).await,
        }
    };
    let outcome = tokio::select! {
        outcome = job => outcome,
        signalled = terminated() => match args.job {
            Kind::RepairAcls => signalled,
            _ => signalled.and(Err(anyhow!("stopped by a signal"))),
        },
    };
    tasks.shutdown().trigger();
    tasks.join(Duration::from_secs(1)).await;
    outcome
}

/// Repeats `attempt` until it succeeds or `limit` has passed. Logs a failure only when it differs from the one before.
async fn retry<T, Attempt: Future<Output = Result<T>>>(
    what: &str,
    limit: Duration,
    attempt: impl Fn() -> Attempt,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    let mut logged = String::new();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => return Err(error.context(what.to_owned())),
            Err(error) => {
                let text = format!("{error:#}");
                if text != logged {
                    tracing::info!("{what}: {text}; retrying");
                    logged = text;
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Retries `attempt` while Kubernetes is unavailable. Any other error, such as a missing Secret, is returned immediately.
async fn retry_outage<Attempt: Future<Output = Result<()>>>(attempt: impl Fn() -> Attempt) -> Result<()> {
    let until_answered = || async {
        match attempt().await {
            Err(error) if is_outage(&error) => Err(error),
            outcome => Ok(outcome),
        }
    };
    retry("waiting for Kubernetes", OUTAGE, until_answered).await?
}

fn is_outage(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        // 409 is retryable, because retrying a write whose response was lost causes a conflict.
        Some(kube::Error::Api(status)) => matches!(status.code, 409 | 429 | 500..),
        Some(kube::Error::HyperError(_) | kube::Error::Service(_)) => true,
        _ => false,
    }
}

fn is_unknown_token(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<ClientError>() {
        // `/v1/acl/token/self` reports an unknown token as a missing object.
        Some(error @ ClientError::Status { status: 403, .. }) => {
            matches!(error.rejection(), Some(Rejection::TokenNotFound | Rejection::ObjectNotFound))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::cell::RefCell;

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_retried_and_a_refusal_is_not() {
        let status = |code: u16| kube::Error::Api(serde_json::from_value(json!({ "code": code })).unwrap());
        let errors = [kube::Error::Service("timeout".into()), status(503), status(403), status(500)];
        let errors = RefCell::new(errors.into_iter());
        let attempt = || async { Err(errors.borrow_mut().next().unwrap()).context("reading a Secret") };
        retry_outage(attempt).await.unwrap_err();
        assert_eq!(errors.borrow().len(), 1);
    }
}
