//! Converts Envoy's clusters and their endpoints.

use super::{LOCAL_ROOTS, params, validation};
use crate::json::{address, at, list, number, text};
use proxy_plan::{
    Address, Certificate, ClientTls, Cluster, Discovery, Endpoint, Endpoints, Group, Resource, Trust,
};
use serde_json::Value as Json;
use std::{collections::BTreeSet, net::IpAddr, time::Duration};

/// Converts a cluster and its endpoints. `assignment` is null if the endpoints are not known yet.
pub(super) fn convert(
    name: &str,
    value: &Json,
    assignment: &Json,
    leaf: &Certificate,
) -> Result<Vec<Resource>, String> {
    let assignment = value.get("load_assignment").unwrap_or(assignment);
    let members = list(value, "cluster_type.typed_config.clusters");
    let mut all = list(assignment, "endpoints").iter().flat_map(|group| list(group, "lb_endpoints"));
    let (groups, mut out) = (groups(assignment), Vec::new());
    let discovery = if !members.is_empty() {
        Discovery::Failover(members.iter().filter_map(Json::as_str).map(Into::into).collect())
    } else if let Some(socket @ Address::Unix(..)) =
        all.next().and_then(|one| address(one, "endpoint.address"))
    {
        Discovery::Static(socket)
    } else if groups.iter().flat_map(|group| &group.endpoints).any(|one| one.host.parse::<IpAddr>().is_err())
    {
        Discovery::Dns { groups, all: true, background: true }
    } else {
        if assignment.is_object() {
            out.push(Resource::Endpoints(Endpoints { cluster: name.into(), groups }));
        }
        Discovery::Catalog
    };
    let socket = &value["transport_socket"];
    let seconds = text(value, "connect_timeout").strip_suffix('s').and_then(|seconds| seconds.parse().ok());
    out.push(Resource::Cluster(Box::new(Cluster {
        name: name.into(),
        discovery,
        tls: if socket.is_object() { Some(Box::new(tls(socket, leaf)?)) } else { None },
        connect_timeout: seconds
            .and_then(|s| Duration::try_from_secs_f64(s).ok())
            .filter(|time| !time.is_zero()),
        panic_percent: Some(0),
        weighs_localities: at(value, "common_lb_config.locality_weighted_lb_config").is_object(),
        ..Cluster::default()
    })));
    Ok(out)
}

fn groups(assignment: &Json) -> Vec<Group> {
    let localities = list(assignment, "endpoints");
    let priority = |locality: &Json| number(locality, "priority").unwrap_or(0_u32);
    let priorities: BTreeSet<u32> = localities.iter().map(priority).collect();
    let endpoint = |value: &Json| {
        let Address::Tcp(host, port) = address(value, "endpoint.address")? else { return None };
        let weight = number(value, "load_balancing_weight").unwrap_or(1_u32).max(1);
        Some(Endpoint { host, port, healthy: text(value, "health_status") != "UNHEALTHY", weight })
    };
    let group = |(position, locality): (usize, &Json)| Group {
        // Renumber the priorities, because the built-in proxy allows no gaps between them.
        priority: priorities.range(..priority(locality)).map(|_| 1).sum(),
        share: number(locality, "load_balancing_weight").map(|weight| (position.to_string().into(), weight)),
        endpoints: list(locality, "lb_endpoints").iter().filter_map(endpoint).collect(),
    };
    let mut out: Vec<Group> = localities.iter().enumerate().map(group).collect();
    out.sort_by_key(|group| group.priority);
    out
}

fn tls(socket: &Json, leaf: &Certificate) -> Result<ClientTls, String> {
    let (roots, matchers) = validation(socket);
    let identities: Vec<_> =
        matchers.iter().filter_map(|m| m["matcher"]["exact"].as_str()).map(Into::into).collect();
    if identities.is_empty() {
        return Err("it names no identity to verify".to_owned());
    }
    Ok(ClientTls {
        params: Some(params(socket)?),
        alpn: Vec::new(),
        sni: text(socket, "typed_config.sni").into(),
        certificate: Some(leaf.clone()),
        trust: Trust::Mesh(if roots.is_empty() { LOCAL_ROOTS } else { roots }.into(), identities),
    })
}
