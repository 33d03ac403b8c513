//! Endpoints that are host names.

use crate::balance::Placement;
use proxy_plan::{Discovery, Group, Str};
use std::net::IpAddr;

/// Orders the addresses of a name, leaving out IPv6 if it has IPv4 addresses. The first is `previous` while the name has it, and otherwise
/// the resolver's first. The others are sorted, so that a resolver which rotates them changes nothing.
pub fn order(mut found: Vec<IpAddr>, previous: Option<&Str>) -> Vec<Str> {
    if found.iter().any(IpAddr::is_ipv4) {
        found.retain(IpAddr::is_ipv4);
    }
    let mut found: Vec<Str> = found.iter().map(|ip| ip.to_string().into()).collect();
    let first = previous.filter(|ip| found.contains(ip)).or(found.first()).cloned();
    found.sort_by_cached_key(|ip| (Some(ip) != first.as_ref(), ip.clone()));
    found.dedup();
    found
}

/// An address of an endpoint.
pub struct Placed<'a> {
    /// The endpoint's host, which may be a name.
    pub host: &'a Str,
    /// The IP address.
    pub address: Str,
    /// The endpoint's port.
    pub port: u16,
    /// Its place in the load balancer.
    pub placement: Placement,
}

/// Places each of the `addresses` of each endpoint's host. If the cluster uses one address of a name, the others take over when that fails.
pub fn place<'a>(
    discovery: &Discovery,
    groups: &'a [Group],
    addresses: impl Fn(&Str) -> Vec<Str>,
) -> Vec<Placed<'a>> {
    let (uses_one, mut out) = (matches!(discovery, Discovery::Dns { all: false, .. }), Vec::new());
    for (number, group) in (0..).zip(groups) {
        let share = group.share.as_ref().map(|(_, weight)| (number, *weight));
        for endpoint in &group.endpoints {
            out.extend(addresses(&endpoint.host).into_iter().enumerate().map(|(at, address)| {
                let priority = group.priority.saturating_add(u32::from(uses_one && at > 0));
                let placement =
                    Placement { healthy: endpoint.healthy, weight: endpoint.weight, priority, share };
                Placed { host: &endpoint.host, address, port: endpoint.port, placement }
            }));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::plan;
    use serde_json::json;

    #[test]
    fn the_address_in_use_stays_first_and_the_others_stand_by() {
        let found = ["10.0.0.3", "::1", "10.0.0.2", "10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        let ordered = |previous: &str| order(found.to_vec(), Some(&previous.into()));
        assert_eq!(ordered("10.0.0.9"), ["10.0.0.3", "10.0.0.1", "10.0.0.2"]);
        assert_eq!(ordered("10.0.0.2"), ["10.0.0.2", "10.0.0.1", "10.0.0.3"]);
        let groups: Vec<Group> = plan(json!([{ "endpoints": [{ "host": "name" }] }]));
        for (all, expected) in [(true, [0, 0, 0]), (false, [0, 1, 1])] {
            let placed =
                place(&Discovery::Dns { groups: Vec::new(), all, background: false }, &groups, |_| {
                    ordered("")
                });
            assert_eq!(Vec::from_iter(placed.iter().map(|one| one.placement.priority)), expected);
        }
    }
}
