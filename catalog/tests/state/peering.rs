//! Peerings: their life cycle, imported rows, exports and lookups that fail over.

use crate::support::{any::universe, peers::*, *};
use catalog::{run_query, snapshot, wake_topics};
use std::sync::Arc;
use types::{
    PeerName, SecretToken, Tenancy,
    command::{Command, CommandResponse, Deregister, Register},
    entry::{EntryBody, Redirect, ServiceResolver},
    peering::{PeeringCommand, PeeringQuery, PeeringRows, PeeringState, Remote},
    prepared::{Execute, ExecuteTarget, Executed, Location, PreparedQuery},
    query::{GroupLookup, Query, QueryResult},
    record::CheckServiceNode,
};

const YES: CommandResponse = CommandResponse::Bool(true);
const NO: CommandResponse = CommandResponse::Bool(false);

/// A state with partition `p`, the `team` namespaces, an accepting peering `east` and a dialing peering `west`.
fn world() -> World {
    let mut w = World { store: universe(), index: 1, ..World::default() };
    w.all([accept("east"), dial("west")].map(command));
    w
}

/// Applies a command that must be rejected without changing the state, and returns the error message.
fn refusal(w: &mut World, command: PeeringCommand) -> String {
    let before = w.store.catalog_part();
    let CommandResponse::Refused(text) = w.peering(command) else { panic!("not refused") };
    assert!(w.changes.is_empty() && w.store.catalog_part() == before);
    text.to_string()
}

fn imported(peer: &str, namespace: &str, name: &str) -> Query {
    GroupLookup { service: name.into(), ..Default::default() }
        .at(Tenancy::new("", namespace), PeerName::new(peer))
}

fn rows(w: &World, query: &Query) -> Vec<CheckServiceNode> {
    let QueryResult::ServiceHealth(rows) = w.read(query).0 else { panic!("no rows") };
    rows
}

fn nodes(rows: &[CheckServiceNode]) -> String {
    rows.iter().map(|row| row.node.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn peering_rows(w: &World, query: PeeringQuery) -> PeeringRows {
    let QueryResult::Peering(rows) = w.read(&Query::Peering(query)).0 else { panic!("no rows") };
    rows
}

fn trusted(w: &World, service: Option<&str>) -> Vec<String> {
    let query = PeeringQuery::TrustBundles { partition: "default".into(), service: service.map(Into::into) };
    let PeeringRows::TrustBundles(rows) = peering_rows(w, query) else { panic!("no bundles") };
    rows.iter().map(|bundle| format!("{} {}", bundle.peer, bundle.root_pems.join(" "))).collect()
}

fn virtual_ip(w: &World, peer: &str) -> Option<String> {
    let query =
        Query::VirtualIp { tenancy: Tenancy::default(), peer: PeerName::new(peer), service: "web".into() };
    let QueryResult::VirtualIp(address) = w.read(&query).0 else { panic!("no address") };
    address.map(|address| address.to_string())
}

fn register(r: Register) -> Command {
    Command::Register(Box::new(r))
}

#[test]
fn secrets_are_used_once_and_survive_a_new_token() {
    let mut w = world();
    let secret = SecretToken::new;
    let exchange = |given| PeeringCommand::Exchange {
        id: "east".into(),
        establishment: secret(given),
        pending: secret("stream"),
    };
    let promote = |given| PeeringCommand::Promote {
        id: "east".into(),
        pending: secret(given),
        remote: Remote::default(),
    };
    assert_eq!([promote(""), exchange("wrong"), exchange("first")].map(|c| w.peering(c)), [NO, NO, YES]);
    assert_eq!([exchange("first"), exchange(""), promote("first")].map(|c| w.peering(c)), [NO, NO, NO]);
    assert_eq!([promote("stream"), promote("stream")].map(|c| w.peering(c)), [YES, NO]);
    let mut renewed = peering("east");
    renewed.id = "another".into();
    w.peering(PeeringCommand::Accept { peering: renewed, secret: secret("second") });
    let stored = w.store.peering_secrets("east").unwrap();
    assert_eq!((stored.establishment.expose(), stored.active.expose()), ("second", "stream"));

    let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
    let mut decoded = String::new();
    snapshot::walk(bytes.as_slice(), |seen| decoded += &seen.data().to_string()).unwrap();
    assert!(decoded.contains("east") && !decoded.contains("second") && !decoded.contains("stream"));

    w.peering(PeeringCommand::Terminate { id: "east".into() });
    assert!(w.store.peering_secrets("east").unwrap().active.is_empty());
    assert_eq!(refusal(&mut w, exchange("second")), "peering \"east\" was terminated by the peer");
    assert_eq!(w.peering(PeeringCommand::Purge { id: "east".into(), limit: 1 }), YES);
    assert_eq!(w.store.peering("east").unwrap().state, PeeringState::Terminated);
}

#[test]
fn a_name_keeps_its_role_until_it_is_purged() {
    let mut w = world();
    assert_eq!((universe().format(), w.store.format()), (1, 3));
    assert!(
        refusal(&mut w, dial("east"))
            .ends_with("\"east\"; there is an existing peering expecting to be dialed")
    );
    assert!(refusal(&mut w, accept("west")).ends_with("\"west\"; there is already an established peering"));
    let secret = PeeringCommand::SetStreamSecret { id: "east".into(), secret: SecretToken::new("s") };
    assert!(refusal(&mut w, secret).contains("not the dialer"));
    let mut elsewhere = peering("north");
    elsewhere.partition = "gone".into();
    let elsewhere = PeeringCommand::Accept { peering: elsewhere, secret: SecretToken::new("s") };
    assert_eq!(refusal(&mut w, elsewhere), "Partition \"gone\" does not exist");

    let purge = || PeeringCommand::Purge { id: "east".into(), limit: 9 };
    assert!(refusal(&mut w, purge()).contains("in use"));
    w.all([delete("east"), delete("unknown")].map(command));
    for late in [accept("east"), bundle("east", "a.consul", "A"), import("east", "", "web", vec![], &[])] {
        assert_eq!(refusal(&mut w, late), "cannot write to peering that is marked for deletion");
    }
    w.all([purge(), dial("east")].map(command));
}

#[test]
fn a_peer_cannot_add_roots_to_the_trust_domain_of_another() {
    let mut w = world();
    w.all([command(bundle("east", "a.consul", "A"))]);
    assert!(refusal(&mut w, bundle("west", "A.consul", "forged")).contains("belongs to peer \"east\""));
    // Two peerings may share a trust domain if they present the same roots, as when both lead to one remote cluster.
    w.all([command(bundle("west", "a.consul", "A"))]);
    assert_eq!(w.peering(bundle("west", "a.consul", "forged")), NO);
    assert_eq!(w.peering(bundle("east", "a.consul", "B")), NO);
    assert_eq!(trusted(&w, None), ["east A", "west A"]);
    w.all([command(bundle("west", "a.consul", "B"))]);
    assert_eq!(trusted(&w, None), ["east B", "west B"]);
    assert_eq!(w.store.peering("east").unwrap().peer_ca_pems, ["B"]);

    let config = types::ca::CaConfig { cluster_id: "own".into(), ..Default::default() };
    w.all([Command::CaSet { expect_index: 0, config, state: Default::default(), roots: vec![] }]);
    assert!(refusal(&mut w, bundle("west", "OWN.consul", "forged")).contains("belongs to this cluster"));
}

#[test]
fn imports_write_only_rows_of_their_peer() {
    let mut w = world();
    w.ok(checked(with(node("n1", 1), service("web")), check("c", "web", "passing")));
    let local = |w: &World| {
        let address = Query::ByAddress { address: [10, 9, 9, 9].into() };
        (w.health("web"), w.read(&Query::Usage).0, w.read(&address).0)
    };
    let before = local(&w);
    let mut forged = instance("n1", "other", "");
    Arc::make_mut(&mut forged.node).peer = PeerName::new("west");
    Arc::make_mut(&mut forged.service).tenancy = Tenancy::new("p", "team");
    w.all([command(import("east", "theirs", "web", vec![forged], &[]))]);
    assert_eq!(local(&w), before);
    let found = rows(&w, &imported("east", "theirs", "web"));
    let (row, check) = (&found[0], &found[0].checks[0]);
    assert_eq!([&row.node.peer, &row.service.peer, &check.peer].map(PeerName::as_str), ["east"; 3]);
    assert_eq!((&row.service.tenancy, check.status.as_str()), (&Tenancy::new("", "theirs"), "critical"));

    let partly_bad =
        import("east", "", "db", vec![instance("n2", "db", "passing"), instance("", "db", "")], &[]);
    assert_eq!(refusal(&mut w, partly_bad), "cannot import service \"db\": an instance has no node name");

    let east = || PeerName::new("east");
    assert!(w.store.admit(&register(Register { peer: east(), ..node("n1", 0) })).is_err());
    let deregister = |peer| Command::Deregister(Deregister { node: "n1".into(), peer, ..Default::default() });
    assert!(w.store.admit(&deregister(east())).is_err());
    assert_eq!(w.store.admit(&deregister(PeerName::new("unknown"))), Ok(()));
}

#[test]
fn imports_replace_checks_and_remove_empty_nodes() {
    let mut w = world();
    let mut first = instance("n1", "web", "passing");
    first.checks.extend([check("extra", "web", "critical"), check("node", "", "critical")].map(Arc::new));
    w.all([command(import("east", "", "web", vec![first], &[]))]);
    assert_eq!(rows(&w, &imported("east", "", "web"))[0].checks.len(), 3);
    let with_id = |node| {
        let mut row = instance(node, "web", "passing");
        Arc::make_mut(&mut row.node).id = "same".into();
        row
    };
    w.all([command(import("east", "", "web", vec![with_id("n1"), with_id("n2")], &[]))]);
    let found = rows(&w, &imported("east", "", "web"));
    assert_eq!(
        found.iter().map(|r| (r.node.id.as_str(), r.checks.len())).collect::<Vec<_>>(),
        [("", 1), ("same", 1)]
    );
    w.all([command(import("east", "", "web", vec![with_id("n2")], &[]))]);
    assert!(w.changes.is_empty());

    w.all(
        [
            import("east", "", "db", vec![instance("n1", "db", "")], &[]),
            import("east", "", "web", vec![], &["n1", "n2"]),
        ]
        .map(command),
    );
    let exists = |node| w.store.node(&Tenancy::default(), &PeerName::new("east"), node).is_some();
    assert_eq!((exists("n1"), exists("n2")), (true, false));
    assert_eq!(w.store.imported_services(&peering("east")), [("default".into(), "db".into())]);
}

#[test]
fn a_purge_leaves_no_row_table_or_virtual_ip() {
    let mut w = world();
    let sidecar = |peer| {
        import(peer, "", "web-sidecar-proxy", vec![instance("gw", "web-sidecar-proxy", "passing")], &[])
    };
    let many = (0..10_000).map(|n| instance(&format!("n{}", n / 2), &format!("i{n}"), "warning")).collect();
    w.all(
        [sidecar("east"), sidecar("west"), import("east", "theirs", "db", many, &[]), delete("east")]
            .map(command),
    );
    assert_eq!(
        [virtual_ip(&w, "east"), virtual_ip(&w, "west"), virtual_ip(&w, "")],
        [Some("240.0.0.1".into()), Some("240.0.0.2".into()), None]
    );
    let index = w.read(&imported("east", "theirs", "db")).1;
    assert_eq!(w.peering(PeeringCommand::Purge { id: "east".into(), limit: 10_000 }), NO);
    assert_eq!(w.store.imported_instance_count(&peering("east")), 1);
    assert_eq!(w.peering(PeeringCommand::Purge { id: "east".into(), limit: 1 }), YES);
    assert!(w.read(&imported("east", "theirs", "db")).1 > index);
    assert_eq!(virtual_ip(&w, "east"), None);
    let state = format!("{:?}", w.store);
    assert!(state.contains("west") && !state.contains("east") && !state.contains("default/theirs"));
}

#[test]
fn wildcards_and_groups_are_expanded() {
    let mut w = world();
    let team = Register { tenancy: Tenancy::new("", "team"), ..node("n1", 1) };
    let local = [service("web"), proxy("web-sidecar-proxy", "web"), service("consul"), service("db")];
    w.all(local.map(|s| register(with(node("n1", 1), s))));
    let redirect = Some(Redirect { service: "hidden".into(), ..Default::default() });
    let resolver = EntryBody::ServiceResolver(Box::new(ServiceResolver { redirect, ..Default::default() }));
    w.all([
        register(with(team, service("db"))),
        command(import("west", "", "theirs", vec![instance("n1", "theirs", "passing")], &[])),
        command(bundle("east", "a.consul", "A")),
        command(bundle("west", "b.consul", "B")),
        entry("default", "alias", resolver),
        group(&["west", "ap:p", "ap:default"], false, false),
        exports(
            "default",
            &[("", "*", "east"), ("*", "db", "sg:group"), ("", "Consul", "west"), ("", "later", "ap:p")],
        ),
    ]);
    let query = PeeringQuery::Exports { partition: "default".into() };
    let PeeringRows::Exports(all) = peering_rows(&w, query.clone()) else { panic!("no exports") };
    let shown = all
        .iter()
        .map(|e| format!("{:?}/{} {:?} {:?} {}", e.tenancy, e.service, e.peers, e.partitions, e.in_mesh));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            r#"default/default/alias ["east"] [] true"#,
            r#"default/default/db ["east", "west"] ["p"] false"#,
            r#"default/default/later [] ["p"] false"#,
            r#"default/default/web ["east"] [] true"#,
            r#"default/team/db ["west"] ["p"] false"#,
        ]
    );
    let PeeringRows::Imports(all) = peering_rows(&w, PeeringQuery::Imports { partition: "p".into() }) else {
        panic!("no imports")
    };
    assert_eq!(all.iter().map(|i| i.service.as_str()).collect::<Vec<_>>(), ["db", "later", "db"]);
    assert_eq!(
        ["DB", "web"].map(|s| w.store.is_exported_to_partition(&Tenancy::default(), s, "p")),
        [true, false]
    );

    let topics = wake_topics(&w.store, &Query::Peering(query), false);
    w.ok(with(node("n2", 2), service("web")));
    assert!(!topics.iter().any(|topic| w.changes.touches(topic)), "another instance changes no export");

    w.all([exports("default", &[("", "alias", "west")])]);
    assert_eq!((trusted(&w, Some("hidden")), trusted(&w, Some("web"))), (vec!["west B".to_owned()], vec![]));
}

/// Builds a state in which `web` is critical locally and at peer `east`, and passing at peer `west` and in partition `p`.
fn members() -> World {
    let mut w = world();
    w.all([
        register(checked(with(node("local", 1), service("web")), check("c", "web", "critical"))),
        register(with(Register { tenancy: Tenancy::new("p", ""), ..node("in-p", 2) }, service("web"))),
        command(import("east", "", "web", vec![instance("in-east", "web", "critical")], &[])),
        command(import("west", "", "web", vec![instance("in-west", "web", "passing")], &[])),
        group(&["east", "ap:p", "west"], true, false),
    ]);
    w
}

#[test]
fn a_group_lookup_answers_from_the_first_healthy_member() {
    let mut w = members();
    let found = |w: &World, group: &str| {
        let lookup = GroupLookup { group: group.into(), service: "web".into(), ..Default::default() };
        nodes(&rows(w, &Query::GroupHealth(Box::new(lookup))))
    };
    assert_eq!(["group", "", "unknown"].map(|group| found(&w, group)), ["in-west", "local", ""]);
    w.all([exports("p", &[("", "web", "ap:default")]), group(&["east", "ap:p", "west"], false, true)]);
    assert_eq!(["group", ""].map(|group| found(&w, group)), ["in-p", "in-p"]);
    w.ok(checked(node("local", 1), check("c", "web", "warning")));
    assert_eq!(["group", ""].map(|group| found(&w, group)), ["in-p", "local"]);
}

#[test]
fn prepared_queries_reach_members_and_exported_services() {
    let mut w = members();
    let run = |w: &World, target| -> Executed {
        let query = Query::Execute(Box::new(Execute::new(target)));
        let QueryResult::Executed(found) = run_query(&w.store, &query, &[]).0 else { panic!("not executed") };
        *found
    };
    let mut query = PreparedQuery { id: "q".into(), name: "q-".into(), ..PreparedQuery::default() };
    query.template.kind = "name_prefix_match".into();
    (query.service.service, query.service.sameness_group) = ("web".into(), "group".into());
    query.service.peer = "${name.suffix}".into();
    w.all([Command::PreparedQuerySet { query: Box::new(query.clone()), create: true }]);
    let found = run(&w, ExecuteTarget::Named("q-".into()));
    assert_eq!((nodes(&found.nodes).as_str(), found.peer.as_str(), found.failovers), ("in-west", "west", 2));
    assert_eq!(run(&w, ExecuteTarget::Named("q-p\0\0".into())).query, None);

    query.service.set_location(Location::new(&Tenancy::new("p", ""), "".into()));
    assert_eq!(Command::PreparedQuerySet { query: Box::new(query.clone()), create: true }.facts().format, 3);
    let failover =
        ExecuteTarget::Exported { query: types::codec::encode(&query).unwrap(), consumer: "default".into() };
    assert_eq!(nodes(&run(&w, failover.clone()).nodes), "");
    w.all([exports("p", &[("", "*", "ap:default")])]);
    assert_eq!(nodes(&run(&w, failover).nodes), "in-p");
}
