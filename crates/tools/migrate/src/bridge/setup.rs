//! What the bridge needs of the two clusters.

use super::Clusters;
use crate::{
    Cluster, Error,
    cause::Cause,
    check::{Finding, Severity},
    cluster::refusal,
    copy::report::plural,
    object::{items, text},
};
use api::bridge::PAIRING_KEY;
use serde_json::Value;

/// The connections that the bridge and others on its host need beside the two blocking queries for each node.
const SPARE_CONNECTIONS: u64 = 150;
const POLICY: &str = r#"acl = "write" mesh = "write" operator = "write" agent_prefix "" { policy = "write" }
    key_prefix "" { policy = "write" } node_prefix "" { policy = "write" } query_prefix "" { policy = "write" }
    service_prefix "" { policy = "write" intentions = "write" } session_prefix "" { policy = "write" }"#;

pub(super) struct Verified {
    /// The value of the pairing key.
    pub(super) pairing: Vec<u8>,
    pub(super) is_primary: bool,
}

/// How Praetor's leader treats the data that Consul owns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// It accepts every writer.
    None,
    Refusing,
    Forwarding,
    Finished,
}

pub(super) async fn phase(praetor: &Cluster) -> Result<Phase, Error> {
    let path = "/v1/operator/migration";
    let answer = praetor.get(path, Vec::new()).await?;
    if answer.status == 404 {
        return Err(Error::Fatal("the destination must be Praetor 0.4 or later".into()));
    }
    Ok(match text(&praetor.decode(path, &answer)?, "Phase") {
        "finished" => Phase::Finished,
        "forwarding" | "finishing" | "failed" => Phase::Forwarding,
        "refusing" => Phase::Refusing,
        _ => Phase::None,
    })
}

/// The value that the operator has stored in Consul before the snapshot. A cluster that has lost its data, or is another, lacks it.
pub(super) async fn pairing(cluster: &Cluster) -> Result<Vec<u8>, Error> {
    let answer = cluster.get(&format!("/v1/kv/{PAIRING_KEY}"), vec![("raw", String::new())]).await?;
    match answer.status {
        200 => Ok(answer.body.to_vec()),
        404 if answer.index != 0 => Ok(Vec::new()),
        _ => Err(cluster.error(format!("{PAIRING_KEY}: {}", refusal(&answer)))),
    }
}

/// A number that changes when a snapshot is restored. That raises the index of every query, and nothing else writes the pairing key.
pub(super) async fn lineage(praetor: &Cluster) -> Result<u64, Error> {
    let answer = praetor.get(&format!("/v1/kv/{PAIRING_KEY}"), Vec::new()).await?;
    match answer.status {
        200 | 404 => Ok(answer.index),
        _ => Err(praetor.error(format!("{PAIRING_KEY}: {}", refusal(&answer)))),
    }
}

pub(super) async fn verify(clusters: Clusters<'_>) -> Result<Verified, Error> {
    let Clusters { consul, praetor, .. } = clusters;
    let fatal = |why: String| Err(Error::Fatal(why));
    if !praetor.has_token() {
        return fatal(
            "the destination needs the token that its servers have in acl.tokens.migration_bridge".into(),
        );
    }
    let (old, new) = (consul.profile().await?, praetor.profile().await?);
    if !new.praetor || (old.tenancy && !old.praetor) {
        return fatal("the source must be Consul Community Edition, and the destination Praetor".into());
    }
    if old.datacenter != new.datacenter {
        return fatal(format!(
            "the source is the datacenter {}, and the destination {}",
            old.datacenter, new.datacenter
        ));
    }
    if !consul.servers().await?.is_disjoint(&praetor.servers().await?) {
        return fatal("the source and the destination are the same cluster".into());
    }
    let value = pairing(consul).await?;
    if value.is_empty() || value != pairing(praetor).await? {
        return fatal(format!(
            "the key {PAIRING_KEY} is missing or differs, so one cluster may be empty or another. Store a random value in Consul, \
             and restore a later snapshot of it in Praetor"
        ));
    }
    require_guard(clusters).await?;
    let mut is_primary = true;
    for cluster in [praetor, consul] {
        let own = cluster.json("/v1/agent/self").await?;
        is_primary = ["", old.datacenter.as_str()].contains(&text(&own["Config"], "PrimaryDatacenter"));
        if let Some(why) = lacks_connections(&own, items(&cluster.json("/v1/catalog/nodes").await?).len()) {
            return fatal(cluster.error(why).to_string());
        }
    }
    Ok(Verified { pairing: value, is_primary })
}

/// Fails unless Praetor's leader refuses other writers. Otherwise the copy would undo their writes.
async fn require_guard(clusters: Clusters<'_>) -> Result<(), Error> {
    let no_session = "/v1/session/destroy/00000000-0000-0000-0000-000000000000";
    let answer = clusters.praetor_anonymous.call(http::Method::PUT, no_session, &[], Vec::new()).await?;
    match answer.status {
        _ if Cause::OwnedByConsul.matches(&refusal(&answer)) => Ok(()),
        200 | 403 => Err(Error::Fatal(
            "the destination accepts other writers: every server needs acl.tokens.migration_bridge, and its agent another default token".into(),
        )),
        _ => Err(clusters.praetor.error(refusal(&answer))),
    }
}

/// Says so if the mesh CAs sign with different roots.
pub(super) async fn differing_roots(clusters: Clusters<'_>) -> Result<Option<String>, Error> {
    let root = async |cluster: &Cluster| match cluster.json("/v1/connect/ca/roots").await {
        Err(error) if error.is(Cause::MeshDisabled) => Ok(None),
        roots => roots.map(|roots| Some(text(&roots, "ActiveRootID").to_owned())),
    };
    let (old, new) = (root(clusters.consul).await?, root(clusters.praetor).await?);
    let why = "the clusters have different CA roots, so calls between their sidecars fail";
    Ok((old.is_some() && old != new).then(|| why.to_owned()))
}

fn lacks_connections(own: &Value, nodes: usize) -> Option<String> {
    let limit = own["DebugConfig"]["HTTPMaxConnsPerClient"].as_u64().filter(|limit| *limit > 0)?;
    let needed = 2 * nodes as u64 + SPARE_CONNECTIONS;
    (limit < needed).then(|| {
        format!("limits.http_max_conns_per_client is {limit}, and following {} needs {needed}; raise it and reload", plural(nodes, "node"))
    })
}

/// What stands in the way of a bridge to `consul`, for `migrate check`.
pub(crate) async fn obstacles(consul: &Cluster) -> Result<Vec<Finding>, Error> {
    let (profile, own) = (consul.profile().await?, consul.json("/v1/agent/self").await?);
    let mut found = Vec::new();
    let mut add = |severity, text: &str| found.push(Finding::new(severity, "bridge", text));
    if profile.tenancy && !profile.praetor {
        add(Severity::Error, "it does not support Consul Enterprise");
    }
    if let Some(why) = lacks_connections(&own, items(&consul.json("/v1/catalog/nodes").await?).len()) {
        add(Severity::Error, &why);
    }
    match consul.json("/v1/connect/ca/configuration").await {
        Ok(ca) if text(&ca, "Provider") != "consul" => {
            add(
                Severity::Error,
                "it needs the built-in mesh CA; both clusters would manage the same external one",
            );
        }
        Err(error) if !error.is(Cause::FeatureDisabled) => return Err(error),
        _ => {}
    }
    if own["DebugConfig"]["ConnectMeshGatewayWANFederationEnabled"] == true {
        add(
            Severity::Warning,
            "Praetor's servers need mesh gateways of their own to federate, which is untested",
        );
    }
    let sessions = consul.json("/v1/session/list").await?;
    let mut holders = Vec::from_iter(
        items(&sessions)
            .iter()
            .filter(|one| one["Name"] != api::bridge::HEARTBEAT)
            .map(|one| text(one, "Node")),
    );
    holders.sort_unstable();
    holders.dedup();
    if !holders.is_empty() {
        add(
            Severity::Info,
            &format!(
                "the locks of a host end when it is swapped, so move leaders last; these have sessions: {}",
                holders.join(", ")
            ),
        );
    }
    if pairing(consul).await?.is_empty() {
        add(Severity::Info, &format!("store a random value in the key {PAIRING_KEY} before the snapshot"));
    }
    if profile.acls {
        add(Severity::Info, &format!("its token needs this policy: {POLICY}"));
    }
    Ok(found)
}
