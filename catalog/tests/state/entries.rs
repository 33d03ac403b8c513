//! Config entries: conditional writes, indexes, cross-entry validation and snapshots.

use crate::support::*;
use catalog::snapshot;
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse},
    entry::*,
    query::{IntentionsAbout, Query, QueryResult},
    record::{Namespace, NodeService, ServiceConnect, ServiceKind},
};

fn write(w: &mut World, entry: ConfigEntry, cas: Option<u64>) -> CommandResponse {
    w.apply(Command::ConfigEntrySet { entry: Box::new(entry), cas })
}
pub(crate) fn put(w: &mut World, entry: ConfigEntry) {
    assert_eq!(write(w, entry, None), CommandResponse::Bool(true));
}
fn refused(w: &mut World, entry: ConfigEntry) -> String {
    let before = w.store.clone();
    let CommandResponse::Refused(text) = write(w, entry, None) else { panic!("was not refused") };
    assert!(w.changes.is_empty());
    assert_eq!(w.read(&all()), catalog::run_query(&before, &all(), &[]));
    text.to_string()
}
fn remove(w: &mut World, kind: EntryKind, name: &str, cas: Option<u64>) -> CommandResponse {
    w.apply(Command::ConfigEntryDelete { tenancy: Tenancy::default(), kind, name: name.into(), cas })
}
pub(crate) fn all() -> Query {
    Query::ConfigEntries { tenancy: Tenancy::default(), kind: None }
}
pub(crate) fn entry(name: &str, body: EntryBody) -> ConfigEntry {
    let mut e = ConfigEntry::new(body.kind(), name);
    e.body = body;
    e
}
pub(crate) fn defaults(name: &str, protocol: &str) -> ConfigEntry {
    let b = ServiceDefaults { protocol: protocol.into(), ..Default::default() };
    entry(name, EntryBody::ServiceDefaults(Box::new(b)))
}
fn proxy_defaults(protocol: &str) -> ConfigEntry {
    let config = serde_json::json!({ "protocol": protocol });
    let b = ProxyDefaults { config: Some(types::Opaque::from_json(&config)), ..Default::default() };
    entry("global", EntryBody::ProxyDefaults(Box::new(b)))
}
pub fn router(name: &str, to: &str) -> ConfigEntry {
    let destination = Some(RouteDestination { service: to.into(), ..Default::default() });
    let b = ServiceRouter {
        routes: vec![Route { destination, ..Default::default() }],
        unmatched: 0,
        ..Default::default()
    };
    entry(name, EntryBody::ServiceRouter(Box::new(b)))
}
pub(crate) fn splitter(name: &str, to: &[&str]) -> ConfigEntry {
    let splits = to.iter().map(|s| Split { service: Str::new(s), ..Default::default() }).collect();
    entry(name, EntryBody::ServiceSplitter(Box::new(ServiceSplitter { splits, ..Default::default() })))
}
fn resolver(name: &str, b: ServiceResolver) -> ConfigEntry {
    entry(name, EntryBody::ServiceResolver(Box::new(b)))
}
fn redirect(name: &str, to: &str, subset: &str) -> ConfigEntry {
    let r = Redirect { service: to.into(), service_subset: subset.into(), ..Default::default() };
    resolver(name, ServiceResolver { redirect: Some(r), ..Default::default() })
}
pub(crate) fn ingress(name: &str, protocol: &str, service: &str) -> ConfigEntry {
    let services = vec![IngressService { name: service.into(), ..Default::default() }];
    let listener = IngressListener { port: 80, protocol: protocol.into(), services, ..Default::default() };
    entry(
        name,
        EntryBody::IngressGateway(Box::new(IngressGateway {
            listeners: vec![listener],
            ..Default::default()
        })),
    )
}
fn terminating(name: &str, service: &str) -> ConfigEntry {
    let services = vec![LinkedService { name: service.into(), ..Default::default() }];
    entry(
        name,
        EntryBody::TerminatingGateway(Box::new(TerminatingGateway { services, ..Default::default() })),
    )
}
pub(crate) fn intentions(name: &str, http: bool, provider: &str) -> ConfigEntry {
    let permissions = if http { vec![IntentionPermission::default()] } else { Vec::new() };
    let sources = vec![IntentionSource { name: "a".into(), permissions, ..Default::default() }];
    let jwt = (!provider.is_empty()).then(|| IntentionJwt {
        providers: vec![IntentionJwtProvider { name: provider.into(), ..Default::default() }],
        ..Default::default()
    });
    entry(
        name,
        EntryBody::ServiceIntentions(Box::new(ServiceIntentions { sources, jwt, ..Default::default() })),
    )
}

#[test]
fn conditional_writes() {
    let mut w = World::default();
    assert_eq!(write(&mut w, defaults("web", "tcp"), Some(5)), CommandResponse::Bool(false));
    assert_eq!(write(&mut w, defaults("web", "tcp"), Some(0)), CommandResponse::Bool(true));
    let at = w.index;
    // Rewriting an entry unchanged succeeds whatever its check-and-set index, and advances no Raft index.
    assert_eq!(write(&mut w, defaults("web", "tcp"), Some(99)), CommandResponse::Bool(true));
    assert!(w.changes.is_empty());
    assert_eq!(write(&mut w, defaults("web", "http"), Some(0)), CommandResponse::Bool(false));
    assert_eq!(write(&mut w, defaults("web", "http"), Some(at)), CommandResponse::Bool(true));
    assert_eq!(remove(&mut w, EntryKind::ServiceDefaults, "web", Some(at)), CommandResponse::Bool(false));
    let now = w.index - 1;
    assert_eq!(remove(&mut w, EntryKind::ServiceDefaults, "WEB", Some(now)), CommandResponse::Bool(true));
    assert_eq!(remove(&mut w, EntryKind::ServiceDefaults, "web", Some(1)), CommandResponse::Bool(true));
}

#[test]
fn indexes_track_the_entry_its_kind_and_its_deletion() {
    let mut w = World::default();
    let one = |name: &str| Query::ConfigEntry {
        tenancy: Tenancy::default(),
        kind: EntryKind::ServiceDefaults,
        name: name.into(),
    };
    let kind = |kind| Query::ConfigEntries { tenancy: Tenancy::default(), kind: Some(kind) };
    put(&mut w, defaults("a", "tcp"));
    put(&mut w, defaults("b", "tcp"));
    assert_eq!((w.read(&one("a")).1, w.read(&one("B")).1), (1, 2));
    assert_eq!(w.read(&one("c")).1, 1, "nothing has disappeared yet");
    put(&mut w, proxy_defaults("tcp"));
    assert_eq!(w.read(&kind(EntryKind::ServiceDefaults)).1, 2);
    assert_eq!(w.read(&kind(EntryKind::ProxyDefaults)).1, 3);
    assert_eq!(w.read(&all()).1, 3);
    remove(&mut w, EntryKind::ServiceDefaults, "a", None);
    assert_eq!(w.read(&one("a")), (QueryResult::ConfigEntry(None), 4));
    assert_eq!(w.read(&one("b")).1, 2);
    let QueryResult::ConfigEntries(rows) = w.read(&all()).0 else { panic!() };
    assert_eq!(rows.iter().map(|e| e.name.as_str()).collect::<Vec<_>>(), ["b", "global"]);
    let restored =
        snapshot::restore(snapshot::Writer::new(w.store.clone()).flatten().collect::<Vec<u8>>().as_slice());
    assert_eq!(restored.unwrap(), w.store);
}

#[test]
fn owners_do_not_see_each_other() {
    let mut w = World::default();
    let mut e = defaults("web", "http");
    e.tenancy = Tenancy::new("", "team");
    let CommandResponse::Refused(text) = write(&mut w, e.clone(), None) else { panic!("was not refused") };
    assert_eq!(text, "Namespace \"team\" does not exist in partition \"default\"");
    w.owner(&e.tenancy);
    w.owner(&Tenancy::new("", "other"));
    put(&mut w, e);
    assert_eq!(w.read(&all()).0, QueryResult::ConfigEntries(Vec::new()));
    let refused = {
        let mut r = router("api", "");
        r.tenancy = Tenancy::new("", "other");
        write(&mut w, r, None)
    };
    assert!(matches!(refused, CommandResponse::Refused(_)));
    let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
    assert_eq!(snapshot::restore(bytes.as_slice()).unwrap(), w.store, "a refused entry leaves no trace");
}

#[test]
fn a_chain_speaks_one_protocol() {
    let mut w = World::default();
    let plain = "discovery chain \"web\" uses a protocol \"tcp\" that does not permit advanced routing or splitting behavior";
    assert_eq!(refused(&mut w, router("web", "")), plain);
    assert_eq!(refused(&mut w, splitter("web", &["web"])), plain);
    put(&mut w, proxy_defaults("http"));
    put(&mut w, router("web", ""));
    assert!(
        matches!(remove(&mut w, EntryKind::ProxyDefaults, "global", None), CommandResponse::Refused(t) if t == plain)
    );
    put(&mut w, defaults("db", "tcp"));
    let mixed = "discovery chain \"web\" uses inconsistent protocols; service \"db\" has \"tcp\" which is not \"http\"";
    assert_eq!(refused(&mut w, router("web", "db")), mixed);
    assert_eq!(refused(&mut w, splitter("web", &["web", "db"])), mixed);
    assert_eq!(refused(&mut w, redirect("web", "db", "")), mixed);
    put(&mut w, router("web", "api"));
    // Changing a direct or indirect target revalidates the chain.
    put(&mut w, redirect("api", "far", ""));
    assert!(refused(&mut w, defaults("far", "grpc")).contains("discovery chain"));
    // A `service-defaults` entry without a protocol masks the protocol of `proxy-defaults`.
    assert!(refused(&mut w, defaults("far", "")).contains("inconsistent protocols"));
    put(&mut w, defaults("far", "http"));
}

#[test]
fn circles_and_missing_subsets_are_refused() {
    let mut w = World::default();
    put(&mut w, proxy_defaults("http"));
    put(&mut w, redirect("a", "b", ""));
    assert_eq!(refused(&mut w, redirect("b", "a", "")), "detected circular resolver redirect: [a -> b -> a]");
    put(&mut w, redirect("self", "self", ""));
    put(&mut w, splitter("c", &["c", "d"]));
    assert_eq!(refused(&mut w, splitter("d", &["c"])), "detected circular reference: [c -> d -> c]");
    assert_eq!(
        refused(&mut w, redirect("x", "y", "v1")),
        "service \"y\" does not have a subset named \"v1\""
    );
    let subsets = [("v1".into(), Subset::default())].into();
    put(&mut w, resolver("y", ServiceResolver { subsets, ..Default::default() }));
    put(&mut w, redirect("x", "y", "v1"));
    let CommandResponse::Refused(text) = remove(&mut w, EntryKind::ServiceResolver, "y", None) else {
        panic!()
    };
    assert_eq!(text, "service \"y\" does not have a subset named \"v1\"");
    let failover =
        [("*".into(), Failover { service: "y".into(), service_subset: "v9".into(), ..Default::default() })];
    let b = ServiceResolver { failover: failover.into(), ..Default::default() };
    assert_eq!(refused(&mut w, resolver("z", b)), "service \"y\" does not have a subset named \"v9\"");
}

/// A large number of entries cannot make chain traversal expensive or crash it.
#[test]
fn long_and_wide_chains_are_bounded() {
    let mut w = World::default();
    put(&mut w, proxy_defaults("http"));
    for n in 0..40 {
        // Each splitter points to the next two, which would give 2^40 paths.
        put(&mut w, splitter(&format!("s{n}"), &[&format!("s{}", n + 1), &format!("s{}", n + 2)]));
    }
    let last = (0..200).map(|n| {
        let e = redirect(&format!("r{n}"), &format!("r{}", n + 1), "");
        write(&mut w, e, None)
    });
    let refused = last.filter(|r| matches!(r, CommandResponse::Refused(_))).count();
    assert!(refused > 0, "redirects in a row have a bound");
    let refused =
        (100..300).map(|n| write(&mut w, splitter(&format!("t{n}"), &[&format!("t{}", n + 1)]), None));
    let refused: Vec<_> = refused.filter(|r| *r != CommandResponse::Bool(true)).collect();
    assert!(
        matches!(&refused[0], CommandResponse::Refused(t) if t.contains("more than 64 nested splitters")),
        "{refused:?}"
    );
}

#[test]
fn services_outside_are_only_names() {
    let mut w = World::default();
    let b = ServiceDefaults { external_sni: "sni".into(), ..Default::default() };
    put(&mut w, entry("out", EntryBody::ServiceDefaults(Box::new(b))));
    let text =
        |what| format!("service \"out\" has an external SNI set; cannot define {what} for external services");
    assert_eq!(refused(&mut w, redirect("out", "b", "")), text("redirects"));
    let subsets = [("v1".into(), Subset::default())].into();
    assert_eq!(
        refused(&mut w, resolver("out", ServiceResolver { subsets, ..Default::default() })),
        text("subsets")
    );
    let failover = [("*".into(), Failover { service: "b".into(), ..Default::default() })].into();
    assert_eq!(
        refused(&mut w, resolver("out", ServiceResolver { failover, ..Default::default() })),
        text("failover")
    );
}

#[test]
fn intentions_gateways_and_providers() {
    let mut w = World::default();
    let http = "service \"web\" has protocol \"tcp\", which is incompatible with L7 intentions permissions";
    assert_eq!(refused(&mut w, intentions("web", true, "")), http);
    put(&mut w, defaults("web", "http"));
    put(&mut w, intentions("web", true, ""));
    assert_eq!(refused(&mut w, defaults("web", "tcp")), http);
    assert_eq!(
        refused(&mut w, intentions("db", false, "ghost")),
        "1 error occurred:\n\t* Referenced JWT Provider does not exist. Provider Name: ghost\n\n"
    );
    put(&mut w, entry("okta", EntryBody::JwtProvider(Box::default())));
    put(&mut w, intentions("db", false, "okta"));
    let CommandResponse::Refused(text) = remove(&mut w, EntryKind::JwtProvider, "okta", None) else {
        panic!()
    };
    assert_eq!(
        text,
        "cannot delete jwt provider config entry referenced by an intention. Provider name: okta, intention name: db"
    );
    let listener =
        "service \"web\" has protocol \"http\", which does not match defined listener protocol \"tcp\"";
    assert_eq!(refused(&mut w, ingress("edge", "tcp", "web")), listener);
    put(&mut w, ingress("edge", "http", "web"));
    remove(&mut w, EntryKind::ServiceIntentions, "web", None);
    assert!(refused(&mut w, defaults("web", "tcp")).contains("does not match defined listener protocol"));
    assert_eq!(
        refused(&mut w, terminating("Edge", "db")),
        "cannot create a \"terminating-gateway\" config entry with name \"Edge\", a \"ingress-gateway\" config entry with that name already exists"
    );
}

#[test]
fn permissive_proxies_need_the_mesh_to_agree() {
    let mut w = World::default();
    let b = ServiceDefaults { mutual_tls_mode: "permissive".into(), ..Default::default() };
    let e = entry("web", EntryBody::ServiceDefaults(Box::new(b)));
    assert_eq!(
        refused(&mut w, e.clone()),
        "cannot set MutualTLSMode=permissive because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
    );
    let mesh = Mesh { allow_enabling_permissive_mutual_tls: true, ..Default::default() };
    put(&mut w, entry("mesh", EntryBody::Mesh(Box::new(mesh))));
    put(&mut w, e);
}

#[test]
fn services_of_gateways() {
    let mut w = World::default();
    w.ok(with(node("n1", 1), service("web")));
    w.ok(with(node("n1", 1), proxy("web-proxy", "web")));
    w.ok(with(node("n1", 1), NodeService { connect: ServiceConnect { native: true }, ..service("nat") }));
    w.ok(with(node("n1", 1), service("consul")));
    w.ok(with(node("n1", 1), NodeService { kind: ServiceKind::IngressGateway, ..service("edge") }));
    put(&mut w, defaults("web", "http"));
    put(&mut w, ingress("edge", "http", "*"));
    put(&mut w, terminating("out", "*"));
    let names = |w: &World, gateway: &str| {
        let q = Query::GatewayServices { tenancy: Tenancy::default(), gateway: gateway.into() };
        let (QueryResult::GatewayServices(rows), _) = w.read(&q) else { panic!() };
        rows.iter().map(|r| (r.service.to_string(), r.from_wildcard)).collect::<Vec<_>>()
    };
    assert_eq!(names(&w, "EDGE"), [("nat".to_owned(), true), ("web".to_owned(), true)]);
    assert_eq!(names(&w, "out"), [("web".to_owned(), true)]);
    assert_eq!(names(&w, "none"), []);
    let q = Query::ServiceHealth {
        tenancy: Tenancy::default(),
        peer: types::PeerName::default(),
        service: "web".into(),
        lookup: types::query::ServiceLookup::Ingress,
        tags: Vec::new(),
        passing_only: false,
    };
    let (QueryResult::ServiceHealth(rows), _) = w.read(&q) else { panic!() };
    assert_eq!(rows.iter().map(|r| r.service.service.as_str()).collect::<Vec<_>>(), ["edge"]);
    put(&mut w, terminating("out", "db"));
    assert_eq!(names(&w, "out"), [("db".to_owned(), false)]);
}

#[test]
fn a_wildcard_gateway_links_external_destinations_too() {
    let mut w = World::default();
    let found = |w: &World| {
        let q = Query::ServiceHealth {
            tenancy: Tenancy::default(),
            peer: types::PeerName::default(),
            service: "Far".into(),
            lookup: types::query::ServiceLookup::Connect,
            tags: Vec::new(),
            passing_only: false,
        };
        let (QueryResult::ServiceHealth(rows), index) = w.read(&q) else { panic!() };
        (rows.iter().map(|r| r.service.service.to_string()).collect::<Vec<_>>(), index)
    };
    w.ok(with(node("n1", 1), NodeService { kind: ServiceKind::TerminatingGateway, ..service("out") }));
    put(&mut w, terminating("out", "*"));
    put(&mut w, defaults("far", "tcp"));
    let (before, old) = found(&w);
    assert_eq!(before, [] as [String; 0]);
    let place =
        Destination { addresses: vec!["far.example".into()], port: 443, direct: false, ..Default::default() };
    let b = ServiceDefaults { protocol: "tcp".into(), destination: Some(place), ..Default::default() };
    put(&mut w, entry("far", EntryBody::ServiceDefaults(Box::new(b))));
    let (after, new) = found(&w);
    assert_eq!(after, ["out"]);
    assert!(new > old, "{new} after {old}");
}

#[test]
fn entries_give_a_service_a_virtual_address() {
    let mut w = World::default();
    let vip = |w: &World, name: &str| {
        let asked =
            Query::VirtualIp { tenancy: Tenancy::default(), peer: Default::default(), service: name.into() };
        let QueryResult::VirtualIp(found) = w.read(&asked).0 else { panic!("an address expected") };
        found.map(|ip| ip.to_string())
    };
    let assign = |w: &mut World, name: &str, last: &[u8]| {
        let addresses = last.iter().map(|n| [1, 1, 1, *n].into()).collect();
        let command = Command::ManualVips { tenancy: Tenancy::default(), service: name.into(), addresses };
        let CommandResponse::ManualVips(lost) = w.apply(command) else { panic!("losers expected") };
        lost.map(|lost| lost.into_iter().map(|(_, name)| name.to_string()).collect::<Vec<_>>())
    };
    put(&mut w, defaults("one", "http"));
    put(&mut w, defaults("two", "http"));
    put(&mut w, router("one", "two"));
    assert_eq!(
        (vip(&w, "ONE").as_deref(), vip(&w, "two").as_deref()),
        (Some("240.0.0.1"), Some("240.0.0.2"))
    );
    assert_eq!(assign(&mut w, "missing", &[1]), None);
    assert_eq!(assign(&mut w, "one", &[1, 2, 2, 3]), Some(vec![]));
    assert_eq!(assign(&mut w, "two", &[2]), Some(vec!["one".to_owned()]));
    assert_eq!(assign(&mut w, "two", &[2]), Some(vec![]), "nothing is taken twice");

    let mut bytes = Vec::new();
    snapshot::Writer::new(w.store.clone()).for_each(|chunk| bytes.extend_from_slice(&chunk));
    assert_eq!(snapshot::restore(&mut bytes.as_slice()).unwrap(), w.store);

    // A service keeps its virtual IP until its last entry is removed.
    remove(&mut w, EntryKind::ServiceRouter, "one", None);
    assert_eq!(vip(&w, "one").as_deref(), Some("240.0.0.1"));
    remove(&mut w, EntryKind::ServiceDefaults, "one", None);
    assert_eq!((vip(&w, "one"), assign(&mut w, "one", &[9])), (None, None));
    put(&mut w, defaults("three", "http"));
    assert_eq!(vip(&w, "three").as_deref(), Some("240.0.0.1"), "the lowest one that came back");
}

pub(crate) fn make_shop(w: &mut World) {
    w.apply(Command::NamespaceSet(Box::new(Namespace {
        partition: "default".into(),
        name: "shop".into(),
        ..Default::default()
    })));
}

/// Writes an entry as the current release does, with validation across all tenancies.
pub(crate) fn change(w: &mut World, owner: &Tenancy, mut entry: ConfigEntry) -> CommandResponse {
    entry.tenancy = owner.clone();
    w.apply(Command::ConfigEntrySet { entry: Box::new(entry), cas: None }.renewed())
}

#[test]
fn entries_of_several_owners_fit_together() {
    let mut w = World::default();
    let (here, shop) = (Tenancy::default(), Tenancy::new("", "shop"));
    make_shop(&mut w);
    let to_shop = || {
        let destination = RouteDestination { namespace: "shop".into(), ..Default::default() };
        let route = Route { destination: Some(destination), ..Default::default() };
        entry(
            "api",
            EntryBody::ServiceRouter(Box::new(ServiceRouter {
                routes: vec![route],
                unmatched: 0,
                ..Default::default()
            })),
        )
    };
    assert_eq!(change(&mut w, &here, defaults("api", "http")), CommandResponse::Bool(true));
    // A write is validated against entries in other namespaces too. The first release skipped that validation.
    let CommandResponse::Refused(why) = change(&mut w, &here, to_shop()) else { panic!("was not refused") };
    assert!(why.contains("inconsistent protocols"), "{why}");
    assert_eq!(change(&mut w, &shop, defaults("api", "http")), CommandResponse::Bool(true));
    assert_eq!(change(&mut w, &here, to_shop()), CommandResponse::Bool(true));
    // The chain now depends on the entry in the other namespace.
    let CommandResponse::Refused(why) = change(&mut w, &shop, defaults("api", "tcp")) else {
        panic!("was not refused")
    };
    assert!(why.contains("inconsistent protocols"), "{why}");

    // `proxy-defaults` applies to all namespaces of its partition.
    let CommandResponse::Refused(why) = change(&mut w, &shop, router("web", "")) else {
        panic!("was not refused")
    };
    assert!(why.contains("does not permit advanced routing"), "{why}");
    assert_eq!(change(&mut w, &here, proxy_defaults("http")), CommandResponse::Bool(true));
    assert_eq!(change(&mut w, &shop, router("web", "")), CommandResponse::Bool(true));
    let QueryResult::Chain(parts) = w.read(&Query::Chain { tenancy: here, service: "api".into() }).0 else {
        panic!("no chain")
    };
    let owners: Vec<String> =
        parts.entries.iter().map(|e| format!("{:?} {}/{}", e.tenancy, e.kind(), e.name)).collect();
    assert_eq!(
        owners,
        [
            "default/default service-defaults/api",
            "default/default proxy-defaults/global",
            "default/default service-router/api",
            "default/shop service-defaults/api",
        ]
    );
}

#[test]
fn a_gateways_links_to_other_namespaces_do_not_constrain_local_services() {
    let mut w = World::default();
    let (here, shop) = (Tenancy::default(), Tenancy::new("", "shop"));
    make_shop(&mut w);
    assert_eq!(change(&mut w, &shop, defaults("web", "http")), CommandResponse::Bool(true));
    let mut edge = ingress("edge", "http", "web");
    let EntryBody::IngressGateway(b) = &mut edge.body else { panic!() };
    b.listeners[0].services[0].name.namespace = "shop".into();
    assert_eq!(change(&mut w, &here, edge), CommandResponse::Bool(true));
    // These writes use the first release's command, which is validated only within its own partition and namespace.
    put(&mut w, proxy_defaults("tcp"));
    put(&mut w, defaults("web", "tcp"));
}

/// A splitter with `ways` splits that all target `next`, each with its own header.
fn fan_out(name: &str, ways: i64, next: &str) -> ConfigEntry {
    let split = |i: i64| Split {
        weight: Hundredths(10_000 / ways),
        service: next.into(),
        request_headers: Some(HeaderModifiers {
            set: [(name.into(), i.to_string().into())].into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    entry(
        name,
        EntryBody::ServiceSplitter(Box::new(ServiceSplitter {
            splits: (0..ways).map(split).collect(),
            ..Default::default()
        })),
    )
}

#[test]
fn limits_refuse_new_entries_and_spare_stored_ones() {
    let admit =
        |w: &World, entry| w.store.admit(&Command::ConfigEntrySet { entry: Box::new(entry), cas: None });
    let routes = |n| {
        entry(
            "outer",
            EntryBody::ServiceRouter(Box::new(ServiceRouter {
                routes: vec![Route::default(); n],
                unmatched: 0,
                ..Default::default()
            })),
        )
    };
    let mut w = World::default();
    put(&mut w, proxy_defaults("http"));
    put(&mut w, fan_out("outer", 100, "inner"));
    assert_eq!(admit(&w, fan_out("inner", 100, "web")), Ok(()));
    assert_eq!(
        admit(&w, fan_out("inner", 125, "web")).unwrap_err(),
        "discovery chain \"outer\" splits its traffic into more than 10000 shares"
    );
    put(&mut w, fan_out("inner", 100, "web"));
    assert!(admit(&w, routes(20)).unwrap_err().contains("is too large"));
    assert_eq!(admit(&w, defaults("a\nb", "http")).unwrap_err(), "Name contains the control character '\\n'");

    // Store both invalid entries without validation, as an earlier release could have done.
    put(&mut w, routes(20));
    put(&mut w, defaults("a\nb", "http"));
    assert_eq!((admit(&w, routes(19)), admit(&w, defaults("a\nb", "tcp"))), (Ok(()), Ok(())));
    assert!(admit(&w, routes(21)).is_err());
}

#[test]
fn a_chain_is_woken_only_by_its_own_entries() {
    let mut w = World::default();
    put(&mut w, proxy_defaults("http"));
    put(&mut w, fan_out("web", 2, "next"));
    let query = Query::Chain { tenancy: Tenancy::default(), service: "web".into() };
    for (service, wakes) in [("unrelated", false), ("NEXT", true)] {
        let topics = catalog::wake_topics(&w.store, &query, false);
        put(&mut w, defaults(service, "http"));
        assert_eq!(topics.iter().any(|topic| w.changes.touches(topic)), wakes, "{service}");
    }
}

#[test]
fn linked_services_keep_a_virtual_ip_until_their_last_gateway_is_gone() {
    let linking = |name: &str| {
        let mut body = TerminatingGateway { services: vec![Default::default()], ..Default::default() };
        body.services[0].name = "db".into();
        entry(name, EntryBody::TerminatingGateway(Box::new(body)))
    };
    let query =
        Query::VirtualIp { tenancy: Tenancy::default(), peer: Default::default(), service: "db".into() };
    let mut w = World::default();
    put(&mut w, linking("one"));
    assert_eq!((w.read(&query).0, w.store.format()), (QueryResult::VirtualIp(None), 1));
    w.apply(Command::EnableGatewayVips);
    put(&mut w, linking("two"));
    let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
    w.store = snapshot::restore(bytes.as_slice()).unwrap();
    remove(&mut w, EntryKind::TerminatingGateway, "two", None);
    assert_eq!((w.read(&query).0, w.store.format()), (QueryResult::VirtualIp(Some("240.0.0.1".into())), 3));
    remove(&mut w, EntryKind::TerminatingGateway, "one", None);
    assert_eq!(w.read(&query).0, QueryResult::VirtualIp(None));
}

#[test]
fn modify_index_rises_with_the_status_and_never_falls() {
    let named = |name: &str| vec![ResourceReference { name: name.into(), ..Default::default() }];
    let listeners = ["tcp", "http"].map(|protocol| ApiGatewayListener {
        name: protocol.into(),
        protocol: protocol.into(),
        tls: ApiGatewayTls { certificates: named("cert"), ..Default::default() },
        ..Default::default()
    });
    let gateway = ApiGateway { listeners: listeners.into(), ..Default::default() };
    let tcp_route = |name: &str| {
        let services = vec![TcpService { name: name.into(), ..Default::default() }];
        let route = TcpRoute { parents: named("gw"), services, ..Default::default() };
        entry(name, EntryBody::TcpRoute(Box::new(route)))
    };
    let services = vec![HttpService { name: "web".into(), ..Default::default() }];
    let rules = vec![HttpRule { services, ..Default::default() }];
    let http_route = HttpRoute { parents: named("gw"), rules, ..Default::default() };
    let entries = [
        entry("gw", EntryBody::ApiGateway(Box::new(gateway))),
        entry("web", EntryBody::HttpRoute(Box::new(http_route))),
        tcp_route("a"),
        tcp_route("b"),
        ConfigEntry::new(EntryKind::InlineCertificate, "cert"),
        defaults("a", "http"),
        defaults("web", "http"),
        proxy_defaults("http"),
    ];
    let list = |w: &World| match w.read(&all()).0 {
        QueryResult::ConfigEntries(list) => list,
        other => panic!("{other:?}"),
    };
    let mut w = World::default();
    let mut status_changes = 0;
    // Visit every subset of the entries, in Gray code order. From each subset, also toggle every entry twice, which restores the subset.
    for step in 1..1_usize << entries.len() {
        for toggled in entries.iter().flat_map(|e| [e, e]).chain([&entries[step.trailing_zeros() as usize]]) {
            let before = list(&w);
            if before.iter().any(|e| e.key() == toggled.key()) {
                remove(&mut w, toggled.kind(), &toggled.name, None);
            } else {
                put(&mut w, toggled.clone());
            }
            for new in list(&w) {
                let Some(old) = before.iter().find(|old| old.key() == new.key()) else { continue };
                let changed = u64::from(old.body != new.body);
                assert!(new.index.modify >= old.index.modify + changed, "{:?}: {new:?}", toggled.key());
                status_changes += changed;
            }
        }
    }
    assert!(status_changes > 0);
}

fn sameness_group(name: &str, peer: &str, default_for_failover: bool) -> ConfigEntry {
    let members = vec![SamenessMember { peer: peer.into(), ..Default::default() }];
    let group = SamenessGroup { default_for_failover, members, include_local: false, ..Default::default() };
    entry(name, EntryBody::SamenessGroup(Box::new(group)))
}

/// Applies a write, which must wake a blocked `query`, and returns the new result.
pub(crate) fn woken(w: &mut World, query: &Query, write: impl FnOnce(&mut World)) -> QueryResult {
    let (topics, (_, before)) = (catalog::wake_topics(&w.store, query, false), w.read(query));
    write(w);
    assert!(topics.iter().any(|topic| w.changes.touches(topic)), "{query:?} sleeps on {topics:?}");
    assert!(topics.iter().any(|topic| w.store.topic_index(topic) > before));
    let (result, after) = w.read(query);
    assert!(after > before);
    result
}

#[test]
fn sameness_groups_exist_while_referenced_and_wake_their_readers() {
    let (mut w, shop) = (World::default(), Tenancy::new("", "shop"));
    make_shop(&mut w);
    let (name, action) = ("web".into(), "allow".into());
    let source = IntentionSource { name, sameness_group: "all".into(), action, ..Default::default() };
    let db = entry(
        "db",
        EntryBody::ServiceIntentions(Box::new(ServiceIntentions {
            sources: vec![source],
            jwt: None,
            ..Default::default()
        })),
    );
    assert_eq!(refused(&mut w, db.clone()), "sameness group \"all\" does not exist in partition \"default\"");

    let chain = Query::Chain { tenancy: shop.clone(), service: "db".into() };
    let QueryResult::Chain(parts) = woken(&mut w, &chain, |w| put(w, sameness_group("all", "west", true)))
    else {
        panic!("no chain")
    };
    assert_eq!((parts.entries.len(), w.store.format()), (1, 3));
    assert!(
        refused(&mut w, sameness_group("more", "east", true)).contains("already sets DefaultForFailover")
    );

    assert_eq!(change(&mut w, &shop, db), CommandResponse::Bool(true));
    let about = |about, names: &[&str]| Query::Intentions {
        tenancy: shop.clone(),
        about,
        names: names.iter().map(Str::new).collect(),
    };
    for (peer, query) in [
        ("a", about(IntentionsAbout::Destination, &["db"])),
        ("b", about(IntentionsAbout::Decision, &["db", "web"])),
    ] {
        let result = woken(&mut w, &query, |w| put(w, sameness_group("all", peer, true)));
        let QueryResult::ConfigEntries(found) = result else { panic!("no entries") };
        let EntryBody::ServiceIntentions(body) = &found[0].body else { panic!("{found:?}") };
        let sources: Vec<_> =
            body.sources.iter().map(|s| (s.peer.as_str(), s.sameness_group.as_str())).collect();
        assert_eq!(sources, [(peer, "")]);
    }
    assert_eq!(w.read(&about(IntentionsAbout::Source, &["web"])).0, QueryResult::ConfigEntries(Vec::new()));

    let (tenancy, kind) = (Tenancy::default(), EntryKind::SamenessGroup);
    let delete = Command::ConfigEntryDelete { tenancy, kind, name: "all".into(), cas: None };
    assert!(delete.is_dated());
    let CommandResponse::Refused(why) = w.apply(delete.renewed()) else { panic!("was not refused") };
    assert!(why.contains("service-intentions \"db\" in namespace \"shop\" refers to it"), "{why}");
}

#[test]
fn exported_chains_are_checked_before_proposing_only() {
    let consumers = vec![ExportConsumer { peer: "west".into(), ..Default::default() }];
    let services = vec![ExportedService { name: "*".into(), consumers, ..Default::default() }];
    let exports = entry(
        "default",
        EntryBody::ExportedServices(Box::new(ExportedServices { services, ..Default::default() })),
    );
    let admit =
        |w: &World, entry| w.store.admit(&Command::ConfigEntrySet { entry: Box::new(entry), cas: None });
    let mut w = World::default();
    put(&mut w, redirect("alias", "web", ""));
    assert_eq!(admit(&w, exports.clone()), Ok(()));
    let away = Redirect { datacenter: "dc2".into(), ..Default::default() };
    put(&mut w, resolver("old", ServiceResolver { redirect: Some(away), ..Default::default() }));
    let why = admit(&w, exports.clone()).unwrap_err();
    assert_eq!(why, "peer exported service \"old\" contains cross-datacenter resolver redirect");
    put(&mut w, exports);
    assert_eq!(admit(&w, defaults("old", "tcp")), Ok(()), "a stored violation blocks nothing");
    assert_eq!(admit(&w, defaults("web", "tcp")), Ok(()));
    assert!(admit(&w, redirect("alias", "db", "")).unwrap_err().contains("cannot introduce new"));
    put(&mut w, proxy_defaults("http"));
    assert_eq!(admit(&w, redirect("alias", "db", "")), Ok(()));
}

#[test]
fn a_route_binds_to_a_gateway_and_certificate_of_other_namespaces() {
    let (mut w, here, shop) = (World::default(), Tenancy::default(), Tenancy::new("", "shop"));
    make_shop(&mut w);
    let named = |name: &str, namespace: &str| {
        vec![ResourceReference { name: name.into(), namespace: namespace.into(), ..Default::default() }]
    };
    let tls = ApiGatewayTls { certificates: named("cert", "shop"), ..Default::default() };
    let listeners =
        vec![ApiGatewayListener { name: "l".into(), protocol: "tcp".into(), tls, ..Default::default() }];
    put(&mut w, entry("gw", EntryBody::ApiGateway(Box::new(ApiGateway { listeners, ..Default::default() }))));
    for (name, namespace) in [("far", "default"), ("near", "")] {
        let services = vec![TcpService { name: "db".into(), ..Default::default() }];
        let route = TcpRoute { parents: named("gw", namespace), services, ..Default::default() };
        change(&mut w, &shop, entry(name, EntryBody::TcpRoute(Box::new(route))));
    }
    let bound_reason = |w: &World, name: &str| {
        let query =
            Query::ConfigEntry { tenancy: shop.clone(), kind: EntryKind::TcpRoute, name: name.into() };
        let QueryResult::ConfigEntry(Some(route)) = w.read(&query).0 else { panic!("no route") };
        let EntryBody::TcpRoute(body) = &route.body else { panic!("{route:?}") };
        body.status.conditions[1].reason.to_string()
    };
    let certificate = ConfigEntry::new(EntryKind::InlineCertificate, "cert");
    put(&mut w, certificate.clone());
    assert_eq!(bound_reason(&w, "far"), "FailedToBind");
    let query = Query::ConfigEntry { tenancy: here, kind: EntryKind::BoundApiGateway, name: "gw".into() };
    let result = woken(&mut w, &query, |w| drop(change(w, &shop, certificate)));
    assert_eq!([bound_reason(&w, "far"), bound_reason(&w, "near")], ["Bound", "GatewayNotFound"]);
    let QueryResult::ConfigEntry(Some(bound)) = result else { panic!("no gateway") };
    let EntryBody::BoundApiGateway(bound) = &bound.body else { panic!("{bound:?}") };
    let routes: Vec<_> =
        bound.listeners[0].routes.iter().map(|r| (r.namespace.as_str(), r.name.as_str())).collect();
    assert_eq!(routes, [("shop", "far")]);
    assert!(bound.services.contains_key("shop/db"));
}

#[test]
fn an_api_gateway_exposes_the_services_of_its_bound_routes() {
    let (mut w, here, shop) = (World::default(), Tenancy::default(), Tenancy::new("", "shop"));
    make_shop(&mut w);
    let instance = |kind| NodeService { kind, port: 1, ..service("gw") };
    w.ok(with(node("n1", 1), instance(ServiceKind::ApiGateway)));
    w.ok(with(node("n2", 2), instance(ServiceKind::Typical)));
    let listeners = [("a", 80, "http"), ("b", 81, "http"), ("c", 90, "tcp")].map(|(name, port, protocol)| {
        ApiGatewayListener { name: name.into(), port, protocol: protocol.into(), ..Default::default() }
    });
    let gateway = ApiGateway { listeners: listeners.into(), ..Default::default() };
    put(&mut w, entry("gw", EntryBody::ApiGateway(Box::new(gateway))));
    for (name, section, hosts) in [("one", "", &["x.test"][..]), ("two", "a", &["w.test", "x.test"])] {
        let (section_name, namespace) = (section.into(), "default".into());
        let parents =
            vec![ResourceReference { name: "gw".into(), section_name, namespace, ..Default::default() }];
        let services = vec![HttpService { name: "web".into(), ..Default::default() }];
        let rules = vec![HttpRule { services, ..Default::default() }];
        let route = HttpRoute {
            parents,
            rules,
            hostnames: hosts.iter().map(Str::new).collect(),
            ..Default::default()
        };
        change(&mut w, &shop, entry(name, EntryBody::HttpRoute(Box::new(route))));
    }
    let linked = Query::GatewayServices { tenancy: here.clone(), gateway: "GW".into() };
    let shown = |result| {
        let QueryResult::GatewayServices(rows) = result else { panic!("another result") };
        Vec::from_iter(rows.iter().map(|r| format!("{} {} {}", r.service, r.port, r.hosts.join(","))))
    };
    let gateways = |tenancy: &Tenancy| Query::ServiceHealth {
        tenancy: tenancy.clone(),
        peer: types::PeerName::default(),
        service: "web".into(),
        lookup: types::query::ServiceLookup::ApiGateway,
        tags: Vec::new(),
        passing_only: false,
    };
    let ports = |result| {
        let QueryResult::ServiceHealth(rows) = result else { panic!("another result") };
        Vec::from_iter(rows.iter().map(|r| format!("{}:{}", r.node.name.as_str(), r.service.port)))
    };
    assert!(shown(w.read(&linked).0).is_empty(), "an http-route to a TCP service is not bound");
    let found = woken(&mut w, &gateways(&shop), |w| drop(change(w, &shop, defaults("web", "http"))));
    assert_eq!(ports(found), ["n1:80", "n1:81"]);
    assert!(ports(w.read(&gateways(&here)).0).is_empty());
    assert_eq!(shown(w.read(&linked).0), ["shop/web 80 w.test,x.test", "shop/web 81 x.test"]);

    let delete = Command::ConfigEntryDelete {
        tenancy: shop,
        kind: EntryKind::HttpRoute,
        name: "one".into(),
        cas: None,
    };
    assert_eq!(shown(woken(&mut w, &linked, |w| drop(w.apply(delete)))), ["shop/web 80 w.test,x.test"]);
    let terminating = with(node("n3", 3), instance(ServiceKind::TerminatingGateway));
    assert!(
        shown(woken(&mut w, &linked, |w| drop(w.register(terminating)))).is_empty(),
        "it would stand for them"
    );
}

#[test]
fn request_limits_are_few_and_need_format_3() {
    let mut w = World::default();
    let limit = |name: &str| ConfigEntry::new(EntryKind::RequestLimit, name);
    for name in ["a", "b", "c", "d", "a"] {
        put(&mut w, limit(name));
    }
    assert_eq!(refused(&mut w, limit("e")), "there can be at most 4 control-plane-request-limit entries");
    assert_eq!((w.store.request_limits().len(), w.store.format()), (4, 3));
    let before = w.store.request_limits_index();
    remove(&mut w, EntryKind::RequestLimit, "a", None);
    assert!(w.store.request_limits_index() > before);
}
