//! Sameness groups in discovery chains, exports and intentions, and the rules for exported chains.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{Chain, EntryIndex, ExportValidator, Node, Request, compile},
    sameness::{Member, expand_sources},
};
use std::sync::Arc;
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryBody},
};

fn entry(kind: &str, name: &str, mut fields: Json) -> Arc<ConfigEntry> {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    Arc::new(api::entry::decode(&fields).unwrap())
}

fn group(default: bool, include_local: bool) -> Arc<ConfigEntry> {
    let members = json!([{ "Peer": "West" }, { "Partition": "standby" }]);
    let fields = json!({ "DefaultForFailover": default, "IncludeLocal": include_local, "Members": members });
    entry("sameness-group", "all", fields)
}

fn resolver(fields: Json) -> Arc<ConfigEntry> {
    entry("service-resolver", "web", fields)
}

fn chain(entries: &[Arc<ConfigEntry>]) -> Chain {
    let request =
        Request { service: "web", datacenter: "dc1", trust_domain: "t", overrides: &Default::default() };
    compile(&View::new(&EntryIndex::new(entries), &Tenancy::default()), &request).unwrap()
}

/// The primary target of `web`, then its failover targets.
fn targets(entries: &[Arc<ConfigEntry>]) -> Vec<String> {
    let chain = chain(entries);
    let Node::Resolver(node) = &chain.nodes[&chain.start] else { panic!("{chain:?}") };
    [&node.target].into_iter().chain(&node.failover).map(ToString::to_string).collect()
}

const LOCAL: &str = "web.default.default.dc1";
const WEST: &str = "web.default.default.external.west";
const STANDBY: &str = "web.default.standby.dc1";

#[test]
fn the_default_group_applies_unless_a_resolver_decides() {
    assert_eq!(targets(&[group(false, true)]), [LOCAL]);
    assert_eq!(targets(&[group(true, true)]), [LOCAL, WEST, STANDBY]);
    let own = resolver(json!({ "Failover": { "*": { "Datacenters": ["dc2"] } } }));
    assert_eq!(targets(&[group(true, true), own]), [LOCAL, "web.default.default.dc2"]);
    let away = resolver(json!({ "Redirect": { "Datacenter": "dc2" } }));
    assert_eq!(targets(&[group(true, true), away]), ["web.default.default.dc2"]);
    let external = entry("service-defaults", "web", json!({ "ExternalSNI": "web.example" }));
    assert_eq!(targets(&[group(true, true), external]), [LOCAL]);
}

#[test]
fn a_resolver_fails_over_or_redirects_to_a_group() {
    let failover = resolver(json!({ "Failover": { "*": { "SamenessGroup": "ALL" } } }));
    let redirect = resolver(json!({ "Redirect": { "SamenessGroup": "all" } }));
    assert_eq!(targets(&[group(false, false), failover.clone()]), [LOCAL, WEST, STANDBY]);
    assert_eq!(targets(&[group(false, false), redirect.clone()]), [WEST, STANDBY]);
    // The `standby` partition redirects to its own sameness group, which leads back to the `default` partition.
    let theirs = resolver(json!({ "Partition": "standby", "Redirect": { "SamenessGroup": "all" } }));
    let back = json!({ "Partition": "standby", "Members": [{ "Partition": "default" }] });
    let all = [group(false, true), redirect.clone(), theirs, entry("sameness-group", "all", back)];
    assert_eq!(targets(&all), [LOCAL, WEST, STANDBY]);
    // Resolvers are replicated but sameness groups are not, so a secondary datacenter may lack the group.
    assert_eq!((targets(&[failover]), targets(&[redirect])), (vec![LOCAL.into()], vec![LOCAL.into()]));
}

#[test]
fn a_member_with_another_protocol_is_left_out() {
    let http = entry("service-defaults", "web", json!({ "Protocol": "http" }));
    assert_eq!(targets(&[group(true, true), http]), [LOCAL, WEST]);
}

#[test]
fn a_peer_has_no_subsets_and_serves_one_partition() {
    let fields = json!({ "DefaultSubset": "v1", "Subsets": { "v1": { "Filter": "Service.Meta.v == 1" } } });
    let exports = json!({ "Services": [{ "Name": "web", "Consumers": [{ "SamenessGroup": "all" }] }] });
    let entries = vec![group(true, true), resolver(fields), entry("exported-services", "default", exports)];
    let chain = chain(&entries);
    let (local, west) = (&chain.targets["v1.web.default.default.dc1"], &chain.targets[WEST]);
    assert!(west.subset.is_empty() && west.instances.filter.is_empty());
    assert!(local.is_open_to("standby") && !west.is_open_to("standby") && west.is_open_to("default"));
    let consumers = View::new(&entries, &Tenancy::default()).consumers("web");
    assert_eq!(consumers, [Member::Partition("standby".into()), Member::Peer("west".into())].into());
}

#[test]
fn an_explicit_source_wins_over_a_group_and_deny_among_groups() {
    let sources = json!({ "Sources": [
        { "Name": "web", "SamenessGroup": "all", "Action": "allow" },
        { "Name": "WEB", "Peer": "west", "Action": "deny" },
        { "Name": "web", "SamenessGroup": "spare", "Action": "deny" },
        { "Name": "api", "SamenessGroup": "missing", "Action": "allow" },
    ] });
    let intentions = entry("service-intentions", "db", sources);
    let EntryBody::ServiceIntentions(body) = &intentions.body else { panic!() };
    let spare = entry("sameness-group", "spare", json!({ "Members": [{ "Partition": "standby" }] }));
    let expanded = |include_local| {
        let entries = vec![group(false, include_local), spare.clone()];
        let sources = expand_sources(&View::new(&entries, &Tenancy::default()), &body.sources);
        assert!(sources.iter().all(|s| s.sameness_group.is_empty()));
        sources.iter().map(|s| format!("{}{}:{}", s.peer, s.partition, s.action)).collect::<Vec<_>>()
    };
    assert_eq!(expanded(false), ["west:deny", "standby:deny"]);
    assert_eq!(expanded(true), ["west:deny", "standby:deny", ":allow"]);
}

#[test]
fn an_exported_chain_stays_in_its_partition() {
    let check = |entries: Vec<Arc<ConfigEntry>>| {
        let checked = ExportValidator::default().check(&View::new(&entries, &Tenancy::default()), "web");
        checked.err().map(String::from).unwrap_or_default().replace("peer exported service \"web\" ", "")
    };
    let failover = |to: Json| json!({ "Failover": { "*": { "Targets": [to] } } });
    for (fields, expected) in [
        (json!({ "Redirect": { "Datacenter": "dc1" } }), "contains cross-datacenter resolver redirect"),
        (
            json!({ "Redirect": { "Service": "web", "Peer": "west" } }),
            "contains cross-peer resolver redirect",
        ),
        (json!({ "Redirect": { "SamenessGroup": "all" } }), "contains cross-peer resolver redirect"),
        (
            json!({ "Redirect": { "Service": "web", "Partition": "p" } }),
            "contains cross-partition resolver redirect",
        ),
        (failover(json!({ "Datacenter": "dc2" })), "contains cross-datacenter failover"),
        (failover(json!({ "Peer": "west" })), ""),
        (json!({ "Redirect": { "Service": "api" } }), ""),
    ] {
        assert_eq!(check(vec![group(true, false), resolver(fields)]), expected);
    }
    let mut entries = vec![
        entry("proxy-defaults", "global", json!({ "Config": { "protocol": "http" } })),
        entry("service-router", "web", json!({ "Routes": [{ "Destination": { "Service": "canary" } }] })),
        entry("service-splitter", "canary", json!({ "Splits": [{ "Weight": 100, "Service": "far" }] })),
    ];
    assert_eq!(check(entries.clone()), "");
    entries.push(entry(
        "service-resolver",
        "far",
        json!({ "Redirect": { "Service": "far", "Peer": "west" } }),
    ));
    assert_eq!(check(entries), "contains cross-peer resolver redirect");
}
