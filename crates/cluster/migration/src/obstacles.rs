//! Reasons not to take over from Consul.

use crate::{
    consul::{Consul, Stop, none_of, succeeded},
    rows::{Check, Config, Instance, Member, NodeServices, Session},
};
use api::bridge::{HEARTBEAT, PAIRING_KEY};
use api_client::Path;
use bytes::Bytes;
use rpc::{
    Service,
    migration::{MigrationAnswer, MigrationRequest, Phase},
};
use std::collections::BTreeSet;
use types::{
    Tenancy,
    names::SERVER_SERVICE,
    query::{Query, QueryResult},
    record::SERF_HEALTH,
};

/// Fails if a client agent may run in `datacenter`: it would get no more changes, also from other datacenters, and its services would vanish.
/// One that has failed may only be cut off. `members` has those that the leader has not put into the catalog yet.
fn no_clients(
    datacenter: &str,
    servers: &BTreeSet<String>,
    checks: &[Check],
    members: &[Member],
) -> Result<(), Stop> {
    let clients = |has_failed: bool| {
        let listed = checks.iter().filter(move |check| (check.status == "critical") == has_failed);
        let states: &[u8] = if has_failed { &[Member::FAILED] } else { &[Member::ALIVE, Member::LEAVING] };
        let gossiping =
            members.iter().filter(move |one| one.tags.role != SERVER_SERVICE && states.contains(&one.status));
        listed
            .map(|check| &check.node)
            .filter(|node| !servers.contains(*node))
            .chain(gossiping.map(|one| &one.name))
    };
    none_of(&format!("Consul clients remain in {datacenter}"), clients(false))?;
    none_of(
        &format!(
            "Consul clients have failed in {datacenter} and may return; move them, or remove them with `consul force-leave -prune`"
        ),
        clients(true),
    )
}

/// Returns the names of Consul's servers in `datacenter`, if those are its only agents.
async fn only_servers(
    consul: &Consul,
    datacenter: &str,
    members: &[Member],
) -> Result<BTreeSet<String>, Stop> {
    let scope = format!("consistent&dc={}", Path::of("", datacenter));
    let servers: Vec<Instance> = consul.get(&format!("/v1/catalog/service/{SERVER_SERVICE}?{scope}")).await?;
    let servers = BTreeSet::from_iter(servers.into_iter().map(|instance| instance.node));
    if servers.is_empty() {
        return Err(Stop::Failed(format!("Consul's catalog in {datacenter} lists no server")));
    }
    let checks: Vec<Check> =
        consul.get(&format!("/v1/health/state/any?{scope}&filter=CheckID%3D%3D{SERF_HEALTH}")).await?;
    no_clients(datacenter, &servers, &checks, members)?;
    Ok(servers)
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

/// `config` and `members` are those of Consul's leader.
pub(crate) async fn none(
    consul: &Consul,
    service: &Service,
    own: &str,
    config: &Config,
    members: &[Member],
) -> Result<(), Stop> {
    if !config.datacenter.eq_ignore_ascii_case(own) {
        return Err(Stop::Refused(format!(
            "migration.consul_addresses names servers of {}",
            config.datacenter
        )));
    }
    paired(consul).await?;
    let servers = only_servers(consul, own, members).await?;
    let is_primary = ["", &config.datacenter].contains(&config.primary_datacenter.as_str());
    let datacenters: Vec<String> = consul.get("/v1/catalog/datacenters").await?;
    for other in datacenters.iter().filter(|name| !name.eq_ignore_ascii_case(own)) {
        match service.migrate(Some(other), &consul.token, MigrationRequest::Phase).await {
            Ok(MigrationAnswer::Phase(Phase::Finished)) => {}
            Ok(_) if is_primary => {
                return Err(Stop::Refused(format!(
                    "finish {other} first, because it replicates from Consul's {own}"
                )));
            }
            Ok(_) => drop(only_servers(consul, other, &[]).await?),
            Err(error) => {
                return Err(Stop::Failed(format!("cannot ask Praetor's servers in {other}: {error}")));
            }
        }
    }
    let mut services = Vec::new();
    for node in &servers {
        let listing: NodeServices =
            consul.get(&format!("{}?consistent", Path::of("/v1/catalog/node-services/", node))).await?;
        // A mesh gateway there may carry Consul's own federation.
        let others =
            listing.services.iter().filter(|row| row.name != SERVER_SERVICE && row.kind != "mesh-gateway");
        services.extend(others.map(|row| format!("{} on {node}", row.id)));
    }
    none_of("services remain on Consul's servers", services)?;
    let sessions: Vec<Session> = consul.get("/v1/session/list?consistent").await?;
    let holders = sessions.iter().filter(|session| session.name != HEARTBEAT).map(|session| &session.node);
    none_of("sessions remain on Consul's agents", holders.filter(|node| servers.contains(*node)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Tags;

    #[test]
    fn only_a_client_that_has_left_is_gone() {
        const LEFT: u8 = 3;
        let servers = BTreeSet::from(["server".to_owned()]);
        for check in [None, Some("passing"), Some("critical")] {
            for status in [None, Some(Member::ALIVE), Some(Member::LEAVING), Some(LEFT), Some(Member::FAILED)]
            {
                let verdict = |name: &str, role: &str| {
                    let check = check.map(|status| Check { node: name.into(), status: status.into() });
                    let member = status.map(|status| Member {
                        name: name.into(),
                        status,
                        tags: Tags { role: role.into() },
                    });
                    no_clients("dc1", &servers, check.as_slice(), member.as_slice())
                        .map_err(|stop| stop.to_string())
                };
                assert_eq!(verdict("server", "consul"), Ok(()));
                match verdict("web", "node") {
                    Ok(()) => assert!(
                        check.is_none() && matches!(status, None | Some(LEFT)),
                        "{check:?} {status:?}"
                    ),
                    Err(why) => assert!(
                        why.ends_with(": web")
                            && (check.is_some() || status.is_some_and(|status| status != LEFT)),
                        "{why}"
                    ),
                }
            }
        }
    }
}
