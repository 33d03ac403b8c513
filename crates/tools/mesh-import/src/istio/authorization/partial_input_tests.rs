//! Checks with random policies that the import never admits a client that Istio refuses, even if pods are missing from the input.

use super::model_tests::Rng;
use crate::{Import, InputFile, Options, Source, convert};
use serde_json::{Map, Value as Json, json};

type Labels = Vec<(&'static str, &'static str)>;

const ROOT: &str = "istio-system";
const NAMESPACES: [&str; 3] = ["ingress", "shop", ROOT];
const EXTRA_LABELS: [(&str, &str); 3] = [("tier", "public"), ("version", "v1"), ("version", "v2")];
const CLIENTS: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

struct Policy {
    namespace: &'static str,
    selector: Labels,
    allows: bool,
    client: &'static str,
}

/// Whether Istio would allow `client` to call a pod with this namespace and these labels.
fn is_allowed(policies: &[Policy], (namespace, labels): &(&str, Labels), client: &str) -> bool {
    let applies = |p: &&Policy| {
        [ROOT, *namespace].contains(&p.namespace) && p.selector.iter().all(|l| labels.contains(l))
    };
    let (allows, denies): (Vec<_>, Vec<_>) = policies.iter().filter(applies).partition(|p| p.allows);
    denies.iter().all(|p| p.client != client)
        && (allows.is_empty() || allows.iter().any(|p| p.client == client))
}

/// Whether the imported permissions, which match only on IP addresses, allow `client`.
fn permits(permissions: &Json, client: &str) -> bool {
    let Some(list) = permissions.as_array() else { return true };
    let covers = |block: &Json| {
        block.as_str().is_some_and(|block| [client, "0.0.0.0"].contains(&block.split('/').next().unwrap()))
    };
    let first = list.iter().find(|p| p["IPs"].as_array().is_none_or(|blocks| blocks.iter().any(covers)));
    first.is_some_and(|p| p["Action"] == "allow")
}

fn service_permits(import: &Import, name: &str, client: &str) -> bool {
    let entries =
        [format!("shop/{name}"), "shop/*".to_owned()].map(|name| import.json("service-intentions", &name));
    let source = entries.iter().find_map(|entry| entry["Sources"].as_array()?.last());
    source.is_none_or(|source| source["Action"] != "deny" && permits(&source["Permissions"], client))
}

fn object(version: &str, kind: &str, namespace: &str, name: &str, spec: &Json) -> Json {
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name, "namespace": namespace }, "spec": spec })
}

fn map(labels: &[(&str, &str)]) -> Json {
    labels.iter().map(|(key, value)| ((*key).to_owned(), json!(value))).collect::<Map<_, _>>().into()
}

#[test]
fn missing_pods_never_widen_access() {
    let (mut rng, mut admitted) = (Rng(0x5eed), 0);
    for _ in 0..1500 {
        let server =
            json!({ "port": { "number": 7001, "name": "http", "protocol": "HTTP" }, "hosts": ["*"] });
        let home = rng.pick(&NAMESPACES);
        let spec = json!({ "selector": { "istio": "ingress" }, "servers": [server] });
        let mut input = vec![object("networking.istio.io/v1", "Gateway", home, "edge", &spec)];
        let mut pods = |input: &mut Vec<Json>, namespaces: &[&'static str], own: &Labels| {
            let pods =
                rng.several(2, |rng| (rng.pick(namespaces), [&own[..], &[rng.pick(&EXTRA_LABELS)]].concat()));
            let is_given = rng.below(2) == 0;
            for (namespace, labels) in pods.iter().filter(|_| is_given) {
                let spec = json!({ "template": { "metadata": { "labels": map(labels) } } });
                input.push(object("apps/v1", "Deployment", namespace, &format!("d{}", input.len()), &spec));
            }
            pods
        };
        let gateway = pods(&mut input, &NAMESPACES, &vec![("istio", "ingress"), ("app", "edge")]);
        let services = ["api", "web"].map(|name| {
            let spec = json!({ "selector": { "app": name }, "ports": [{ "name": "http", "port": 80 }] });
            input.push(object("v1", "Service", "shop", name, &spec));
            (name, pods(&mut input, &["shop"], &vec![("app", name)]))
        });
        let policies = rng.several(3, |rng| {
            let names = [("istio", "ingress"), ("app", "edge"), ("app", "api")];
            let selector = [rng.pick(&names), rng.pick(&EXTRA_LABELS)]
                .into_iter()
                .filter(|_| rng.below(2) == 0)
                .collect();
            Policy {
                namespace: rng.pick(&NAMESPACES),
                selector,
                allows: rng.below(3) > 0,
                client: rng.pick(&CLIENTS),
            }
        });
        for (n, policy) in policies.iter().enumerate() {
            let action = if policy.allows { "ALLOW" } else { "DENY" };
            let mut spec = json!({ "action": action, "rules": [{ "from": [{ "source": { "ipBlocks": [policy.client] } }] }] });
            if !policy.selector.is_empty() {
                spec["selector"] = json!({ "matchLabels": map(&policy.selector) });
            }
            input.push(object(
                "security.istio.io/v1",
                "AuthorizationPolicy",
                policy.namespace,
                &format!("p{n}"),
                &spec,
            ));
        }
        let text = input.iter().map(Json::to_string).collect::<Vec<_>>().join("\n---\n");
        let file = InputFile { name: "in.yaml".into(), bytes: text.as_str().into() };
        let import = convert(Source::Istio, &[file], &Options::default()).unwrap();
        let listener = &import.json("api-gateway", &format!("{home}/ingress"))["Listeners"][0];
        assert!(listener.is_object(), "{text}");
        for client in CLIENTS {
            let decisions =
                services.iter().map(|(name, pods)| (*name, pods, service_permits(&import, name, client)));
            for (name, pods, permitted) in
                decisions.chain([("the gateway", &gateway, permits(&listener["Access"], client))])
            {
                admitted += usize::from(permitted);
                let is_refused = pods.iter().any(|pod| !is_allowed(&policies, pod, client));
                assert!(!(permitted && is_refused), "{name} admits {client}; its pods are {pods:?}\n{text}");
            }
        }
    }
    assert!(admitted > 3000, "only {admitted} of 9000 were admitted");
}
