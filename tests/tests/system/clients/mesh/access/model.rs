//! Generates random intentions and requests, and models the decisions that `docs/how-to/intentions.md` prescribes. The model shares no code
//! with the product.

use rand::{RngExt as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng as Random;
use regex::Regex;
use serde_json::{Value, json};

/// A service, as `[partition, namespace, name]`.
pub(super) type Service = [&'static str; 3];

pub(super) const CALLERS: [Service; 7] = [
    ["default", "default", "web"],
    ["default", "default", "Cron"],
    ["default", "shop", "web"],
    ["default", "shop", "a.b"],
    ["default", "shop", "axb"],
    ["default", "shop", "Ärzte"],
    ["far", "default", "web"],
];
const WILDCARDS: [Service; 4] =
    [["default", "default", "*"], ["default", "shop", "*"], ["default", "*", "*"], ["far", "*", "*"]];
pub(super) const PROVIDERS: [&str; 2] = ["okta", "auth0"];
const ROLES: [&str; 2] = ["admin", "user"];
const ACTIONS: [&str; 2] = ["allow", "deny"];
const METHODS: [&str; 3] = ["GET", "POST", "DELETE"];
const PATHS: [&str; 5] = ["/", "/a", "/a/b", "/ab", "/c"];
const HEADERS: [&str; 3] = ["Host", "x-key", "X-Env"];
const VALUES: [&str; 4] = ["one", "ONE", "done", "on"];

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Validity {
    Valid,
    Expired,
    WrongKey,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token {
    pub(super) issuer: &'static str,
    pub(super) role: &'static str,
    pub(super) validity: Validity,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) query: &'static str,
    pub(super) headers: Vec<(&'static str, &'static str)>,
    pub(super) token: Option<Token>,
}

fn pick<T: Copy>(random: &mut Random, from: &[T]) -> T {
    from[random.random_range(0..from.len())]
}

pub(super) fn request(random: &mut Random) -> Request {
    use Validity::{Expired, Valid, WrongKey};
    let header = |name| (name == "Host" || random.random()).then(|| (name, pick(random, &VALUES)));
    Request {
        headers: HEADERS.into_iter().filter_map(header).collect(),
        method: pick(random, &METHODS),
        path: pick(random, &PATHS),
        query: pick(random, &["", "?next=/c"]),
        token: random.random_bool(0.8).then(|| Token {
            issuer: pick(random, &PROVIDERS),
            role: pick(random, &ROLES),
            validity: pick(random, &[Valid, Valid, Valid, Valid, Expired, WrongKey]),
        }),
    }
}

fn jwt(random: &mut Random) -> Option<Value> {
    let count = random.random_bool(0.3).then(|| pick(random, &[0, 1, 1, 1, 1, 2, 2, 2]))?;
    let provider = |_| {
        let claim = json!({ "Path": ["user", "role"], "Value": pick(random, &ROLES) });
        json!({ "Name": pick(random, &["okta", "Okta", "auth0"]), "VerifyClaims": random.random_bool(0.5).then_some([claim]) })
    };
    Some(json!({ "Providers": (0..count).map(provider).collect::<Vec<_>>() }))
}

fn header(random: &mut Random) -> Value {
    let mut out = match pick(random, &["Present", "Regex", "Exact", "Prefix", "Suffix", "Contains"]) {
        "Present" => json!({ "Present": true }),
        "Regex" => json!({ "Regex": pick(random, &["one?", ".*ne", "[a-z]*"]) }),
        kind => json!({ kind: pick(random, &VALUES), "IgnoreCase": random.random_bool(0.3) }),
    };
    out["Name"] = pick(random, &HEADERS).into();
    out["Invert"] = random.random_bool(0.5).into();
    out
}

fn permission(random: &mut Random) -> Value {
    let mut http = match pick(random, &["PathExact", "PathPrefix", "PathPrefix", "PathRegex", ""]) {
        "" => Value::Null,
        "PathRegex" => json!({ "PathRegex": pick(random, &["/a.*", "/[ac]", ".*b"]) }),
        kind => json!({ kind: pick(random, &PATHS) }),
    };
    if http.is_null() || random.random_bool(0.3) {
        http["Header"] = (0..random.random_range(1..3)).map(|_| header(random)).collect();
    }
    if random.random_bool(0.3) {
        http["Methods"] = METHODS.sample(random, 2).copied().collect();
    }
    json!({ "Action": pick(random, &ACTIONS), "HTTP": http, "JWT": jwt(random) })
}

/// A service-intentions entry in the namespace `shop`.
pub(super) fn entry(random: &mut Random, destination: &str, layer7: bool) -> Value {
    let (all, count) = ([&CALLERS[..], &WILDCARDS].concat(), random.random_range(1..7));
    let chosen = all.sample(random, count);
    let sources = chosen.map(|[partition, namespace, name]| {
        let name = if random.random_bool(0.2) { name.to_ascii_uppercase() } else { (*name).to_owned() };
        let mut source = json!({ "Partition": partition, "Namespace": namespace, "Name": name });
        match layer7 && random.random_bool(0.7) {
            true => {
                source["Permissions"] = (0..random.random_range(1..10)).map(|_| permission(random)).collect();
            }
            false => source["Action"] = pick(random, &ACTIONS).into(),
        }
        source
    });
    let sources: Value = sources.collect();
    json!({ "Kind": "service-intentions", "Namespace": "shop", "Name": destination, "Sources": sources, "JWT": jwt(random) })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn names(value: &Value, name: &str) -> bool {
    value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name))
}

fn satisfies(token: Option<Token>, jwt: &Value) -> bool {
    let providers = list(&jwt["Providers"]);
    let accepts = |p: &Value, t: Token| {
        names(&p["Name"], t.issuer) && list(&p["VerifyClaims"]).iter().all(|c| c["Value"] == t.role)
    };
    providers.is_empty()
        || token.is_some_and(|t| t.validity == Validity::Valid && providers.iter().any(|p| accepts(p, t)))
}

/// Whether `text` satisfies the string matchers of a rule.
fn text_matches(rule: &Value, text: &str) -> bool {
    let fold = |text: &str| if rule["IgnoreCase"] == true { text.to_lowercase() } else { text.to_owned() };
    rule.as_object().into_iter().flatten().all(|(kind, wanted)| {
        let (text, wanted) = (fold(text), fold(wanted.as_str().unwrap_or_default()));
        match kind.trim_start_matches("Path") {
            "Exact" => text == wanted,
            "Prefix" => text.starts_with(&wanted),
            "Suffix" => text.ends_with(&wanted),
            "Contains" => text.contains(&wanted),
            "Regex" => Regex::new(&format!("^(?:{wanted})$")).is_ok_and(|regex| regex.is_match(&text)),
            _ => true,
        }
    })
}

fn matches(permission: &Value, request: &Request) -> bool {
    let header = |rule: &Value| match request.headers.iter().find(|(name, _)| names(&rule["Name"], name)) {
        Some((_, value)) => text_matches(rule, value) != (rule["Invert"] == true),
        None => rule["Invert"] == true && (rule["Present"] == true || permission["Action"] == "deny"),
    };
    let http = &permission["HTTP"];
    (http["Methods"].is_null() || list(&http["Methods"]).contains(&request.method.into()))
        && text_matches(http, request.path)
        && list(&http["Header"]).iter().all(header)
}

/// Authorizes a request, or a connection if there is no request. `entries` are the intentions of the destination and of `*`.
pub(super) fn allows(
    entries: [&Value; 2],
    default: bool,
    caller: Service,
    request: Option<&Request>,
) -> bool {
    let [partition, namespace, name] = caller;
    let found = entries.into_iter().find_map(|entry| {
        [(namespace, name), (namespace, "*"), ("*", "*")].into_iter().find_map(|(namespace, name)| {
            let is = |s: &&Value| {
                s["Partition"] == partition && s["Namespace"] == namespace && names(&s["Name"], name)
            };
            Some((entry, list(&entry["Sources"]).iter().find(is)?))
        })
    });
    let Some((entry, source)) = found else { return default };
    if !satisfies(request.and_then(|r| r.token), &entry["JWT"]) {
        return false;
    }
    let Some(request) = request.filter(|_| source["Action"].is_null()) else {
        return source["Action"] == "allow";
    };
    for permission in list(&source["Permissions"]).iter().filter(|p| matches(p, request)) {
        let has_token = satisfies(request.token, &permission["JWT"]);
        if permission["Action"] == "allow" {
            return has_token;
        }
        if has_token || !default {
            return false;
        }
    }
    default
}
