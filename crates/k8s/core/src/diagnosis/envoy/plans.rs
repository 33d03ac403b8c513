//! Summarises the built-in proxy's `/config_dump` in terms of the equivalent Envoy resources.

use super::{
    Cluster, Endpoint, FilterChain, Listener, Route, Secret, Summary,
    dump::{PlanEntry, RejectedPlan},
};
use proxy_plan::{
    Action, Address, Chain, Destination, Direction, Discovery, Group, Handler, PathMatch, Resource,
    RouteTable, Routes,
};
use std::collections::BTreeMap;

pub(super) fn add(
    summary: &mut Summary,
    plans: impl Iterator<Item = PlanEntry>,
    rejected: impl Iterator<Item = RejectedPlan>,
) {
    let rejected = rejected.filter_map(|entry| {
        Some((
            entry.name.strip_prefix("listener/")?.to_owned(),
            entry.error_state.details.unwrap_or_default(),
        ))
    });
    let mut rejected: BTreeMap<String, String> = rejected.collect();
    for PlanEntry { plan, last_updated } in plans {
        match plan {
            Resource::Secret(secret) => {
                summary.secrets.push(Secret {
                    name: secret.name.to_string(),
                    status: "active",
                    last_updated,
                });
            }
            Resource::Cluster(cluster) => add_cluster(summary, &cluster, last_updated),
            Resource::Endpoints(plan) => summary.endpoints.extend(endpoints(&plan.cluster, &plan.groups)),
            Resource::Routes(table) => summary.routes.extend(routes(&table)),
            Resource::Listener(listener) => {
                for http in listener.all_chains().filter_map(Chain::http) {
                    if let Routes::Inline(table) = &http.routes {
                        summary.routes.extend(routes(table));
                    }
                }
                let direction = match listener.direction {
                    Some(Direction::Inbound) => "INBOUND",
                    Some(Direction::Outbound) => "OUTBOUND",
                    None => "UNSPECIFIED",
                };
                summary.listeners.push(Listener {
                    name: listener.name.to_string(),
                    address: listener.address.to_string(),
                    direction: direction.to_owned(),
                    filter_chains: listener.all_chains().map(filter_chain).collect(),
                    last_updated,
                    rejected: rejected.remove(listener.name.as_str()),
                });
            }
        }
    }
    // Also list the listeners that the proxy rejected and that were not added above, because they failed to decode.
    summary.listeners.extend(rejected.into_iter().map(|(name, why)| Listener {
        name,
        rejected: Some(why),
        ..Listener::default()
    }));
}

fn add_cluster(summary: &mut Summary, cluster: &proxy_plan::Cluster, last_updated: String) {
    let kind = match &cluster.discovery {
        Discovery::Empty => "STATIC",
        Discovery::Static(address) => {
            let (address, cluster) = (address.to_string(), cluster.name.to_string());
            summary.endpoints.push(Endpoint { address, cluster, weight: 1, status: "HEALTHY".to_owned() });
            "STATIC"
        }
        Discovery::Catalog => "EDS",
        Discovery::Dns { groups, all, .. } => {
            summary.endpoints.extend(endpoints(&cluster.name, groups));
            if *all { "STRICT_DNS" } else { "LOGICAL_DNS" }
        }
        Discovery::Lambda(_) => "LOGICAL_DNS",
        Discovery::OriginalDestination => "ORIGINAL_DST",
        Discovery::Failover(_) => "AGGREGATE",
    };
    summary.clusters.push(Cluster::new(&cluster.name, kind, last_updated));
}

fn endpoints<'a>(cluster: &'a str, groups: &'a [Group]) -> impl Iterator<Item = Endpoint> + 'a {
    groups.iter().flat_map(|group| &group.endpoints).map(move |endpoint| Endpoint {
        address: Address::Tcp(endpoint.host.clone(), endpoint.port).to_string(),
        cluster: cluster.to_owned(),
        weight: endpoint.weight.into(),
        status: if endpoint.healthy { "HEALTHY" } else { "UNHEALTHY" }.to_owned(),
    })
}

fn filter_chain(chain: &Chain) -> FilterChain {
    let criteria = &chain.matches;
    let mut matches: Vec<_> =
        criteria.addresses.iter().map(|ip| ipnet::IpNet::from(*ip).to_string()).collect();
    matches.extend(criteria.server_names.iter().map(ToString::to_string));
    matches.extend(criteria.port.map(|port| format!("port {port}")));
    let handler = match &chain.handler {
        Handler::Close => "close".to_owned(),
        Handler::Tcp(tcp) => {
            format!("tcp_proxy -> {}", tcp.cluster.as_deref().unwrap_or("the cluster of the SNI"))
        }
        Handler::Http(http) => match &http.routes {
            Routes::Inline(table) => format!("http -> route {}", table.name),
            Routes::Named(name) => format!("http -> route {name}"),
        },
    };
    FilterChain::new(&matches, chain.access.iter().map(|_| "rbac".to_owned()).chain([handler]).collect())
}

fn routes(table: &RouteTable) -> impl Iterator<Item = Route> {
    let all = table.hosts.iter().flat_map(|host| host.routes.iter().map(move |route| (host, route)));
    all.map(|(host, route)| {
        let mut matches = match &route.matches.path {
            PathMatch::Prefix(prefix) => format!("{prefix}*"),
            PathMatch::Exact(path) => path.to_string(),
            PathMatch::Regex(regex) => format!("~{}", regex.as_str()),
        };
        for (list, label) in [(&route.matches.headers, "header"), (&route.matches.query, "query")] {
            matches.extend(list.iter().map(|item| format!(", {label} {}", item.name)));
        }
        let destinations = match &route.action {
            Action::Forward(forward) => match &forward.to {
                Destination::Cluster(name) => vec![name.to_string()],
                Destination::Weighted(shares) => shares
                    .iter()
                    .map(|share| format!("{} (weight {})", share.cluster, share.weight))
                    .collect(),
            },
            Action::Redirect(redirect) => vec![format!("status {}", redirect.status)],
            Action::Respond(status, _) => vec![format!("status {status}")],
        };
        Route {
            name: table.name.to_string(),
            domains: host.domains.iter().map(ToString::to_string).collect(),
            matches,
            destinations,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{super::redact, *};
    use serde_json::json;

    #[test]
    fn redacted_plans_are_summarised() {
        let header = json!({ "name": "Authorization", "value": "s3cr3t", "replace": true });
        let route = json!({ "action": { "Forward": { "to": { "Cluster": "api.dc1" } } }, "headers": { "request": { "add": [header] } } });
        let http = json!({ "Http": { "routes": { "Inline": { "name": "api", "hosts": [{ "routes": [route] }] } } } });
        let chain = json!({ "tls": { "certificates": [{ "Secret": "leaf" }] }, "handler": http });
        let plans = [
            json!({ "Cluster": { "name": "api.dc1", "discovery": "Catalog" } }),
            json!({ "Endpoints": { "cluster": "api.dc1", "groups": [{ "endpoints": [{ "host": "::1", "port": 80 }] }] } }),
            json!({ "Listener": { "name": "api", "address": { "Tcp": ["0.0.0.0", 81] }, "chains": [chain] } }),
        ];
        let rejected = ["listener/api", "listener/newer"]
            .map(|name| json!({ "name": name, "error_state": { "details": "why" } }));
        let mut dump = json!({ "configs": [{ "plans": plans.map(|plan| json!({ "plan": plan })), "rejected": rejected }] });
        redact(&mut dump);
        assert!(!dump.to_string().contains("s3cr3t"));
        let summary = Summary::new(&dump);
        assert_eq!((&*summary.clusters[0].name, &*summary.clusters[0].endpoints[0]), ("api", "[::1]:80"));
        assert_eq!((&*summary.routes[0].matches, &*summary.routes[0].destinations[0]), ("/*", "api.dc1"));
        assert_eq!(summary.listener_ports(), [81].into());
        assert_eq!(Vec::from_iter(summary.listeners.iter().map(|l| l.rejected.as_deref())), [Some("why"); 2]);
    }
}
