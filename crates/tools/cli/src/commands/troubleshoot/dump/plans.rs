//! Parses the built-in proxy's `/config_dump`, which uses that proxy's own format (plans) instead of Envoy resources.

use super::{Dump, OUTBOUND_LISTENER, Upstream, list};
use proxy_plan::{
    Action, Address, Chain, Destination, Direction, Discovery, Handler, Resource, RouteTable, Routes,
};
use serde::Deserialize as _;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Adds the clusters and upstreams in the built-in proxy's config dump to `out`.
/// Skips resources that cannot be decoded, such as those of a newer release.
pub(super) fn read(part: &Json, out: &mut Dump) {
    let (mut listeners, mut routes) = (Vec::new(), BTreeMap::new());
    for plan in list(part, "plans").filter_map(|entry| Resource::deserialize(&entry["plan"]).ok()) {
        match plan {
            Resource::Cluster(cluster) => {
                let members = match &cluster.discovery {
                    Discovery::Failover(members) => members.iter().map(ToString::to_string).collect(),
                    _ => Vec::new(),
                };
                out.clusters.insert(cluster.name.to_string(), members);
            }
            Resource::Listener(listener) if listener.direction == Some(Direction::Outbound) => {
                listeners.push(listener);
            }
            Resource::Routes(table) => drop(routes.insert(table.name.to_string(), *table)),
            _ => {}
        }
    }
    for listener in listeners {
        if listener.name.starts_with(OUTBOUND_LISTENER) {
            out.upstreams.extend(listener.chains.iter().map(|chain| Upstream {
                addresses: chain.matches.addresses.iter().map(ToString::to_string).collect(),
                ..upstream(chain, &routes)
            }));
            continue;
        }
        let suffix = match &listener.address {
            Address::Tcp(host, port) => format!(":{host}:{port}"),
            Address::Unix(path, _) => format!(":{path}"),
        };
        let id = listener.name.strip_suffix(&suffix).unwrap_or(&listener.name).to_owned();
        out.upstreams
            .extend(listener.chains.first().map(|chain| Upstream { id, ..upstream(chain, &routes) }));
    }
}

fn upstream(chain: &Chain, routes: &BTreeMap<String, RouteTable>) -> Upstream {
    let mut out = Upstream::default();
    let table = match &chain.handler {
        Handler::Close => None,
        Handler::Tcp(tcp) => {
            out.clusters.extend(tcp.cluster.iter().map(ToString::to_string));
            None
        }
        Handler::Http(http) => match &http.routes {
            Routes::Inline(table) => Some(&**table),
            Routes::Named(name) => {
                out.route = Some((name.to_string(), routes.contains_key(name.as_str())));
                routes.get(name.as_str())
            }
        },
    };
    for route in table.iter().flat_map(|table| &table.hosts).flat_map(|host| &host.routes) {
        let Action::Forward(forward) = &route.action else { continue };
        match &forward.to {
            Destination::Cluster(name) => drop(out.clusters.insert(name.to_string())),
            Destination::Weighted(shares) => {
                out.clusters.extend(shares.iter().map(|share| share.cluster.to_string()));
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn upstreams_are_found_in_plans() {
        let listener = |name: &str, chain: Json| json!({ "Listener": { "name": name, "address": { "Tcp": ["::1", 5000] }, "direction": "Outbound", "chains": [chain] } });
        let action =
            json!({ "Forward": { "to": { "Weighted": [{ "cluster": "v1" }, { "cluster": "v2" }] } } });
        let plans = [
            listener("api:::1:5000", json!({ "handler": { "Http": { "routes": { "Named": "api" } } } })),
            listener(
                OUTBOUND_LISTENER,
                json!({ "matches": { "addresses": ["240.0.0.1"] }, "handler": { "Tcp": { "cluster": "db" } } }),
            ),
            json!({ "Routes": { "name": "api", "hosts": [{ "routes": [{ "action": action }] }] } }),
            json!({ "Cluster": { "name": "v1", "discovery": { "Failover": ["a", "b"] } } }),
        ];
        let dump = Dump::read(&json!({ "configs": [{
            "@type": "type.googleapis.com/praetor.plan.ConfigDump",
            "plans": plans.map(|plan| json!({ "plan": plan })),
            "rejected": [{ "name": "listener/bad", "error_state": { "details": "in use" } }],
        }] }));
        let [api, db] = &dump.upstreams[..] else { panic!("{dump:?}") };
        assert_eq!((api.id.as_str(), api.route.clone()), ("api", Some(("api".to_owned(), true))));
        assert_eq!(Vec::from_iter(&api.clusters), ["v1", "v2"]);
        assert_eq!((db.addresses[0].as_str(), db.clusters.contains("db")), ("240.0.0.1", true));
        assert_eq!((dump.members("v1"), &*dump.refused[0]), (vec!["a", "b"], "listener/bad: in use"));
    }
}
