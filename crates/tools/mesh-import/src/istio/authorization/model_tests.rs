//! Generates random policies, and compares Istio's decisions with the decisions of the imported intentions.

use crate::{Import, InputFile, Level, Options, Source, convert};
use serde_json::{Value as Json, json};
use std::{cell::RefCell, collections::HashMap};
use types::entry::{
    EntryBody, EntryKind, IntentionConditions, IntentionHeaderMatch, IntentionHttp, IntentionJwt,
    IntentionPermission, IntentionSource,
};

/// Namespace, service and account of each pod. `cart` shares an account, `mixed` has two, and the last two pods are not in the input.
const PODS: [[&str; 3]; 8] = [
    ["shop", "api", "api"],
    ["shop", "web", "front"],
    ["shop", "cart", "front"],
    ["shop", "mixed", "old"],
    ["shop", "mixed", "api"],
    ["shop-test", "probe", "front"],
    ["shop", "unlisted", "unlisted"],
    ["shop-elsewhere", "stranger", "front"],
];
const ROUNDS: usize = 150;
const ISSUERS: [&str; 2] = ["one", "two"];

/// A xorshift generator, so that every run tries the same policies.
pub(super) struct Rng(pub u64);

impl Rng {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 8) as usize % bound
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    pub fn several<T>(&mut self, most: usize, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..=self.below(most)).map(|_| one(self)).collect()
    }
}

/// The `source` fields of generated policies, each with its space-separated candidate values.
const SOURCES: [(&str, &str); 7] = [
    (
        "principals",
        "cluster.local/ns/shop/sa/front cluster.local/ns/shop-test/sa/front cluster.local/ns/shop/* *",
    ),
    (
        "principals",
        "*/sa/front cluster.local/ns/shop/sa/old cluster.local/ns/shop/sa/un* other.org/ns/shop/sa/api */ns/shop/sa/api",
    ),
    ("namespaces", "shop shop-test * shop-*"),
    ("serviceAccounts", "shop/front shop-test/front"),
    ("requestPrincipals", "* one/* two/* one/ann one/a*"),
    ("ipBlocks", "10.0.0.1 10.0.0.2"),
    ("misspelt", "x"),
];
const OPERATIONS: [(&str, &str); 4] = [
    ("paths", "/a /a/* /b *.js /a/{*}/c *"),
    ("methods", "GET POST P*"),
    ("hosts", "api *.example"),
    ("ports", "8080 9090"),
];
const CONDITIONS: [(&str, &str); 6] = [
    ("request.headers[x-role]", "admin ad* *"),
    ("request.auth.claims[tier]", "gold silver g*"),
    ("request.auth.claims[tier]", "gold silver"),
    ("source.namespace", "shop shop-test"),
    ("source.ip", "10.0.0.1"),
    ("connection.sni", "api"),
];

fn random_policy(rng: &mut Rng, number: usize) -> Json {
    let field = |rng: &mut Rng, fields: &[(&'static str, &'static str)]| {
        let (key, values) = rng.pick(fields);
        let values: Vec<_> = values.split(' ').collect();
        (key, rng.below(4) == 0, rng.several(2, |rng| rng.pick(&values)))
    };
    let item = |rng: &mut Rng, name: &str, fields| {
        let members = rng.several(2, |rng| match field(rng, fields) {
            (key, true, values) => (format!("not{}{}", key[..1].to_uppercase(), &key[1..]), values),
            (key, false, values) => (key.to_owned(), values),
        });
        json!({ name: members.into_iter().collect::<Json>() })
    };
    let rule = |rng: &mut Rng| {
        let mut rule = json!({});
        if rng.below(3) > 0 {
            rule["from"] = rng.several(2, |rng| item(rng, "source", &SOURCES[..])).into();
        }
        if rng.below(3) > 0 {
            rule["to"] = rng.several(2, |rng| item(rng, "operation", &OPERATIONS[..])).into();
        }
        if rng.below(3) == 0 {
            let (key, negated, values) = field(rng, &CONDITIONS);
            rule["when"] = json!([{ "key": key, (if negated { "notValues" } else { "values" }): values }]);
        }
        rule
    };
    let mut spec = json!({ "action": rng.pick(&["ALLOW", "ALLOW", "DENY"]), "rules": rng.several(2, rule) });
    match rng.below(10) {
        0 | 1 => {}
        2 => spec["selector"] = json!({ "matchLabels": { "app": "mixed", "account": "old" } }),
        3 => spec["selector"] = json!({ "matchLabels": { "app": "mixed" } }),
        _ => spec["selector"] = json!({ "matchLabels": { "app": "api" } }),
    }
    let namespace = rng.pick(&["shop", "shop", "shop", "istio-system"]);
    object("security.istio.io/v1", "AuthorizationPolicy", namespace, &format!("p{number}"), spec)
}

fn object(version: &str, kind: &str, namespace: &str, name: &str, spec: Json) -> Json {
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name, "namespace": namespace }, "spec": spec })
}

fn cluster(plaintext: bool) -> Vec<Json> {
    let mut all = Vec::new();
    for [namespace, service, account] in &PODS[..6] {
        let ports = json!([{ "name": "http", "port": 8080 }, { "name": "http-admin", "port": 9090 }]);
        all.push(object(
            "v1",
            "Service",
            namespace,
            service,
            json!({ "selector": { "app": service }, "ports": ports }),
        ));
        let labels = json!({ "app": service, "account": account });
        let pod = json!({ "template": { "metadata": { "labels": labels }, "spec": { "serviceAccountName": account } } });
        all.push(object("apps/v1", "Deployment", namespace, &format!("{service}-{account}"), pod));
    }
    let security = |kind, spec| object("security.istio.io/v1", kind, "shop", "all", spec);
    let rules = ISSUERS.map(|issuer| json!({ "issuer": issuer, "jwksUri": "http://keys.example/" }));
    all.push(security("RequestAuthentication", json!({ "jwtRules": rules })));
    all.extend(
        plaintext.then(|| security("PeerAuthentication", json!({ "mtls": { "mode": "PERMISSIVE" } }))),
    );
    all
}

#[derive(Debug)]
struct Request {
    /// The caller's identity; `None` for a plaintext request.
    from: Option<[&'static str; 3]>,
    to: [&'static str; 3],
    ip: &'static str,
    port: u32,
    host: &'static str,
    method: &'static str,
    path: &'static str,
    role: Option<&'static str>,
    /// The issuer, subject and tier claims of the request's JWT, if it has one.
    token: Option<[&'static str; 3]>,
    /// The value that the model assumes for every condition that intentions cannot express.
    unknown: bool,
}

fn random_request(rng: &mut Rng, plaintext: bool) -> Request {
    let to = rng.pick(&[PODS[0], PODS[0], PODS[0], PODS[3], PODS[4], PODS[6]]);
    Request {
        from: (!plaintext || to == PODS[6] || rng.below(4) > 0).then(|| rng.pick(&PODS)),
        to,
        ip: rng.pick(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]),
        port: rng.pick(&[8080, 9090]),
        host: rng.pick(&["api", "API", "api:8080", "www.example"]),
        method: rng.pick(&["GET", "POST", "PUT"]),
        path: rng.pick(&["/a", "/a/x/c", "/a/x.js", "/b", "/other"]),
        role: rng.pick(&[None, Some("admin"), Some("adviser"), Some("guest")]),
        token: (rng.below(3) > 0)
            .then(|| [rng.pick(&ISSUERS), rng.pick(&["ann", "al"]), rng.pick(&["gold", "green"])]),
        unknown: rng.below(2) == 0,
    }
}

fn list(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Whether Istio would allow the request, according to its reference documentation.
fn istio_allows(policies: &[Json], r: &Request) -> bool {
    let has = |key: &str, values: &Json| {
        let actual = match key {
            "principals" => {
                r.from.map(|[namespace, _, account]| format!("cluster.local/ns/{namespace}/sa/{account}"))
            }
            "namespaces" | "source.namespace" => r.from.map(|from| from[0].to_owned()),
            "serviceaccounts" => r.from.map(|[namespace, _, account]| format!("{namespace}/{account}")),
            "requestprincipals" => r.token.map(|[issuer, subject, _]| format!("{issuer}/{subject}")),
            "request.auth.claims[tier]" => r.token.map(|token| token[2].to_owned()),
            "request.headers[x-role]" => r.role.map(str::to_owned),
            "ipblocks" | "source.ip" => Some(r.ip.to_owned()),
            "paths" => Some(r.path.to_owned()),
            "methods" => Some(r.method.to_owned()),
            "hosts" => Some(r.host.to_lowercase()),
            "ports" => Some(r.port.to_string()),
            _ => return r.unknown,
        };
        let fits = |value: &str, actual: &str| match value {
            "/a/{*}/c" => actual == "/a/x/c",
            _ if value.starts_with('*') => actual.ends_with(&value[1..]),
            _ if value.ends_with('*') => actual.starts_with(&value[..value.len() - 1]),
            _ => actual == value,
        };
        actual.is_some_and(|actual| list(values).iter().any(|value| fits(value.as_str().unwrap(), &actual)))
    };
    let all_fields = |fields: &Json| {
        fields.as_object().unwrap().iter().all(|(key, values)| match key.to_lowercase().strip_prefix("not") {
            Some(key) => !has(key, values),
            None => has(&key.to_lowercase(), values),
        })
    };
    let any_item =
        |items: &Json, key: &str| items.is_null() || list(items).iter().any(|item| all_fields(&item[key]));
    let condition = |c: &Json| match c["values"].is_null() {
        true => !has(c["key"].as_str().unwrap(), &c["notValues"]),
        false => has(c["key"].as_str().unwrap(), &c["values"]),
    };
    let matches = |spec: &&Json| {
        list(&spec["rules"]).iter().any(|rule| {
            any_item(&rule["from"], "source")
                && any_item(&rule["to"], "operation")
                && list(&rule["when"]).iter().all(condition)
        })
    };
    let selects = |spec: &&Json| {
        let labels = &spec["selector"]["matchLabels"];
        [("app", r.to[1]), ("account", r.to[2])]
            .iter()
            .all(|(key, value)| labels[key].is_null() || labels[key] == *value)
    };
    let (allows, denies): (Vec<_>, Vec<_>) = policies
        .iter()
        .map(|policy| &policy["spec"])
        .filter(selects)
        .partition(|spec| spec["action"] == "ALLOW");
    !denies.iter().any(matches) && (allows.is_empty() || allows.iter().any(matches))
}

fn regex_matches(regex: &str, text: &str) -> bool {
    thread_local!(static COMPILED: RefCell<HashMap<String, pattern::Regex>> = RefCell::default());
    COMPILED.with_borrow_mut(|all| {
        all.entry(regex.to_owned()).or_insert_with(|| pattern::Regex::anchored(regex).unwrap()).is_match(text)
    })
}

fn header_matches(header: &IntentionHeaderMatch, r: &Request) -> bool {
    assert!(!header.invert && header.contains.is_empty());
    let value = match header.name.as_str() {
        ":authority" => Some(r.host),
        ":method" => Some(r.method),
        _ => r.role,
    };
    value.map(|value| if header.ignore_case { value.to_lowercase() } else { value.to_owned() }).is_some_and(
        |value| {
            (header.exact.is_empty() || header.exact == value)
                && value.starts_with(header.prefix.as_str())
                && value.ends_with(header.suffix.as_str())
                && (header.regex.is_empty() || regex_matches(&header.regex, &value))
        },
    )
}

fn conditions_hold(conditions: &IntentionConditions, http: Option<&IntentionHttp>, r: &Request) -> bool {
    assert!(conditions.hosts.is_empty() && conditions.remote_ips.is_empty());
    (conditions.ips.is_empty() || conditions.ips.iter().any(|ip| ip == r.ip || ip == "0.0.0.0/0"))
        && (conditions.ports.is_empty() || conditions.ports.contains(&r.port))
        && conditions.mutual_tls.is_none_or(|wanted| wanted == r.from.is_some())
        && http.is_none_or(|http| {
            (http.path_exact.is_empty() || http.path_exact == r.path)
                && r.path.starts_with(http.path_prefix.as_str())
                && (http.methods.is_empty() || http.methods.iter().any(|method| method == r.method))
                && http.header.iter().all(|header| header_matches(header, r))
                && (http.path_regex.is_empty() || regex_matches(&http.path_regex, r.path))
        })
}

fn has_token(jwt: Option<&IntentionJwt>, r: &Request) -> bool {
    let Some(jwt) = jwt else { return true };
    let Some([issuer, subject, tier]) = r.token else { return false };
    jwt.providers.iter().filter(|provider| provider.name == issuer).any(|provider| {
        provider
            .verify_claims
            .iter()
            .all(|claim| if claim.path == ["sub"] { claim.value == subject } else { claim.contains == tier })
    })
}

/// Evaluates the intentions as `docs/how-to/intentions.md` specifies. `None` if the default policy applies.
fn intentions_allow(import: &Import, r: &Request) -> Option<bool> {
    let sources = |name: &str| {
        let entries = import.entries.iter().map(|imported| &imported.entry);
        let mut entries =
            entries.filter(|e| e.kind() == EntryKind::ServiceIntentions && e.tenancy.namespace() == "shop");
        match entries.find(|entry| entry.name == name).map(|entry| &entry.body) {
            Some(EntryBody::ServiceIntentions(body)) => &body.sources[..],
            _ => &[],
        }
    };
    let [namespace, service, _] = r.from.unwrap_or(["shop", "", ""]);
    let find = |sources: &[IntentionSource]| {
        let mut keys = [(namespace, service), (namespace, "*"), ("*", "*")].into_iter();
        keys.find_map(|(namespace, name)| sources.iter().find(|s| s.namespace == namespace && s.name == name))
            .cloned()
    };
    let source = find(sources(r.to[1])).or_else(|| find(sources("*")))?;
    if source.permissions.is_empty() {
        return Some(source.action == "allow");
    }
    let matches = |p: &&IntentionPermission| {
        conditions_hold(&p.conditions, p.http.as_ref(), r)
            && !p.not.iter().any(|not| {
                conditions_hold(&not.conditions, not.http.as_ref(), r) && has_token(not.jwt.as_ref(), r)
            })
    };
    let first = source.permissions.iter().find(matches).expect("the last permission matches everything");
    assert!(
        first.action == "allow" || first.jwt.is_none(),
        "a token on a deny depends on the default policy"
    );
    Some(first.action == "allow" && has_token(first.jwt.as_ref(), r))
}

#[test]
fn intentions_never_allow_more_and_are_equal_unless_reported() {
    let rng = &mut Rng(0x9e37_79b9_7f4a_7c15);
    let (mut equivalent, mut decided) = (0, [0, 0]);
    for round in 0..ROUNDS {
        let plaintext = round % 2 == 0;
        let policies: Vec<_> = (0..=rng.below(3)).map(|number| random_policy(rng, number)).collect();
        let items: Vec<_> = cluster(plaintext).into_iter().chain(policies.clone()).collect();
        let bytes = json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string().into_bytes();
        let import =
            convert(Source::Istio, &[InputFile { name: "in.json".into(), bytes }], &Options::default())
                .unwrap();
        let shown = || format!("{}\n{:#?}", json!(policies), import.notes);
        assert!(import.notes.iter().all(|note| !note.text.contains("is invalid")), "{}", shown());
        // Ignore the `ROOT_POLICY` note. It concerns services outside the input's namespaces, which the model never calls.
        let is_exact =
            import.notes.iter().all(|note| note.level > Level::Differs || note.text == super::ROOT_POLICY);
        equivalent += usize::from(is_exact);
        for _ in 0..60 {
            let request = random_request(rng, plaintext);
            let (before, after) =
                (istio_allows(&policies, &request), intentions_allow(&import, &request).unwrap_or(true));
            assert!(before || !after, "more open: {request:?}\n{}", shown());
            assert!(before == after || !is_exact, "not reported: {request:?}\n{}", shown());
            decided[usize::from(after)] += 1;
        }
    }
    assert!(
        equivalent > ROUNDS / 10 && decided.iter().all(|count| *count > ROUNDS * 10),
        "{equivalent} {decided:?}"
    );
}
