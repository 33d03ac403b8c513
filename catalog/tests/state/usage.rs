//! Usage counts match query results.

use crate::support::*;
use catalog::Usage;
use types::{
    Tenancy,
    command::{Command, KvOp},
    entry::{ConfigEntry, EntryKind},
    record::{NodeService, ServiceKind},
};

fn set(key: &str) -> KvOp {
    KvOp::Set { key: key.into(), value: "v".into(), flags: 0 }
}

#[test]
fn everything_is_counted_once_and_again_when_it_changes() {
    let mut w = World::default();
    w.ok(with(node("n1", 1), service("web")));
    w.ok(with(node("n2", 2), service("web")));
    let gateway = NodeService { kind: ServiceKind::MeshGateway, ..service("gateway") };
    w.ok(with(node("n2", 2), gateway));
    w.kv(set("a"));
    w.kv(set("b"));
    w.kv(set("a"));
    let usage = w.store.usage(&Usage::default());
    assert_eq!((usage.nodes, usage.services, usage.instances, usage.keys), (2, 2, 3, 2));
    assert_eq!((usage.connect["mesh-gateway"], usage.connect["connect-proxy"]), (1, 0));
    assert_eq!(usage.entries["service-defaults"], 0);

    let same = w.store.usage(&usage);
    assert_eq!(same, usage);
    w.deregister("n2", "", "");
    let usage = w.store.usage(&same);
    assert_eq!((usage.nodes, usage.services, usage.instances), (1, 1, 1));
    assert_eq!(usage.connect["mesh-gateway"], 0);
}

#[test]
fn restricted_entries_are_listed() {
    let mut w = World::default();
    let [plain, mut newer] = ["db", "web"].map(|name| ConfigEntry::new(EntryKind::ServiceDefaults, name));
    newer.unknown = types::codec::Unknown::field(99, false, b"");
    let newer = newer.restricted_for(3).unwrap();
    for entry in [plain, newer] {
        w.apply(Command::ConfigEntrySet { entry: Box::new(entry), cas: None });
    }
    let expected = (EntryKind::ServiceDefaults, Tenancy::default(), "web".into());
    assert_eq!(w.store.usage(&Usage::default()).restricted_entries, [expected]);
}
