//! The job that writes the Secret for secondary datacenters.

use super::{Cluster, retry, retry_outage};
use anyhow::{Context as _, Result};
use api_client::Path;
use k8s_core::setup::federation::{Federation, Gateway, server_config};
use std::time::Duration;
use types::names::DEFAULT;

/// How long to wait for a mesh gateway to get its WAN address. Provisioning a load balancer can be slow.
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn run((cluster, plan): (Cluster, Federation)) -> Result<()> {
    // Wait for the Secret: when rendered manifests are applied without Helm, the job that creates it runs concurrently.
    let token =
        retry("waiting for the ACL token", TIMEOUT, || cluster.secrets.token(plan.token.as_ref())).await?;
    let consul = cluster.consul(&plan.servers, DEFAULT, token)?;
    let config = retry("waiting for the mesh gateways", TIMEOUT, || async {
        let path = Path::of("/v1/catalog/service/", &plan.gateway_service);
        let instances: Vec<Gateway> = consul.get(path, &[]).await?.unwrap_or_default();
        server_config(&plan.datacenter, &instances).context(
            "none is registered with a WAN address (a LoadBalancer Service needs an external address first)",
        )
    })
    .await?;
    retry_outage(|| write_secret(&cluster, &plan, config.clone())).await
}

async fn write_secret(cluster: &Cluster, plan: &Federation, config: String) -> Result<()> {
    let mut values = vec![("serverConfigJSON", config)];
    for (key, from) in &plan.copy {
        values.push((key, cluster.secrets.read(from).await?));
    }
    let values: Vec<_> = values.iter().map(|(key, value)| (*key, value.as_str())).collect();
    cluster.secrets.write(&plan.secret, &values).await
}
