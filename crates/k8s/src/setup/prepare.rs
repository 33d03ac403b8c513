//! The job before an install, upgrade or rollback: refuses an unsafe change, creates missing Secrets and checks external servers.

use super::{Cluster, retry, retry_outage, secrets::Secrets};
use anyhow::{Context as _, Result, bail, ensure};
use api_client::Path;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use connect_ca::{AgentCa, AgentCert, CertFacts, Role, agent_ca, agent_cert, verify_chain};
use k8s_core::setup::{
    Ca, External, GossipKey, Prepare, SecretKey,
    certificate::{CA_DAYS, Existing, SERVER_DAYS, ServerCert},
};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::{
    Api,
    api::{ApiResource, DynamicObject},
};
use rand::{TryRng as _, rngs::SysRng};
use runtime::{SystemClock, WallClock as _};
use serde_json::{Value, json};
use std::time::Duration;
use types::names::DEFAULT;

/// How long external servers may be unreachable or without a leader.
const EXTERNAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Certificates are backdated by this many seconds, for nodes whose clocks are behind.
const CLOCK_SKEW: i64 = 300;

pub(super) async fn run((cluster, plan): (Cluster, Prepare)) -> Result<()> {
    retry_outage(|| prepare(&cluster, &plan)).await
}

async fn prepare(cluster: &Cluster, plan: &Prepare) -> Result<()> {
    if let Some(change) = &plan.change {
        super::stages::check(cluster, change).await?;
    }
    let secrets = &cluster.secrets;
    for (value, at) in &plan.required {
        secrets.read(at).await.with_context(|| format!("chart value {value}"))?;
    }
    if let Some(external) = &plan.external {
        check_external(cluster, external).await?;
    }
    if let Some(gossip) = &plan.gossip_key {
        ensure_gossip_key(cluster, gossip).await?;
    }
    if let Some(ca) = &plan.ca {
        let now = i64::try_from(SystemClock.unix_ms() / 1000)?;
        if ca.generate {
            ensure_ca(secrets, ca, now).await?;
        }
        if let Some(wanted) = &plan.server_cert {
            ensure_server_cert(secrets, ca, wanted, now).await?;
        }
    }
    for at in &plan.tokens {
        if secrets.find(at).await?.is_none() {
            let token = uuid::Builder::from_random_bytes(random()?).into_uuid().to_string();
            secrets.write(&at.name, &[(&at.key, &token)]).await?;
        }
    }
    Ok(())
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SysRng.try_fill_bytes(&mut bytes).context("reading random data")?;
    Ok(bytes)
}

async fn ensure_gossip_key(cluster: &Cluster, gossip: &GossipKey) -> Result<()> {
    let GossipKey { secret, stateful_set, claim } = gossip;
    if cluster.secrets.find(secret).await?.is_some() {
        return Ok(());
    }
    let exists = async |resource: ApiResource, name: &str| {
        let api = Api::<DynamicObject>::namespaced_with(cluster.kube.clone(), &cluster.namespace, &resource);
        let found = api.get_opt(name).await.with_context(|| format!("reading {} {name}", resource.kind))?;
        anyhow::Ok(found.is_some())
    };
    if exists(ApiResource::erase::<PersistentVolumeClaim>(&()), claim).await?
        && !exists(ApiResource::erase::<StatefulSet>(&()), stateful_set).await?
    {
        bail!(
            "PersistentVolumeClaim {claim} holds data of an earlier release, but its gossip key is gone. \
             To keep the data, restore {secret}. To start empty, delete the claims of all servers"
        );
    }
    cluster.secrets.write(&secret.name, &[(&secret.key, &STANDARD.encode(random::<32>()?))]).await
}

async fn ensure_ca(secrets: &Secrets, ca: &Ca, now: i64) -> Result<()> {
    if secrets.find(&ca.cert).await?.is_some() {
        ensure!(
            secrets.find(&ca.key).await?.is_some(),
            "{} is missing, but the CA certificate exists. Restore the key, or delete Secret {} to create a new CA",
            ca.key,
            ca.cert.name
        );
        return Ok(());
    }
    let wanted = AgentCa {
        domain: &ca.domain,
        common_name: "",
        cluster_id: "",
        name_constraints: None,
        days: CA_DAYS,
        serial: u128::from_be_bytes(random()?),
        now: now - CLOCK_SKEW,
    };
    let issued = agent_ca(&connect_ca::generate_key()?, &wanted)?;
    // Write the certificate after the key, so that a job interrupted in between regenerates both.
    secrets.write(&ca.key.name, &[(&ca.key.key, issued.key_pem.expose())]).await?;
    secrets.write(&ca.cert.name, &[(&ca.cert.key, &issued.cert_pem)]).await
}

async fn ensure_server_cert(secrets: &Secrets, ca: &Ca, wanted: &ServerCert, now: i64) -> Result<()> {
    let ca_pem = secrets.read(&ca.cert).await?;
    let at = SecretKey { name: wanted.secret.clone(), key: "tls.crt".to_owned() };
    if let Some(pem) = secrets.find(&at).await? {
        let CertFacts { dns_names, addresses, not_after, .. } = CertFacts::read_pem(&pem)
            .with_context(|| format!("reading {at}; delete the Secret to get a new certificate"))?;
        let trusted = verify_chain(&pem, [ca_pem.as_str()], now).is_ok();
        match wanted.outdated(&Existing { trusted, dns_names, addresses, not_after }, now) {
            Some(why) => tracing::info!("replacing the server certificate: {why}"),
            None => return Ok(()),
        }
    }
    let addresses: Vec<_> = wanted.addresses.iter().map(ToString::to_string).collect();
    let cert = AgentCert {
        role: Role::Server,
        datacenter: &wanted.datacenter,
        domain: &ca.domain,
        node: "",
        dns_names: &wanted.dns_names,
        addresses: &addresses,
        days: SERVER_DAYS,
        serial: u128::from_be_bytes(random()?),
        now: now - CLOCK_SKEW,
    };
    let issued = agent_cert(&connect_ca::generate_key()?, &ca_pem, &secrets.read(&ca.key).await?, &cert)
        .with_context(|| format!("signing the server certificate with {} and {}", ca.cert, ca.key))?;
    secrets.write(&at.name, &[(&at.key, &issued.cert_pem), ("tls.key", issued.key_pem.expose())]).await
}

/// Checks access to the external servers step by step, so that an error names the chart value to fix. Then creates the partition.
async fn check_external(cluster: &Cluster, external: &External) -> Result<()> {
    let External { servers, partition, token } = external;
    let anonymous = cluster.consul(servers, DEFAULT, types::SecretToken::default())?;
    let what = "reaching the external servers (check externalServers.hosts, .httpsPort, .tlsServerName and global.tls)";
    retry(what, EXTERNAL_TIMEOUT, || async {
        let leader: Option<String> = anonymous.get("/v1/status/leader", &[]).await?;
        ensure!(leader.is_some_and(|leader| !leader.is_empty()), "the servers have no leader");
        Ok(())
    })
    .await?;

    let consul = cluster.consul(servers, DEFAULT, cluster.secrets.token(token.as_ref()).await?)?;
    if token.is_some() {
        let what = "checking the token in global.acls.bootstrapToken";
        retry(what, EXTERNAL_TIMEOUT, || consul.get::<Value>("/v1/acl/token/self", &[])).await?;
    }
    if partition == DEFAULT {
        return Ok(());
    }
    let what = format!(
        "creating partition {partition} (with ACLs, global.acls.bootstrapToken needs operator:write)"
    );
    retry(&what, EXTERNAL_TIMEOUT, || async {
        if consul.get::<Value>(Path::of("/v1/partition/", partition), &[]).await?.is_none() {
            let body = json!({ "Name": partition, "Description": "Created for a Kubernetes cluster" });
            consul.put("/v1/partition", &[], &body).await?;
            tracing::info!("created partition {partition}");
        }
        Ok(())
    })
    .await
}
