//! Reasons not to take over from Consul.

use crate::consul::{Consul, Stop, succeeded};
use api::bridge::{HEARTBEAT, PAIRING_KEY};
use api_client::Path;
use bytes::Bytes;
use rpc::{
    Service,
    migration::{MigrationAnswer, MigrationRequest, Phase},
};
use serde_json::Value;
use std::collections::BTreeSet;
use types::{
    Tenancy,
    names::SERVER_SERVICE,
    query::{Query, QueryResult},
    record::SERF_HEALTH,
};

const NAMES_MAX: usize = 10;

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    row[field].as_str().unwrap_or_default()
}

/// Refuses with `what`, if there are any `names`.
pub(crate) fn none_of(what: &str, names: impl IntoIterator<Item = impl ToString>) -> Result<(), Stop> {
    let names = Vec::from_iter(BTreeSet::from_iter(names.into_iter().map(|name| name.to_string())));
    match names.len() {
        0 => Ok(()),
        1..=NAMES_MAX => Err(Stop::Refused(format!("{what}: {}", names.join(", ")))),
        all => Err(Stop::Refused(format!(
            "{what}: {} and {} more",
            names[..NAMES_MAX].join(", "),
            all - NAMES_MAX
        ))),
    }
}

/// The Consul agents of a datacenter.
struct Agents {
    servers: BTreeSet<String>,
    /// Also those that have failed.
    all: BTreeSet<String>,
}

/// Fails while a client agent is alive in `datacenter`. It would get no more changes, also from other datacenters.
async fn without_clients(consul: &Consul, datacenter: &str) -> Result<Agents, Stop> {
    let scope = format!("consistent&dc={}", Path::of("", datacenter));
    let nodes = |rows: &[Value]| BTreeSet::from_iter(rows.iter().map(|row| text(row, "Node").to_owned()));
    let servers = nodes(items(&consul.get(&format!("/v1/catalog/service/{SERVER_SERVICE}?{scope}")).await?));
    let checks =
        consul.get(&format!("/v1/health/state/any?{scope}&filter=CheckID%3D%3D{SERF_HEALTH}")).await?;
    let alive =
        items(&checks).iter().filter(|check| check["Status"] != "critical").map(|check| text(check, "Node"));
    none_of(
        &format!("Consul clients remain in {datacenter}"),
        alive.filter(|node| !servers.contains(*node)),
    )?;
    Ok(Agents { servers, all: nodes(items(&checks)) })
}

/// A Consul that has lost its data, or is another, lacks the key that came with the first snapshot.
async fn paired(consul: &Consul) -> Result<(), Stop> {
    let query = Query::KvGet { tenancy: Tenancy::default(), key: PAIRING_KEY.into() };
    let own = catalog::run_query(&consul.hub.load(), &query, &[]).0;
    let target = format!("/v1/kv/{PAIRING_KEY}?raw&consistent");
    let value = succeeded(&target, consul.call("GET", &target, Bytes::new()).await)?.body;
    match own {
        QueryResult::Kv(Some(entry)) if entry.value == value => Ok(()),
        _ => Err(Stop::Refused(format!("the key {PAIRING_KEY} differs between the clusters"))),
    }
}

/// `config` is the `Config` of a Consul server's `/v1/agent/self`.
pub(crate) async fn none(consul: &Consul, service: &Service, own: &str, config: &Value) -> Result<(), Stop> {
    if !text(config, "Datacenter").eq_ignore_ascii_case(own) {
        return Err(Stop::Refused(format!(
            "migration.consul_addresses names servers of {}",
            text(config, "Datacenter")
        )));
    }
    paired(consul).await?;
    let agents = without_clients(consul, own).await?;
    let is_primary = ["", text(config, "Datacenter")].contains(&text(config, "PrimaryDatacenter"));
    let datacenters = consul.get("/v1/catalog/datacenters").await?;
    for other in
        items(&datacenters).iter().filter_map(Value::as_str).filter(|name| !name.eq_ignore_ascii_case(own))
    {
        match service.migrate(Some(other), &consul.token, MigrationRequest::Phase).await {
            Ok(MigrationAnswer::Phase(Phase::Finished)) => {}
            Ok(_) if is_primary => {
                return Err(Stop::Refused(format!(
                    "finish {other} first, because it replicates from Consul's {own}"
                )));
            }
            Ok(_) => drop(without_clients(consul, other).await?),
            Err(error) => {
                return Err(Stop::Failed(format!("cannot ask Praetor's servers in {other}: {error}")));
            }
        }
    }
    let mut services = Vec::new();
    for node in &agents.servers {
        let listing =
            consul.get(&format!("{}?consistent", Path::of("/v1/catalog/node-services/", node))).await?;
        // A mesh gateway there may carry Consul's own federation.
        let others = items(&listing["Services"])
            .iter()
            .filter(|row| row["Service"] != SERVER_SERVICE && row["Kind"] != "mesh-gateway");
        services.extend(others.map(|row| format!("{} on {node}", text(row, "ID"))));
    }
    none_of("services remain on Consul's servers", services)?;
    let sessions = consul.get("/v1/session/list?consistent").await?;
    let holders = items(&sessions)
        .iter()
        .filter(|session| session["Name"] != HEARTBEAT)
        .map(|session| text(session, "Node"));
    none_of("sessions remain on Consul's agents", holders.filter(|node| agents.all.contains(*node)))
}
