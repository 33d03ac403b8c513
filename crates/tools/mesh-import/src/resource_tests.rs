//! Round-trips the Kubernetes output through the controllers' translation.

use crate::{Format, Import, InputFile, Options, Source};
use k8s_core::{
    gateway_api::{self, Change, Key, Kind, Object, Release, Snapshot},
    install::{Install, NamespaceMapping},
    resources::{self, Resource},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{ConfigEntry, EntryBody};

const EDGE: &str = "
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge, namespace: edge}
spec:
  selector: {istio: edge}
  servers:
  - {port: {number: 80, name: http, protocol: HTTP}, hosts: ['*'], tls: {httpsRedirect: true}}
  - {port: {number: 443, name: https, protocol: HTTPS}, hosts: ['*'], tls: {mode: MUTUAL, credentialName: tls}}
  - {port: {number: 8443, name: sni, protocol: TLS}, hosts: ['*'], tls: {mode: PASSTHROUGH}}
  - {port: {number: 9000, name: tcp, protocol: TCP}, hosts: ['*']}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: shop, namespace: shop}
spec:
  hosts: [shop.example.com]
  gateways: [edge/edge]
  http:
  - match: [{uri: {prefix: /api}, ignoreUriCase: true, withoutHeaders: {x-old: {}}, headers: {x-a: {prefix: a.}}}]
    rewrite: {uri: /v2}
    mirror: {host: copy.other.svc.cluster.local}
    headers: {request: {set: {x-b: 'yes'}}}
    route: [{destination: {host: api}, weight: 1}, {destination: {host: api.other.svc.cluster.local}, weight: 2}]
  - directResponse: {status: 410}
  tls: [{match: [{port: 8443, sniHosts: [shop.example.com]}], route: [{destination: {host: vault}}]}]
  tcp: [{match: [{port: 9000}], route: [{destination: {host: db}}]}]
";

fn install() -> Install {
    let namespaces = NamespaceMapping::Mirror { prefix: String::new() };
    Install { partition: "default".into(), namespaces, values: json!({}), ..Install::default() }
}

/// Runs the gateway controller on `objects` until it converges, and returns the resulting objects and entries.
fn settled(objects: &[Value]) -> (BTreeMap<Key, Value>, Vec<ConfigEntry>) {
    let release =
        Release::new(&install(), "cluster", &|text| serde_json::from_str(text).map_err(|e| e.to_string()))
            .unwrap();
    let mut snapshot = Snapshot { served: Kind::ALL.into(), ..Snapshot::default() };
    let mut stored = BTreeMap::new();
    for object in objects {
        let Some(kind) = Kind::ALL.into_iter().find(|kind| object["kind"] == kind.to_string()) else {
            continue;
        };
        let mut object = object.clone();
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or("default").to_owned();
        object["metadata"]["namespace"] = json!(namespace);
        stored.insert(Key::new(kind, &namespace, object["metadata"]["name"].as_str().unwrap()), object);
        let key = Key::new(Kind::Namespace, "", &namespace);
        let namespace = json!({ "metadata": { "name": namespace, "labels": { "kubernetes.io/metadata.name": namespace } } });
        stored.insert(key, namespace);
    }
    for _ in 0..3 {
        let decoded = stored.iter().map(|(key, object)| Object::decode(key.clone(), object.clone()));
        snapshot.objects = decoded.map(|object| (object.key.clone(), object.into())).collect();
        let plan = gateway_api::plan(&release, &snapshot, "now");
        for change in plan.changes {
            match change {
                Change::Create(key, object) | Change::Update(key, object) => {
                    stored.insert(key, object);
                }
                Change::PutEntry(key, entry, _) => drop(snapshot.entries.insert(key, *entry)),
                Change::Delete(..) | Change::DeleteEntry(..) => {}
            }
        }
        for (key, patch) in plan.statuses {
            stored.get_mut(&key).unwrap()["status"] = patch["status"].clone();
        }
    }
    let written =
        snapshot.entries.values().map(|entry| entries::read(&gateway_api::encode_entry(entry)).unwrap());
    (stored, written.collect())
}

/// Summarises each gateway listener's port and TLS settings, and the backend services of routes.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds expose nothing")]
fn exposed<'a>(entries: impl Iterator<Item = &'a ConfigEntry>) -> BTreeSet<String> {
    let mut out = BTreeSet::new();
    for entry in entries {
        let service = |name: &types::entry::ServiceRef| {
            format!("{}/{}", name.owner(&entry.tenancy).namespace(), name.name)
        };
        match &entry.body {
            EntryBody::ApiGateway(gateway) => {
                out.extend(gateway.listeners.iter().filter(|l| l.port != 80).map(|l| {
                    format!(
                        "{} {} {} {} {}",
                        l.port,
                        l.protocol,
                        l.tls.certificates.len(),
                        l.tls.passthrough,
                        l.tls.client_ca.trim()
                    )
                }));
            }
            EntryBody::HttpRoute(route) => {
                out.extend(route.rules.iter().flat_map(|rule| &rule.services).map(|s| service(&s.name)));
            }
            EntryBody::TcpRoute(route) => out.extend(
                route.services.iter().map(|s| format!("{} {:?}", service(&s.name), route.server_names)),
            ),
            _ => {}
        }
    }
    // Ignore the placeholder backend that the Kubernetes controller generates for a rule without one.
    out.retain(|item| !item.contains("unavailable"));
    out
}

/// Asserts that the documented prune command selects the object's label and covers its kind. Secrets must not be pruned.
fn assert_prunable(source: Source, object: &Value) {
    let guide = include_str!("../../../../docs/how-to/from-istio-and-app-mesh.md");
    let command = guide.split("```").find(|block| block.contains("--prune-allowlist=")).unwrap();
    let label = command.split_once(" -l ").unwrap().1.split_once('=').unwrap().0;
    assert_eq!(object["metadata"]["labels"][label], source.subcommand(), "{object}");
    let [version, kind] = ["apiVersion", "kind"].map(|key| object[key].as_str().unwrap());
    let lists = |line: &str| {
        line.contains(&format!("{version}/"))
            && line.split(|c: char| !c.is_alphanumeric()).any(|word| word == kind)
    };
    assert_eq!(command.lines().any(lists), kind != "Secret", "{version}/{kind}");
}

fn round_trip(source: Source, input: &str) -> Import {
    let files = [InputFile { name: "in.yaml".into(), bytes: input.into() }];
    let mut import = crate::convert(source, &files, &Options::default()).unwrap();
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(input).unwrap();
    objects.retain(|object| object["kind"] == "Service");
    let output = import.render(Format::Crd);
    assert_eq!(output.len(), import.entries.len());
    for (file, imported) in output.iter().zip(&import.entries) {
        let documents: Vec<Value> = serde_saphyr::from_multiple(&file.text).unwrap();
        if let Some(kind) = resources::Kind::named(documents[0]["kind"].as_str().unwrap()) {
            let read =
                entries::read(Resource::read(kind, &documents[0], &install()).entry().unwrap()).unwrap();
            let mut entry = imported.entry.clone();
            entries::prepare(&mut entry).unwrap();
            assert_eq!((read.name, read.tenancy, read.body), (entry.name, entry.tenancy, entry.body));
        }
        documents.iter().for_each(|document| assert_prunable(source, document));
        objects.extend(documents);
    }
    let (stored, written) = settled(&objects);
    for (key, object) in &stored {
        let status = &object["status"];
        let parts = ["listeners", "parents"]
            .iter()
            .filter_map(|key| status[key].as_array())
            .flatten()
            .chain([status]);
        for condition in parts.filter_map(|part| part["conditions"].as_array()).flatten() {
            let refused = condition["status"] == "False"
                && (condition["type"] == "Accepted" || condition["type"] == "ResolvedRefs");
            assert!(!refused, "{key}: {condition}");
        }
    }
    assert_eq!(exposed(written.iter()), exposed(import.entries.iter().map(|imported| &imported.entry)));
    import
}

fn secret(namespace: &str, name: &str) -> String {
    let example = include_str!("../../../../configs/entries/inline-certificate.hcl");
    let pem = |label: &str| {
        let end = format!("{label}-----\n");
        let block = example.split("-----BEGIN").find(|block| block.contains(&end)).unwrap();
        format!("-----BEGIN{}", &block[..block.rfind(&end).unwrap() + end.len()])
    };
    let data =
        json!({ "tls.crt": pem("CERTIFICATE"), "ca.crt": pem("CERTIFICATE"), "tls.key": pem("PRIVATE KEY") });
    let metadata = json!({ "namespace": namespace, "name": name });
    format!(
        "\n---\n{}\n",
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data })
    )
}

#[test]
fn the_resources_of_every_case_give_the_same_entries() {
    let cases: Vec<_> = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/cases")).unwrap().collect();
    assert!(cases.len() >= 20);
    for case in cases {
        let path = case.unwrap().path();
        let source =
            if path.to_string_lossy().contains("-appmesh-") { Source::AppMesh } else { Source::Istio };
        println!("{}", path.display());
        round_trip(
            source,
            &(std::fs::read_to_string(path.join("in.yaml")).unwrap() + &secret("default", "shop-tls")),
        );
    }
}

#[test]
fn listeners_keep_their_tls_and_only_one_file_has_the_key() {
    let mut import = round_trip(Source::Istio, &(EDGE.to_owned() + &secret("edge", "tls")));
    assert_eq!(
        exposed(import.entries.iter().map(|imported| &imported.entry)).len(),
        7,
        "{:#?}",
        import.notes
    );
    let files = import.render(Format::Hcl);
    assert_eq!(files.iter().filter(|file| file.is_secret).count(), 1);
    assert!(files.iter().all(|file| file.is_secret == file.text.contains("PRIVATE KEY")));
}
