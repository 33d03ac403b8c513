#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use super::*;
use crate::peers::world::World;
use proptest::prelude::*;
use proxy_plan::Resource;
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};
use types::{
    peering::PeerMeta,
    record::{FederationState, HealthCheck},
};

/// Three addresses, of which two have a second spelling.
const HOSTS: [&str; 5] = ["192.0.2.1", "2001:db8::1", "2001:DB8:0::1", "lb.example", "LB.example"];

fn address_of(host: &str) -> usize {
    HOSTS.iter().position(|known| *known == host).unwrap().div_ceil(2)
}

/// An instance and a gateway at each of the hosts, in this datacenter, in another and in a peer.
fn world(instances: &[(&str, bool)]) -> World {
    let mut world = World { kind: World::planned().kind, virtual_services: vec!["api"], ..World::new() };
    world.meta = json!({ "consul-wan-federation": "1" });
    let meta = PeerMeta {
        sni: vec!["db.default.default.us.external.alpha.consul".into()],
        spiffe_ids: vec!["spiffe://alpha.consul/ns/default/dc/dc1/svc/db".into()],
        protocol: "tcp".into(),
    };
    let mut mesh_gateways = Vec::new();
    for (host, healthy) in instances {
        let first = world.rows.len();
        world.import((host, 443), &meta);
        let proxy = json!({ "DestinationServiceName": "api" });
        world.register(
            json!({ "Service": "s", "Kind": "connect-proxy", "Address": host, "Port": 443, "Proxy": proxy }),
        );
        world.register(json!({ "Service": "g", "Kind": "mesh-gateway", "Address": host, "Port": 443 }));
        let status = if *healthy { status::PASSING } else { status::CRITICAL };
        for row in &mut world.rows[first..] {
            row.checks.push(Arc::new(HealthCheck { status: status.into(), ..HealthCheck::default() }));
        }
        mesh_gateways.extend(world.rows.last().cloned());
    }
    world.states.push(Arc::new(FederationState {
        datacenter: "dc2".into(),
        mesh_gateways,
        ..Default::default()
    }));
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_cluster_has_each_address_once_and_healthy_if_any_instance_there_is(
        instances in prop::collection::vec((prop::sample::select(&HOSTS[..]), any::<bool>()), 1..5),
    ) {
        let mut expected = BTreeMap::<usize, bool>::new();
        for (host, healthy) in &instances {
            *expected.entry(address_of(host)).or_default() |= healthy;
        }
        let upstreams = json!({ "DestinationServiceName": "web", "Upstreams": [
            { "DestinationName": "api", "LocalBindPort": 1 },
            { "DestinationName": "api", "LocalBindPort": 2, "Datacenter": "dc2", "MeshGateway": { "Mode": "local" } },
            { "DestinationName": "api", "LocalBindPort": 3, "Datacenter": "dc3", "MeshGateway": { "Mode": "remote" } },
            { "DestinationName": "db", "LocalBindPort": 4, "DestinationPeer": "alpha" },
        ] });
        let world = world(&instances);
        // The gateway's clusters are those of the local service, the import, and the other datacenter's services and servers.
        for (kind, proxy) in [("mesh-gateway", json!({})), ("connect-proxy", upstreams)] {
            let resources = world.configure(kind, proxy).resources.unwrap();
            let clusters = resources.decoded_plans().filter_map(|plan| match plan {
                Resource::Endpoints(found) => Some((found.cluster, found.groups)),
                Resource::Cluster(cluster) => match cluster.discovery {
                    Discovery::Dns { groups, .. } => Some((cluster.name, groups)),
                    _ => None,
                },
                _ => None,
            });
            let clusters: Vec<_> = clusters.filter(|(_, groups)| !groups.is_empty()).collect();
            prop_assert_eq!(clusters.len(), 4, "{:?}", clusters);
            for (name, groups) in clusters {
                let endpoints = groups.iter().flat_map(|group| &group.endpoints);
                let mut found: Vec<_> = endpoints.map(|e| (address_of(&e.host), e.healthy)).collect();
                found.sort_unstable();
                prop_assert_eq!(found, Vec::from_iter(expected.clone()), "{}", name);
            }
        }
    }

    #[test]
    fn sharing_an_address_moves_no_traffic_to_another(
        instances in prop::collection::vec((prop::sample::select(&HOSTS[..]), any::<bool>(), 1..4_i64, 0..3_usize), 1..7),
    ) {
        let endpoint = |&(host, healthy, weight, priority): &(&str, bool, i64, usize)| Endpoint {
            healthy,
            weight,
            rank: Rank { priority, share: None },
            ..Endpoint::fixed(host.into(), 443)
        };
        let endpoints: Vec<_> = instances.iter().map(endpoint).collect();
        let nearest = endpoints.iter().filter(|e| e.healthy).map(|e| e.rank.priority).min();
        let mut expected = BTreeMap::<usize, i64>::new();
        for e in endpoints.iter().filter(|e| e.healthy && Some(e.rank.priority) == nearest) {
            *expected.entry(address_of(&e.address)).or_default() += e.weight;
        }
        let groups = groups(&endpoints);
        prop_assert!(groups.iter().map(|group| group.priority).eq(0..groups.len() as u32));
        let used = groups.iter().find(|group| group.endpoints.iter().any(|e| e.healthy));
        let used = used.into_iter().flat_map(|group| &group.endpoints).filter(|e| e.healthy);
        prop_assert_eq!(BTreeMap::from_iter(used.map(|e| (address_of(&e.host), i64::from(e.weight)))), expected);
        let all: Vec<_> = groups.iter().flat_map(|group| &group.endpoints).map(|e| address_of(&e.host)).collect();
        prop_assert_eq!(BTreeSet::from_iter(&all).len(), all.len());
    }
}

#[test]
fn an_address_in_two_localities_belongs_to_the_larger_share() {
    let at = |pattern: &str, share| Endpoint {
        rank: Rank { priority: 0, share: Some((pattern.into(), share)) },
        ..Endpoint::fixed(HOSTS[0].into(), 443)
    };
    let shares: Vec<_> = groups(&[at("eu/a", 20), at("eu/b", 80)]).into_iter().map(|g| g.share).collect();
    assert_eq!(shares, [Some(("eu/b".into(), 80))]);
}

#[test]
fn an_endpoint_without_a_valid_port_is_left_out() {
    let found = [("10.0.0.1", 80), ("10.0.0.2", 65_536), ("a.example", -1)];
    let found = found.map(|(host, port)| Endpoint::fixed(host.into(), port)).into();
    let endpoints = discover(&mut Cluster::default(), Some(found), Resolve::ALL).unwrap();
    let hosts: Vec<_> = endpoints.groups.iter().flat_map(|g| &g.endpoints).map(|e| &e.host).collect();
    assert_eq!(hosts, ["10.0.0.1"]);
}
