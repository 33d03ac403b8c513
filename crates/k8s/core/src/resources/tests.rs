mod model;

use super::{
    external::{Gateway, Registration, gateway_rules},
    plan::{self, Action, Claims, Owner},
    shape::Shape,
    status::{Outcome, Reason},
    *,
};
use crate::{crd::Crd, install::NamespaceMapping};
use serde_json::json;

fn install() -> Install {
    Install { datacenter: "dc1".into(), partition: "default".into(), ..Install::default() }
}

fn mirrored() -> Install {
    Install { namespaces: NamespaceMapping::Mirror { prefix: "k8s-".into() }, ..install() }
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({ "name": name, "namespace": "team", "generation": 1, "creationTimestamp": "2" });
    json!({ "apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
}

fn read(object: &Value, install: &Install) -> Resource {
    Resource::read(Kind::named(object["kind"].as_str().unwrap()).unwrap(), object, install)
}

fn error(kind: &str, name: &str, spec: Value) -> String {
    check(&object(kind, name, spec), &install()).unwrap().unwrap_err().to_string()
}

fn intentions(sources: Value) -> Value {
    object("ServiceIntentions", "any", json!({ "destination": { "name": "api" }, "sources": sources }))
}

fn defaults(protocol: &str) -> Resource {
    read(&object("ServiceDefaults", "web", json!({ "protocol": protocol })), &install())
}

fn leaving(resource: Resource) -> Resource {
    Resource { deleting: true, finalizers: vec![FINALIZER.into()], ..resource }
}

fn older(resource: Resource) -> Resource {
    Resource { created: "1".into(), namespace: "old".into(), ..resource }
}

fn meta(datacenter: &str, release: Option<&str>) -> Value {
    let mut meta =
        json!({ "external-source": "kubernetes", "consul.hashicorp.com/source-datacenter": datacenter });
    if let Some(release) = release {
        meta["consul.hashicorp.com/source-release"] = json!(release);
    }
    meta
}

fn ours() -> Value {
    meta("dc1", Some("us"))
}

fn stored(resource: &Resource, meta: Value) -> Value {
    let mut entry = resource.entry().cloned().unwrap();
    entry["Meta"] = meta;
    entry["ModifyIndex"] = json!(7);
    entry
}

fn steps<'a>(resources: &'a [Resource], stored: &[Value], owned_before: bool) -> Vec<plan::Step<'a>> {
    let kind = resources.first().map_or(defaults("tcp").kind, |resource| resource.kind);
    let owner = Owner { datacenter: "dc1".into(), release: "us".into() };
    let namespace = resources.first().map_or("default", |resource| &resource.target.namespace);
    plan::entries(kind, namespace, Claims::of(resources, &installed("0")), &listing(stored), &owner, &|_| {
        owned_before
    })
}

fn listing(entries: &[Value]) -> Vec<plan::Stored> {
    serde_json::from_value(json!(entries)).unwrap()
}

fn crd(metadata: &Value) -> Crd {
    Crd::of(Option::deserialize(metadata).unwrap().as_ref())
}

fn installed(created: &str) -> Crd {
    Crd::Installed { created: created.to_owned() }
}

fn decide(resources: &[Resource], stored: &[Value]) -> String {
    let summary = |step: &plan::Step<'_>| match &step.action {
        Action::Nothing => "nothing".to_owned(),
        Action::Report(Outcome::Failed(reason, _)) => reason.as_str().to_owned(),
        Action::Report(_) => "synced".to_owned(),
        Action::Write(entry, index) => {
            assert_eq!(entry["Meta"], ours());
            format!("write {} at {index}", entry["Protocol"].as_str().unwrap_or_default())
        }
        Action::Delete(index) => format!("delete at {index}"),
        Action::Unclaimed => "unclaimed".to_owned(),
    };
    steps(resources, stored, false).iter().map(summary).collect()
}

#[test]
fn every_kind_that_the_servers_know_has_a_schema() {
    let free: Vec<_> =
        KINDS.iter().filter(|kind| *Shape::of(kind) == Shape::Free).map(|kind| kind.kind).collect();
    assert!(free.is_empty(), "{free:?}");
    let limits = json!({ "readRate": 5, "connectCA": { "writeRate": 0.5 }, "tokens": { "readRate": -2 } });
    assert_eq!(
        error("ControlPlaneRequestLimit", "x", limits),
        "Tokens.ReadRate must be a positive number, 0 for unset or -1 for unlimited"
    );
}

#[test]
fn a_spec_becomes_an_entry() {
    let spec = json!({
        "externalSNI": "web.example",
        "upstreamConfig": { "overrides": [{ "name": "db", "namespace": "data", "passiveHealthCheck": { "interval": "2s" } }] },
    });
    let entry = read(&object("ServiceDefaults", "web", spec), &mirrored()).entry().cloned().unwrap();
    assert_eq!(
        [&entry["Name"], &entry["Namespace"], &entry["ExternalSNI"]],
        ["web", "k8s-team", "web.example"]
    );
    let upstream = &entry["UpstreamConfig"]["Overrides"][0];
    assert_eq!(upstream["Namespace"], "data");
    assert_eq!(upstream["PassiveHealthCheck"]["Interval"], 2_000_000_000);

    let config = json!({ "protocol": "http", "Free_Form": { "namespace": "x" } });
    let global = read(&object("ProxyDefaults", "global", json!({ "config": config })), &mirrored());
    assert_eq!(global.target.namespace, "default");
    assert_eq!(global.entry().cloned().unwrap()["Config"], config);
}

#[test]
fn traffic_policy_is_translated_and_its_marker_is_not_drift() {
    let destination = json!({
        "fault": { "abort": { "grpcStatus": "UNAVAILABLE", "percent": 0.5 } },
        "mirrors": [{ "service": "shadow", "namespace": "test" }],
    });
    let router = object("ServiceRouter", "web", json!({ "routes": [{ "destination": destination }] }));
    let refusal = read(&router, &install()).content.unwrap_err();
    assert!(refusal.starts_with("spec.routes[0].destination.mirrors[0].namespace: "), "{refusal}");
    let resources = [read(&router, &mirrored())];
    let content = resources[0].entry().unwrap();
    assert_eq!(content["Routes"][0]["Destination"]["Fault"]["Abort"]["Percent"], 0.5);
    assert_eq!(content.get("Meta"), None);

    let mut entry = stored(&resources[0], ours());
    entry["Meta"]["praetor-fields"] = json!("Fault,Mirrors");
    assert_eq!(decide(&resources, std::slice::from_ref(&entry)), "synced");
    let without =
        [read(&object("ServiceRouter", "web", json!({ "routes": [{ "destination": {} }] })), &mirrored())];
    assert_eq!(decide(&without, &[entry]), "write  at 7");
}

#[test]
fn dry_run_intentions_are_stable() {
    let sources = json!([{ "name": "web", "permissions": [{ "action": "deny", "ips": ["10.0.0.0/8"] }] }]);
    let enforced = read(&intentions(sources.clone()), &install());
    let mut dry_run = intentions(sources);
    dry_run["spec"]["dryRun"] = json!(true);
    let resources = [read(&dry_run, &install())];
    let entry = stored(&resources[0], ours());
    assert_eq!(translate::to_json(&entries::read(&entry).unwrap()), resources[0].entry().cloned().unwrap());
    assert_eq!(decide(&resources, &[stored(&enforced, ours())]), "write  at 7");
}

#[test]
fn mistakes_are_named_by_their_path() {
    let source = |source| check(&intentions(json!([source])), &install()).unwrap().unwrap_err().to_string();
    assert_eq!(
        source(
            json!({ "name": "web", "permissions": [{ "action": "allow", "http": { "path_prefix": "/a" } }] })
        ),
        "spec.sources[0].permissions[0].http.path_prefix: unknown field; did you mean pathPrefix?"
    );
    assert_eq!(source(json!({ "name": "web", "enforce": false })), "spec.sources[0].enforce: unknown field");
    assert_eq!(
        source(json!({ "name": "web", "precedence": 1 })),
        "spec.sources[0].precedence: unknown field"
    );
    assert_eq!(source(json!({ "name": "web" })), "Sources[0].Action must be set to 'allow' or 'deny'");
    assert_eq!(
        error("ServiceResolver", "a", json!({ "connectTimeout": 5 })),
        "spec.connectTimeout: must be of type string"
    );
    assert_eq!(error("ServiceDefaults", "a", json!({ "meta": {} })), "spec.meta: unknown field");
    assert_eq!(error("ServiceDefaults", "a", json!([])), "spec: must be of type object");
    assert_eq!(error("Mesh", "a", Value::Null), r#"metadata.name: must be "mesh""#);
    assert_eq!(error("ServiceIntentions", "a", json!({})), "spec.destination.name: required");
    let mut misplaced = intentions(json!([{ "name": "web", "action": "allow" }]));
    assert_eq!(check(&misplaced, &install()), Some(Ok("service-intentions default/api".into())));
    misplaced["jwt"] = json!({});
    assert_eq!(
        check(&misplaced, &install()),
        Some(Err(InvalidManifest("jwt: unknown field outside spec".into())))
    );
    assert_eq!(check(&json!({ "apiVersion": "other.io/v1alpha1", "kind": "Mesh" }), &install()), None);
}

#[test]
fn without_namespaces_only_remote_services_can_have_one() {
    let local =
        intentions(json!([{ "name": "web", "namespace": "shop", "partition": "default", "action": "deny" }]));
    assert!(read(&local, &install()).content.unwrap_err().starts_with("spec.sources[0].namespace: "));
    assert_eq!(read(&local, &mirrored()).entry().cloned().unwrap()["Sources"][0]["Namespace"], "shop");
    let remote =
        intentions(json!([{ "name": "web", "namespace": "shop", "partition": "far", "action": "deny" }]));
    assert_eq!(read(&remote, &install()).entry().cloned().unwrap()["Sources"][0]["Namespace"], "shop");
}

#[test]
fn ownership_decides_what_is_written() {
    let (http, tcp) = (defaults("http"), defaults("tcp"));
    let migrating = Resource { migrate: true, ..http.clone() };
    assert_eq!(decide(std::slice::from_ref(&http), &[]), "write http at 0");
    for (resource, entry, meta, expected) in [
        (&http, &http, ours(), "synced"),
        (&http, &tcp, ours(), "write http at 7"),
        (&http, &http, meta("dc1", None), "write http at 7"),
        (&http, &tcp, meta("dc1", Some("them")), "ExternallyManagedConfigError"),
        (&http, &tcp, meta("dc2", None), "ExternallyManagedConfigError"),
        (&http, &tcp, Value::Null, "ExternallyManagedConfigError"),
        (&http, &http, Value::Null, "synced"),
        (&migrating, &http, Value::Null, "write http at 7"),
        (&migrating, &tcp, Value::Null, "MigrationFailedError"),
        (&leaving(http.clone()), &tcp, ours(), "delete at 7"),
        (&leaving(http.clone()), &http, Value::Null, "nothing"),
        (&leaving(http.clone()), &http, meta("dc1", Some("them")), "nothing"),
    ] {
        let entry = stored(entry, meta);
        assert_eq!(decide(std::slice::from_ref(resource), std::slice::from_ref(&entry)), expected, "{entry}");
    }
}

#[test]
fn an_entry_is_adopted_from_another_cluster_only_once() {
    let resources = [Resource { migrate: true, ..defaults("http") }];
    let theirs = [stored(&resources[0], meta("dc1", Some("them")))];
    assert!(matches!(steps(&resources, &theirs, false)[0].action, Action::Write(..)));
    assert!(matches!(steps(&resources, &theirs, true)[0].action, Action::Report(Outcome::Unchanged(_))));
}

#[test]
fn the_order_and_legacy_ids_of_intentions_are_no_difference() {
    let (a, b) = (json!({ "name": "a", "action": "allow" }), json!({ "name": "b", "action": "deny" }));
    let resources = [read(&intentions(json!([a, b])), &install())];
    let mut entry = stored(&read(&intentions(json!([b, a])), &install()), Value::Null);
    entry["Sources"][0]["LegacyID"] = json!("1");
    assert_eq!(decide(&resources, std::slice::from_ref(&entry)), "synced");
    entry["Sources"][0]["Action"] = json!("allow");
    assert_eq!(decide(&resources, &[entry]), "ExternallyManagedConfigError");
}

#[test]
fn an_entry_without_a_valid_resource_is_kept() {
    let entry = |meta| [stored(&defaults("http"), meta)];
    assert_eq!(decide(&[], &entry(ours())), "unclaimed");
    for meta in [meta("dc1", None), meta("dc1", Some("them")), Value::Null] {
        assert_eq!(decide(&[], &entry(meta)), "");
    }
    let invalid = Resource { content: Err("typo".into()), ..defaults("http") };
    assert_eq!(decide(&[invalid], &entry(ours())), "nothing");
}

#[test]
fn a_resource_that_is_deleted_with_its_crd_leaves_its_entry() {
    let resources = [leaving(defaults("http"))];
    let time = "2026-01-02T03:04:00Z";
    assert_eq!(crd(&json!({ "creationTimestamp": time })), installed(time));
    let terminating = crd(&json!({ "creationTimestamp": time, "deletionTimestamp": time }));
    for (crd, abandoned, released) in [
        (installed("2"), true, 0),
        (installed("3"), false, 1),
        (terminating, false, 1),
        (Crd::of(None), false, 1),
        (Crd::Unknown, false, 0),
    ] {
        let claims = &Claims::of(&resources, &crd)[&resources[0].target];
        assert_eq!((claims.abandoned(), claims.released.len()), (abandoned, released), "{crd:?}");
    }
}

#[test]
fn an_invalid_namespace_is_not_listed_and_the_wildcard_covers_only_itself() {
    let deny = |namespace: &str| {
        let mut object = intentions(json!([{ "name": "*", "action": "deny" }]));
        object["spec"]["destination"]["namespace"] = json!(namespace);
        read(&object, &mirrored())
    };
    assert!(deny("*").content.unwrap_err().starts_with("spec.destination.name: must be"));
    let mut all = intentions(json!([{ "name": "*", "namespace": "*", "action": "deny" }]));
    all["spec"]["destination"] = json!({ "name": "*", "namespace": "*" });
    let entry = read(&all, &mirrored()).entry().cloned().unwrap();
    assert_eq!((&entry["Namespace"], &entry["Sources"][0]["Precedence"]), (&json!("*"), &json!(1)));
    assert!(deny("shop").needs_listing());
    assert!(!deny("a/b").needs_listing() && !leaving(deny("a/b")).needs_listing());
    assert!(!Resource { content: Err("typo".into()), ..deny("*") }.needs_listing());
    assert_eq!(decide(&[leaving(deny("*"))], &[stored(&deny("shop"), ours())]), "nothing");
}

#[test]
fn the_oldest_resource_wins() {
    let (http, tcp) = (defaults("http"), defaults("tcp"));
    let invalid = Resource { content: Err("typo".into()), ..tcp.clone() };
    let entry = [stored(&http, ours())];
    let both = [tcp.clone(), older(http.clone())];
    assert_eq!(decide(&both, &entry), "synced");
    let refused = steps(&both, &entry, false)[0].claims.refused();
    let message = "ServiceDefaults old/web is older and defines the same";
    assert_eq!(
        (refused[0].0.namespace.as_str(), &refused[0].1),
        ("team", &Outcome::Failed(Reason::Duplicate, message.into()))
    );
    assert_eq!(decide(&[leaving(tcp.clone()), older(http.clone())], &entry), "synced");
    assert_eq!(decide(&[leaving(tcp.clone()), older(invalid.clone())], &entry), "nothing");
    assert_eq!(decide(&[tcp.clone(), leaving(older(http.clone()))], &entry), "write tcp at 7");
    assert_eq!(decide(&[invalid, leaving(older(http.clone()))], &entry), "delete at 7");
    let accepted = Resource { finalizers: vec![FINALIZER.into()], namespace: "z".into(), ..http };
    assert_eq!(decide(&[tcp, accepted], &entry), "synced");
}

#[test]
fn the_status_is_written_only_when_it_changes() {
    let mut resource = defaults("http");
    resource.status = resource.status_change(&Outcome::Written, 1500).unwrap();
    assert_eq!(json!(resource.status)["lastSyncedTime"], "1970-01-01T00:00:01Z");
    assert!(resource.synced());
    assert_eq!(resource.status_change(&Outcome::Unchanged(String::new()), 9000), None);
    resource.generation += 1;
    assert!(!resource.synced());
    let failed = Outcome::Failed(Reason::Consul, "é".repeat(9000));
    resource.status = resource.status_change(&failed, 9000).unwrap();
    assert_eq!(json!(resource.status)["conditions"][0]["lastTransitionTime"], "1970-01-01T00:00:09Z");
    assert_eq!(json!(resource.status).get("lastSyncedTime"), None);
    assert_eq!(resource.status_change(&failed, 20_000), None);
}

fn registration(name: &str) -> Registration {
    let spec = json!({
        "node": "outside", "address": "192.0.2.1", "service": { "name": name, "port": 5432 },
        "check": { "checkId": "up", "definition": { "tcp": "192.0.2.1:5432", "intervalDuration": "10s" } },
    });
    read(&object("Registration", name, spec), &install()).registration().cloned().unwrap()
}

#[test]
fn a_registration_becomes_a_catalog_request() {
    let body = registration("db");
    let request = api::request::register(json!(body).to_string().as_bytes()).unwrap();
    assert_eq!(request.service.unwrap().service.as_str(), "db");
    assert_eq!(request.checks[0].definition.as_ref().unwrap().interval.as_secs(), 10);
    let instance = body.instance();
    assert_eq!([instance.datacenter, instance.service_id, instance.check_id], ["dc1", "db", "up"]);
    assert_eq!(error("Registration", "x", json!({ "node": "n" })), "spec.service.name: required");
}

#[test]
fn a_gateway_may_represent_only_linked_registrations() {
    let (db, mail) = (registration("db"), registration("mail"));
    let rules = |services| {
        gateway_rules(
            &Gateway::deserialize(json!({ "Services": services })).unwrap(),
            &[&db, &mail],
            &install(),
        )
    };
    assert_eq!(
        rules(json!([{ "Name": "db" }, { "Name": "web" }])).unwrap(),
        r#"{"namespace":{"default":{"service":{"db":{"policy":"write"}}}}}"#
    );
    assert!(rules(json!([{ "Name": "*" }])).unwrap().contains("mail"));
    assert_eq!(rules(json!([{ "Name": "db", "Namespace": "other" }])), None);
}

/// The JSON pointers of all values below `path`.
fn pointers(value: &Value, path: &str) -> Vec<String> {
    let fields = value.as_object().into_iter().flatten().map(|(key, field)| (format!("{path}/{key}"), field));
    let items =
        value.as_array().into_iter().flatten().enumerate().map(|(i, item)| (format!("{path}/{i}"), item));
    fields.chain(items).flat_map(|(path, inner)| [pointers(inner, &path), vec![path]].concat()).collect()
}

#[test]
fn a_value_of_the_wrong_type_fails_only_its_resource_and_deletes_nothing() {
    let mut valid = intentions(json!([{ "name": "web", "action": "deny" }]));
    valid["metadata"]["finalizers"] = json!([FINALIZER]);
    valid["status"] = json!(read(&valid, &install()).status_change(&Outcome::Written, 0));
    let entry = [stored(&read(&valid, &install()), ours())];
    let mut other = valid.clone();
    other["spec"]["destination"]["name"] = json!("other");
    for part in ["metadata", "spec", "status"] {
        for pointer in pointers(&valid[part], &format!("/{part}")) {
            let mut malformed = valid.clone();
            *malformed.pointer_mut(&pointer).unwrap() = json!(0.5);
            let resources = [read(&malformed, &install()), read(&other, &install())];
            assert!(resources[0].content.as_ref().is_err_and(|why| why.starts_with(part)), "{pointer}");
            assert_eq!(
                decide(&resources, &entry).trim_end_matches("unclaimed"),
                "nothingwrite  at 0",
                "{pointer}"
            );
        }
    }
}

#[test]
fn a_spec_with_every_field_of_its_schema_has_valid_types() {
    fn sample(shape: &Shape) -> Value {
        match shape {
            Shape::Text => json!("a"),
            Shape::Boolean => json!(true),
            Shape::Integer | Shape::Number => json!(1),
            Shape::List(item) => json!([sample(item)]),
            Shape::Map(item) => json!({ "a": sample(item) }),
            Shape::Record(fields) => {
                fields.iter().map(|(name, field)| (name.clone(), sample(field))).collect()
            }
            Shape::Free => json!({}),
        }
    }
    for kind in KINDS {
        let object = object(kind.kind, "a", sample(Shape::of(kind)));
        assert_eq!(translate::validate(kind, &Manifest::decode(&object), &mirrored()), Ok(()));
    }
    Registration::deserialize(sample(Shape::of(REGISTRATION))).unwrap();
}
