//! Tests that a blocking query is woken only if its result changes. [`COARSE`] lists the known exceptions.
//!
//! The random command sequences have fixed seeds. The test therefore fails on an unused exception as well as on an unlisted wakeup.
//! `properties.rs` tests for missed wakeups.

use crate::support::{
    any::{a_command, universe, variant},
    asked::queries,
};
use catalog::{ApplyCtx, ChangeSet, Store, Topic, run_query, topics_of};
use proptest::{
    collection::vec,
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use std::collections::BTreeMap;
use types::{
    Str,
    command::Command,
    query::{Query, QueryResult, ServiceLookup},
};

/// The number of random command sequences, and the maximum length of each.
const HISTORIES: usize = 400;
const COMMANDS: usize = 40;
/// A placeholder topic name. It is reported when a query's index advanced although none of its topics woke it.
const INDEX: &str = "(index)";

/// An accepted spurious wakeup: the query kinds (see [`kind`]), the topic and the reason.
struct Coarse {
    reads: &'static [&'static str],
    topics: &'static [&'static str],
    why: &'static str,
}

const COARSE: &[Coarse] = &[
    Coarse {
        reads: &[
            "Nodes by metadata",
            "Services by metadata",
            "ServiceNodes by metadata",
            "ServiceNodes of some",
            "ServiceNodes of some by metadata",
            "ServiceHealth by metadata",
            "ServiceHealth of some",
            "ServiceHealth of some by metadata",
            "ServiceChecks by metadata",
            "ChecksInState by metadata",
            "ChecksInState of no known state by metadata",
        ],
        topics: &["Nodes", "ServiceRows", "Service", "Checks", "CheckState"],
        why: "who wants some of the rows waits for all of them, and has their index: as in Consul",
    },
    Coarse {
        reads: &["ServiceNodes", "ServiceChecks"],
        topics: &["Service"],
        why: "a name has one index for its instances, their nodes and their checks: as in Consul",
    },
    Coarse {
        reads: &["ServiceNames"],
        topics: &["ServiceNames"],
        why: "the names share their index with the tags; a change query goes on waiting if no name is new",
    },
    Coarse {
        reads: &["KvKeys"],
        topics: &["KvPrefix"],
        why: "a listing of keys has the index of the prefix, which moves with the values: as in Consul",
    },
    Coarse {
        reads: &["KindHealth", "KindHealth by metadata", "Instances", "Instances by metadata"],
        topics: &["ServiceRows", "Checks"],
        why: "instances of names that are not known beforehand",
    },
    Coarse {
        reads: &[
            "ServiceNodes of gateways",
            "ServiceNodes of gateways by metadata",
            "ServiceHealth of gateways",
            "ServiceHealth of gateways by metadata",
        ],
        topics: &["Addresses", "Checks", "EveryConfigKind"],
        why: "a gateway may be anybody's, and its name is not known beforehand; few ask for gateways",
    },
    Coarse {
        reads: &["Intentions"],
        topics: &["ConfigKind", "EveryConfigKind"],
        why: "intentions change seldom, and one for all concerns every service",
    },
    Coarse {
        reads: &["Chain", "VirtualIp"],
        topics: &["VirtualIp"],
        why: "a service has one index for the address that it was given and those of operators, which few set",
    },
    Coarse {
        reads: &["Chain", "Merged"],
        topics: &["EveryConfigKind", "Service", INDEX],
        why: "which entries count follows from the entries, and these change seldom",
    },
    Coarse {
        reads: &[
            "ServiceHealth in the mesh",
            "ServiceHealth in the mesh by metadata",
            "ServiceNodes in the mesh",
            "ServiceNodes in the mesh by metadata",
        ],
        topics: &["EveryConfigKind", "Connect"],
        why: "terminating gateways stand for services that their entries name, and change seldom",
    },
    Coarse {
        reads: &["GatewayServices"],
        topics: &["ConfigKind", "EveryConfigKind", "Addresses"],
        why: "what a gateway shows follows from all entries of several kinds and all names; few ask",
    },
    Coarse {
        reads: &["NodeChecks", "NodeServices", "NodeServices by id"],
        topics: &["NodeChecks", "NodeServices"],
        why: "a node is one row with one index for what is on it in all namespaces",
    },
    Coarse {
        reads: &["NodeServices by id"],
        topics: &["Nodes", "ServiceRows", INDEX],
        why: "which node the beginning of an id means depends on all nodes; agents ask by name",
    },
    Coarse {
        reads: &["ByAddress"],
        topics: &["Addresses"],
        why: "asked for by DNS alone, which never waits",
    },
    Coarse {
        reads: &["Usage", "Overview"],
        topics: &["Addresses", "Checks"],
        why: "counts over the whole catalog, read by operators only",
    },
    Coarse {
        reads: &["Partitions", "Partitions one", "PartitionDetails", "Namespaces", "Namespaces one"],
        topics: &["Tenancies"],
        why: "one index for all of them; written by operators only",
    },
    Coarse {
        reads: &["KvKeys", "KvList"],
        topics: &[INDEX],
        why: "forgetting deletions raises the index of prefixes, so that none goes back; nobody is woken by it",
    },
    Coarse {
        reads: &["PreparedQueries one"],
        topics: &["PreparedQueries"],
        why: "one topic for all of them; written by operators only",
    },
    Coarse {
        reads: &["FederationState"],
        topics: &["FederationStates"],
        why: "one topic for all datacenters; who waits for one mostly waits for all",
    },
    Coarse {
        reads: &["Coordinates", "Deadlines"],
        topics: &[INDEX],
        why: "one index for all partitions, or all sessions; nobody is woken by it",
    },
    Coarse {
        reads: &["AllNamespaces"],
        topics: &["Addresses", "Checks", "EveryConfigKind", "ConfigEntries", "Acl"],
        why: "the namespaces are not known beforehand; only controllers ask",
    },
    Coarse {
        reads: &["Peering"],
        topics: &["EveryConfigKind", "ServiceKinds", INDEX],
        why: "exports follow from several kinds of entries and from which services exist; further instances wake nobody",
    },
    Coarse {
        reads: &["PeerInstances", "GroupHealth"],
        topics: &["Addresses", "Checks", "EveryConfigKind"],
        why: "the peers and members are not known beforehand; `wake_topics` narrows a group to its members",
    },
    Coarse {
        reads: &["Acl"],
        topics: &["Acl", INDEX],
        why: "one index for each kind of object, and rows show the names of what they refer to; few ask",
    },
];

fn topic(of: &Topic) -> String {
    match of {
        Topic::TableTopic(whole) => variant(whole),
        other => variant(other),
    }
}

fn kind(query: &Query, meta: &[(Str, Str)]) -> String {
    let how = match query {
        Query::ServiceHealth { lookup: ServiceLookup::Ingress | ServiceLookup::ApiGateway, .. }
        | Query::ServiceNodes { lookup: ServiceLookup::Ingress | ServiceLookup::ApiGateway, .. } => {
            " of gateways"
        }
        Query::ServiceHealth { lookup: ServiceLookup::Connect, .. }
        | Query::ServiceNodes { lookup: ServiceLookup::Connect, .. } => " in the mesh",
        Query::ServiceHealth { tags, passing_only, .. } if *passing_only || !tags.is_empty() => " of some",
        Query::ServiceNodes { tags, .. } if !tags.is_empty() => " of some",
        Query::NodeServices { node, .. } if node.as_str() == "ab" || node.as_str() == "b0000000" => " by id",
        Query::PreparedQueries { id: Some(_) } | Query::Partitions { name: Some(_) } => " one",
        Query::Namespaces { name: Some(_), .. } | Query::Coordinates { node: Some(_), .. } => " one",
        Query::ChecksInState { state, .. } if state.as_str() == "odd" => " of no known state",
        _ => "",
    };
    let meta = if meta.is_empty() { "" } else { " by metadata" };
    format!("{}{how}{meta}", variant(query))
}

/// Whether the query supports filtering by node metadata.
fn takes_meta(query: &Query) -> bool {
    matches!(
        query,
        Query::Nodes { .. }
            | Query::Services { .. }
            | Query::ServiceNodes { .. }
            | Query::ServiceHealth { .. }
            | Query::ServiceChecks { .. }
            | Query::ChecksInState { .. }
            | Query::KindHealth { .. }
            | Query::Instances { .. }
    )
}

/// Whether the command contains several writes, which could cancel each other out. The test checks such writes individually instead.
fn is_compound(command: &Command) -> bool {
    match command {
        Command::Batch(_) | Command::Txn { .. } | Command::ReplicateFederationStates { .. } => true,
        Command::CoordinateUpdates(rows) => rows.len() > 1,
        Command::Register(r) => r.checks.len() > 1,
        _ => false,
    }
}

fn is_absent(result: &QueryResult) -> bool {
    match result {
        QueryResult::Kv(found) => found.is_none(),
        QueryResult::ConfigEntry(found) => found.is_none(),
        QueryResult::FederationState(found) => found.is_none(),
        QueryResult::NodeServices(found) => found.is_none(),
        QueryResult::NodeState(found) => found.node.is_none(),
        QueryResult::VirtualIp(found) => found.is_none(),
        QueryResult::KvList(rows) => rows.is_empty(),
        QueryResult::KvKeys(rows) => rows.is_empty(),
        QueryResult::Checks(rows) => rows.is_empty(),
        QueryResult::Sessions(rows) => rows.is_empty(),
        QueryResult::Coordinates(rows) => rows.is_empty(),
        QueryResult::ServiceNodes(rows) => rows.is_empty(),
        QueryResult::ServiceHealth(rows) => rows.is_empty(),
        QueryResult::GatewayServices(rows) => rows.is_empty(),
        _ => false,
    }
}

#[derive(Default, Clone, Copy)]
struct Count {
    needless: usize,
    needed: usize,
}

/// Returns commands that reap a tombstone newer than a key under another prefix. Random sequences rarely produce that case.
fn reaping() -> Vec<Command> {
    use types::command::KvOp;
    let set = |key: &str| KvOp::Set { key: key.into(), value: Default::default(), flags: 0 };
    let ops = [set("a"), set("z"), KvOp::Delete { key: "z".into() }];
    let writes = ops.map(|op| Command::Kv { tenancy: Default::default(), op });
    writes.into_iter().chain([Command::ReapTombstones { up_to: 10 }]).collect()
}

#[test]
fn no_query_is_woken_spuriously() {
    let meta: [(Str, Str); 1] = [("zone".into(), "a".into())];
    let plain = queries().into_iter().map(|q| (q, &[][..]));
    let narrowed = queries().into_iter().filter(takes_meta).map(|q| (q, &meta[..]));
    let reads: Vec<_> = plain.chain(narrowed).collect();
    let mut runner =
        TestRunner::new_with_rng(Config::default(), TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    // Counts by query kind, topic and command.
    let mut counts = BTreeMap::<(String, String, String), Count>::new();
    let random =
        (0..HISTORIES).map(|_| vec(a_command(), 1..COMMANDS).new_tree(&mut runner).unwrap().current());
    for commands in random.chain([reaping()]) {
        let mut store = universe();
        let read =
            |store: &Store| Vec::from_iter(reads.iter().map(|(query, meta)| run_query(store, query, meta)));
        let mut results = read(&store);
        for (i, command) in commands.iter().enumerate() {
            let mut changes = ChangeSet::new();
            let index = i as u64 + 2;
            store.apply(&ApplyCtx { index, proposed_at_ms: index }, command, &mut changes);
            let before = std::mem::replace(&mut results, read(&store));
            if is_compound(command) {
                continue;
            }
            for ((query, meta), ((old, old_index), (new, new_index))) in
                reads.iter().zip(before.iter().zip(&results))
            {
                let mut by: Vec<_> = topics_of(query, !meta.is_empty())
                    .iter()
                    .filter(|t| changes.touches(t))
                    .map(topic)
                    .collect();
                // Count an index that advanced without a wakeup, unless the object is missing. A missing object reports the index of the
                // last deletion, which may advance that way.
                if by.is_empty() && new_index > old_index && !is_absent(new) {
                    by.push(INDEX.to_owned());
                }
                for topic in by {
                    let count = counts.entry((kind(query, meta), topic, variant(command))).or_default();
                    if old != new { count.needed += 1 } else { count.needless += 1 }
                }
            }
        }
    }
    let mut report = String::new();
    let mut lines = BTreeMap::<(&str, &str), Vec<String>>::new();
    for ((query, topic, command), Count { needless, needed }) in &counts {
        if *needless > 0 {
            lines
                .entry((query, topic))
                .or_default()
                .push(format!("{command} {needless} of {}", needless + needed));
        }
    }
    let listed =
        |read: &str, topic: &str| COARSE.iter().any(|c| c.reads.contains(&read) && c.topics.contains(&topic));
    for ((read, topic), by) in lines.iter().filter(|((read, topic), _)| !listed(read, topic)) {
        report += &format!("\n{read}: woken by {topic} without need: {}", by.join(", "));
    }
    for Coarse { reads, topics, why } in COARSE {
        let met = |read: &str, topic: &str| lines.contains_key(&(read, topic));
        for read in reads.iter().filter(|r| !topics.iter().any(|t| met(r, t))) {
            report += &format!("\n{read}: not woken without need any more, take it off the list ({why})");
        }
        for topic in topics.iter().filter(|t| !reads.iter().any(|r| met(r, t))) {
            report += &format!("\n{topic}: wakes nobody without need any more, take it off the list ({why})");
        }
    }
    assert!(report.is_empty(), "{report}");
}
