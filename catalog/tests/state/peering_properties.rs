//! Property tests of the state store, on random command sequences that consist mostly of peering commands.

use crate::{
    properties::{check_snapshot_at, check_waiters},
    support::{
        any::{SERVICES, a_deregister, a_register, an_entry},
        peers::*,
    },
};
use proptest::{collection::vec, prelude::*, sample::select};
use std::sync::Arc;
use types::{
    PeerName, Tenancy,
    command::Command,
    peering::{PeeringCommand, PeeringQuery},
    query::{GroupLookup, Query, ServiceLookup},
};

const PEERS: [&str; 2] = ["east", "west"];
const NAMESPACES: [&str; 2] = ["default", "theirs"];

fn an_import() -> impl Strategy<Value = PeeringCommand> {
    let nodes = || select(&["n1", "N1", "n2"][..]);
    let set =
        vec((nodes(), select(&["passing", "critical"][..]), select(&["", "id"][..]), any::<bool>()), 0..3);
    let names = select(&["web", "web-sidecar-proxy"][..]);
    (select(&PEERS[..]), select(&NAMESPACES[..]), names, set, vec(nodes(), 0..3)).prop_map(
        |(peer, namespace, name, set, remove)| {
            let set = set.into_iter().map(|(node, status, id, node_check)| {
                let mut row = instance(node, name, status);
                Arc::make_mut(&mut row.node).id = id.into();
                row.checks.extend(node_check.then(|| Arc::new(crate::support::check("node", "", status))));
                row
            });
            import(peer, namespace, name, set.collect(), &remove)
        },
    )
}

fn a_step() -> impl Strategy<Value = PeeringCommand> {
    (select(&PEERS[..]), 0..9u8, select(&["a", "b"][..]), select(&SERVICES[..])).prop_map(
        |(id, step, word, name)| match step {
            0 => accept(id),
            1 => dial(id),
            2 => delete(id),
            3 => PeeringCommand::Terminate { id: id.into() },
            4 | 5 => PeeringCommand::Purge { id: id.into(), limit: 2 },
            6 => PeeringCommand::SetImportedNames {
                id: id.into(),
                names: vec![("default".into(), name.into())],
            },
            _ => bundle(id, word, name),
        },
    )
}

fn an_export() -> impl Strategy<Value = Command> {
    let consumers = || select(&["east", "west", "ap:p", "ap:default"][..]);
    let to = prop_oneof![3 => consumers(), 1 => Just("sg:group")];
    let listed = (select(&["", "team", "*"][..]), select(&["*", "web", "db"][..]), to);
    prop_oneof![
        (select(&["default", "p"][..]), vec(listed, 0..3))
            .prop_map(|(partition, all)| exports(partition, &all)),
        (vec(consumers(), 0..3), any::<(bool, bool)>())
            .prop_map(|(all, (local, failover))| group(&all, local, failover)),
    ]
}

fn a_history() -> impl Strategy<Value = Vec<Command>> {
    let one = prop_oneof![
        4 => an_import().prop_map(command),
        3 => a_step().prop_map(command),
        2 => an_export(),
        3 => a_register(),
        2 => a_deregister(),
        1 => an_entry(),
    ];
    vec(one, 1..50)
        .prop_map(|rest| [accept("east"), dial("west")].map(command).into_iter().chain(rest).collect())
}

fn queries() -> Vec<Query> {
    let mut all = Vec::new();
    for name in ["default", "p"] {
        let partition = || name.into();
        all.extend(
            [
                PeeringQuery::Peerings { partition: partition(), name: None },
                PeeringQuery::TrustBundles { partition: partition(), service: None },
                PeeringQuery::TrustBundles { partition: partition(), service: Some("web".into()) },
                PeeringQuery::Exports { partition: partition() },
                PeeringQuery::Imports { partition: partition() },
            ]
            .map(Query::Peering),
        );
    }
    for namespace in ["default", "theirs", "team"] {
        let (t, peer) = (|| Tenancy::new("", namespace), || PeerName::new("east"));
        let names = Query::Services { tenancy: t(), peer: peer() };
        all.extend([
            Query::AllNamespaces { partition: "default".into(), query: Box::new(names.clone()) },
            names,
            Query::Nodes { tenancy: t(), peer: peer() },
            Query::NodeServices { tenancy: t(), peer: peer(), node: "n1".into() },
            Query::NodeChecks { tenancy: t(), peer: peer(), node: "n1".into() },
            Query::ChecksInState { tenancy: t(), peer: peer(), state: "critical".into() },
            Query::VirtualIp { tenancy: t(), peer: peer(), service: "web".into() },
            Query::PeerInstances { tenancy: t(), peer: Some(peer()) },
            Query::PeerInstances { tenancy: t(), peer: None },
        ]);
        for (group, lookup) in [("", ServiceLookup::Plain), ("group", ServiceLookup::Connect)] {
            let lookup = GroupLookup {
                tenancy: t(),
                group: group.into(),
                service: "web".into(),
                lookup,
                ..Default::default()
            };
            all.extend([lookup.at(t(), peer()), Query::GroupHealth(Box::new(lookup))]);
        }
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn blocking_queries_see_every_change(commands in a_history()) {
        check_waiters(&commands, &queries())?;
    }

    #[test]
    fn a_snapshot_changes_nothing(commands in a_history(), cut in any::<prop::sample::Index>()) {
        check_snapshot_at(&commands, cut.index(commands.len()))?;
    }
}
