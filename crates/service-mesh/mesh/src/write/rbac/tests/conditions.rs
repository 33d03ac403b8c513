//! Compares access plans with the generated RBAC rules, for every kind of caller and condition.

use super::*;
use crate::peers::Peer;
use proptest::{option, sample::select};
use types::peering::TrustBundle;

const WEST: &str = "west.consul";

/// Generates JSON objects in which each field of `choices` is set with probability 1/4.
fn fields(choices: Vec<(&'static str, Json)>) -> impl Strategy<Value = Json> {
    let one = |(key, values): (&'static str, Json)| {
        option::weighted(0.25, select(values.as_array().unwrap().clone()))
            .prop_map(move |v| Some((key.to_owned(), v?)))
    };
    let each: Vec<_> = choices.into_iter().map(one).collect();
    each.prop_map(|set| set.into_iter().flatten().collect::<Map<_, _>>()).prop_map(|mut set| {
        if set.is_empty() {
            set.insert("IPs".into(), json!(["10.1.0.0/16"]));
        }
        Json::Object(set)
    })
}

fn conditions(http: bool) -> impl Strategy<Value = Json> {
    let networks = json!([["10.0.0.0/8"], ["10.1.2.3", "2001:db8::/32"], ["0.0.0.0/0"], ["::/0"]]);
    let mut choices = vec![
        ("IPs", networks.clone()),
        ("Ports", json!([[80], [81, 82]])),
        ("MutualTLS", json!([true, false])),
    ];
    let token = |claim: Json| json!({ "Providers": [{ "Name": "okta", "VerifyClaims": [claim] }] });
    let header =
        |test: &str, value: Json| json!({ "Header": [{ "Name": "x-a", test: value, "Invert": true }] });
    if http {
        choices.extend([
            ("RemoteIPs", networks),
            ("Hosts", json!([["a.example"], ["*.Example"], ["a.*", "b"], ["*"]])),
            (
                "HTTP",
                json!([{ "PathPrefix": "/admin" }, { "PathExact": "/", "Methods": ["GET"] },
                header("Exact", json!("1")), header("Present", json!(true))]),
            ),
            (
                "JWT",
                json!([
                    token(json!({ "Path": ["role"], "Value": "x" })),
                    token(json!({ "Path": ["role"], "Contains": "x" }))
                ]),
            ),
        ]);
    }
    fields(choices)
}

fn entry() -> impl Strategy<Value = Json> {
    let permissions = |http| {
        let one = (select(vec!["allow", "deny"]), conditions(http), vec(conditions(http), 0..2));
        vec(
            one.prop_map(|(action, mut permission, not)| {
                (permission["Action"], permission["Not"]) = (action.into(), not.into());
                permission
            }),
            1..5,
        )
        .prop_map(|all| ("Permissions", Json::from(all)))
    };
    let sources = [
        ("web", "", ""),
        ("*", "", ""),
        ("*", "*", ""),
        ("*", "shop", ""),
        ("web", "", "west"),
        ("*", "*", "west"),
    ];
    let sources = sources.map(|(name, namespace, peer)| {
        let action = select(vec!["allow", "deny"]).prop_map(|action| ("Action", Json::from(action)));
        option::of(prop_oneof![action, permissions(false), permissions(true)].prop_map(
            move |(key, value)| json!({ "Name": name, "Namespace": namespace, "Peer": peer, key: value }),
        ))
    });
    (sources, option::weighted(0.2, Just(json!({ "Providers": [{ "Name": "okta" }] })))).prop_map(
        |(sources, jwt)| {
            let sources: Vec<_> =
                sources.into_iter().flatten().chain([json!({ "Name": "cron", "Action": "deny" })]).collect();
            json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources, "JWT": jwt })
        },
    )
}

fn id(trust_domain: &str, namespace: &str, name: &str) -> String {
    format!("spiffe://{trust_domain}/ns/{namespace}/dc/dc1/svc/{name}")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn the_plan_and_the_rules_agree(
        entry in entry(), default in any::<bool>(), trusted_hops in 0..2u32, port in option::of(80..82u16),
        calls in vec((
            select(vec!["10.1.2.3", "10.9.9.9", "192.0.2.1", "2001:db8::1"]), option::of(select(vec!["10.1.2.3", "192.0.2.1", "::ffff:10.1.2.3"])),
            select(&PATHS[..]), select(vec!["GET", "PUT"]), select(vec![("x-a", "1"), ("x-a", "2"), ("x-b", "1")]),
            select(vec!["A.example:80", "a.example.", "b", "x.example", "b@a.example", "[::1]:80"]),
            option::of(select(vec![json!("x"), json!(["y", "x"]), json!(["y"])])),
        ), 6),
    ) {
        let entries = [Arc::new(entries::read(&entry).unwrap())];
        let bundle = TrustBundle { peer: "west".into(), trust_domain: WEST.into(), exported_partition: "default".into(),
            root_pems: vec!["pem".into()], ..TrustBundle::default() };
        let west = [Peer::new(&Arc::new(bundle)).unwrap()];
        let gateway = || Some(format!("spiffe://{TRUST}/gateway/mesh/dc/dc1"));
        let mesh = Callers::Mesh { trust_domain: TRUST, forwarded: &west };
        let names = [("default", "Web"), ("default", "api"), ("shop", "web"), ("other", "web")];
        let of = |domain| names.map(|(namespace, name)| Some(id(domain, namespace, name)));
        let chains = [
            (mesh, of(TRUST).map(|id| (id, of(WEST)[0].clone())).to_vec()),
            (mesh, of(WEST).into_iter().chain([None, of(TRUST)[0].clone()]).map(|id| (gateway(), id)).collect()),
            (Callers::Peer(&west[0]), of(WEST).map(|id| (id, None)).to_vec()),
            (Callers::Plaintext, vec![(None, of(WEST)[0].clone())]),
        ];
        for ((callers, ids), http) in chains.iter().flat_map(|chain| [(chain, true), (chain, false)]) {
            let plan = plan(&entries, default, Chain { callers: *callers, http, port, trusted_hops });
            let rules = WRITER.rules(&plan);
            envoy::encode("envoy.config.rbac.v3.RBAC", &rules).unwrap();
            prop_assert_eq!(&serde_json::from_value::<Access>(json!(plan)).unwrap(), &plan);
            for ((id, forwarded), call) in ids.iter().flat_map(|id| calls.iter().map(move |call| (id, call))) {
                let (address, client, path, method, header, host, role) = call;
                let tokens = Vec::from_iter(role.iter().map(|role| ("okta".into(), json!({ "iss": "issuer", "role": role }))));
                let request = Request { path, headers: &[(":method", *method), (":authority", *host), *header], tokens: &tokens,
                    client: client.map(|ip| ip.parse().unwrap()), forwarded_id: forwarded.as_deref() };
                let (caller, request) = (Caller { id: id.as_deref(), address: address.parse().ok() }, http.then_some(&request));
                prop_assert_eq!(plan.allows(caller, request), envoy_allows(&rules, caller, request), "{:?} {:?} {:?} by {}", caller, forwarded, http.then_some(call), rules);
            }
        }
    }
}

#[test]
fn a_plaintext_caller_matches_only_wildcards_that_cover_the_destination() {
    let chain = Chain { callers: Callers::Plaintext, http: false, port: None, trusted_hops: 0 };
    let allows = |sources: Json| {
        let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources });
        plan(&[Arc::new(entries::read(&entry).unwrap())], false, chain).allows(Caller::default(), None)
    };
    let all = |key: &str, value: &str| json!({ "Name": "*", key: value, "Action": "allow" });
    for (key, value, expected) in [
        ("Namespace", "", true),
        ("Namespace", "default", true),
        ("Namespace", "*", true),
        ("Namespace", "shop", false),
        ("Partition", "far", false),
        ("Peer", "west", false),
        ("Name", "web", false),
    ] {
        assert_eq!(allows(json!([all(key, value)])), expected, "{key} {value}");
    }
    assert!(!allows(json!([all("Namespace", "*"), { "Name": "*", "Action": "deny" }])));
    for unknown_port in [
        json!({ "Action": "allow", "Ports": [80] }),
        json!({ "Action": "allow", "Not": [{ "Ports": [80] }] }),
    ] {
        assert!(!allows(json!([{ "Name": "*", "Permissions": [unknown_port] }])));
    }
}
