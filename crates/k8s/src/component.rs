//! Common startup of in-cluster components: configuration, logging, clients and signal handling.

use crate::consul::{Consul, Credentials, SERVICE_ACCOUNT_TOKEN};
use anyhow::{Context as _, Result, anyhow};
use k8s_core::install::{Install, Log};
use runtime::{Shutdown, SystemClock, Tasks};
use std::{path::PathBuf, sync::Arc, time::Duration};
use telemetry::LogConfig;
use tokio::signal::unix::{SignalKind, signal};
use types::SecretToken;

/// The flags of a component.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The release's configuration, as the chart renders it.
    #[arg(long, value_name = "FILE", default_value = "/etc/praetor-k8s/config.json")]
    config: PathBuf,
}

/// The configuration and clients of a running component.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) install: Arc<Install>,
    pub(crate) kube: kube::Client,
    pub(crate) consul: Arc<Consul>,
    pub(crate) tasks: Tasks,
}

impl Context {
    /// Reads the configuration and starts logging. `CONSUL_HTTP_TOKEN`, if set, replaces the login.
    pub(crate) async fn new(args: &Args) -> Result<Self> {
        let shown = || args.config.display().to_string();
        let text = api_client::text::text_file(&shown()).map_err(|e| anyhow!("{e}")).with_context(shown)?;
        let install: Install = serde_json::from_str(&text).with_context(shown)?;
        start_logs(&install.log)?;
        let tasks = Tasks::new(Shutdown::new());
        let token = std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default();
        let credentials = match install.login.clone() {
            Some(login) if token.is_empty() => {
                Credentials::Login { login, bearer_token_file: SERVICE_ACCOUNT_TOKEN.to_owned() }
            }
            _ => Credentials::Token(SecretToken::new(token.trim())),
        };
        let consul = Consul::new(install.servers.clone(), &install.partition, credentials, tasks.clone())?;
        let kube = crate::kubernetes::client().await?;
        Ok(Self { install: Arc::new(install), kube, consul: Arc::new(consul), tasks })
    }

    /// Runs `work` until it ends, a critical task ends, or SIGTERM or SIGINT arrives. Then logs out and stops the tasks.
    pub(crate) async fn run(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        let outcome = tokio::select! {
            outcome = work => outcome,
            signalled = terminated() => signalled,
            () = self.tasks.shutdown().wait() => Err(anyhow!("a task failed; see the log")),
        };
        self.consul.logout().await;
        self.tasks.shutdown().trigger();
        self.tasks.join(Duration::from_secs(3)).await;
        outcome
    }
}

/// Sends logs to standard output.
pub(crate) fn start_logs(log: &Log) -> Result<()> {
    let level = log.level.parse().map_err(|e| anyhow!("log level {:?}: {e}", log.level))?;
    telemetry::logs::init(
        &LogConfig { level, json: log.json, ..LogConfig::default() },
        Arc::new(SystemClock),
    )?;
    Ok(())
}

/// Waits for SIGTERM or SIGINT.
pub(crate) async fn terminated() -> Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}
