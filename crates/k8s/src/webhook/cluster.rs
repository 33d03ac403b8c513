//! Discovers the cluster properties that injection depends on.

use super::RETRY;
use crate::{ca_file, component::Context};
use anyhow::{Context as _, Result};
use arc_swap::ArcSwapOption;
use k8s_core::inject::{Cluster, Resolver};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How often the CA certificate and the API server's version are re-read.
const REFRESH: Duration = Duration::from_secs(60);
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Keeps `cluster` current. After a failure, the last value stays in use.
pub(super) async fn observe(context: &Context, cluster: &ArcSwapOption<Cluster>) -> Result<()> {
    loop {
        match read(context).await {
            Ok(current) => cluster.store(Some(Arc::new(current))),
            Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot read the cluster's settings"),
        }
        sleep(if cluster.load().is_some() { REFRESH } else { RETRY }).await;
    }
}

async fn read(context: &Context) -> Result<Cluster> {
    let version = timeout(Duration::from_secs(10), context.kube.apiserver_version()).await;
    let version = version.context("Kubernetes version")?.context("Kubernetes version")?;
    // Managed clusters report versions such as "29+".
    let minor = version.minor.trim_end_matches(|c: char| !c.is_ascii_digit());
    Ok(Cluster {
        minor_version: minor
            .parse()
            .with_context(|| format!("Kubernetes minor version {:?}", version.minor))?,
        resolver: Resolver::parse(&tokio::fs::read_to_string(RESOLV_CONF).await.context(RESOLV_CONF)?),
        ca_pem: ca_file::current(&context.install.servers)?,
    })
}
