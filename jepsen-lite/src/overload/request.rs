//! Builds the HTTP requests of a flood, as costly as the limits allow, and without harm by their meaning.
//!
//! A route without an entry here gets the arguments that its description requires. They name the flood's own objects, and the mock
//! wherever an address is expected.

use super::{
    data::{self, NAME, OPERATIONS_MAX, PROXY, text},
    plan::{Filter, Options, Size, Wait},
    routes::{Parameter, Route},
    stage::MOCK,
};
use serde_json::{Value, json};

/// The ID of no server, session or other object.
pub(super) const UNKNOWN_ID: &str = "f100d000-0000-4000-8000-000000000000";
/// The selectors that a filter may use, the costliest first.
pub(super) const SELECTORS: [&str; 9] =
    ["Output", "Service.ID", "ServiceID", "Service", "SourceName", "Node", "Name", "ID", "MutualTLSMode"];
const FILTER_BYTES_MAX: usize = 128 << 10;
const PATTERNS_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) method: String,
    /// The path and the query.
    pub(super) target: String,
    pub(super) body: String,
}

impl Request {
    pub(super) fn new(method: &str, target: String, body: &str) -> Self {
        Self { method: method.to_owned(), target, body: body.to_owned() }
    }

    pub(super) fn get(target: &str) -> Self {
        Self::new("GET", target.to_owned(), "")
    }

    pub(super) fn put(target: &str, body: &Value) -> Self {
        Self::new("PUT", target.to_owned(), &body.to_string())
    }

    /// Appends a query parameter.
    pub(super) fn with(mut self, parameter: &str) -> Self {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(parameter);
        self
    }
}

/// The inputs of a route's requests.
pub(super) struct Template<'a> {
    pub(super) route: &'a Route,
    pub(super) options: Options,
    /// The ID of the object that [`fixture`] created.
    pub(super) id: String,
    pub(super) selector: &'static str,
}

impl Template<'_> {
    /// Builds one of many requests, which differ so that the agent cannot share their work. It does not wait for a change.
    pub(super) fn request(&self, version: usize) -> Request {
        let Self { route, options, .. } = self;
        let mut request = Request::new(&route.method, route.path.clone(), &self.body(version));
        for parameter in &route.parameters {
            if parameter.is_in_path {
                let placeholder = format!("{{{}}}", parameter.name);
                request.target = request.target.replace(&placeholder, &self.argument(parameter, version));
            }
        }
        let required = route.parameters.iter().filter(|it| it.is_required && !it.is_in_path);
        let required =
            required.map(|parameter| format!("{}={}", parameter.name, self.argument(parameter, version)));
        let costly =
            ["recurse", "relist", "expanded", "merge-central-config", "near=_agent", "loglevel=trace"];
        let costly = costly.into_iter().filter(|it| route.takes(it.split('=').next().unwrap_or_default()));
        // With an ID, these routes affect only that server.
        let server = route.path.starts_with("/v1/operator/raft/") && route.takes("id");
        let optional = [
            server.then(|| format!("id={UNKNOWN_ID}")),
            options.filter.map(|kind| format!("filter={}", escape(&filter(kind, self.selector, version)))),
            options.consistency.map(str::to_owned),
            options.is_pretty.then(|| "pretty".to_owned()),
        ];
        let parameters = required.chain(costly.map(str::to_owned)).chain(optional.into_iter().flatten());
        parameters.fold(request, |request, parameter| request.with(&parameter))
    }

    fn argument(&self, parameter: &Parameter, version: usize) -> String {
        let is_local = self.route.path.starts_with("/v1/agent/");
        match (self.route.id.as_str(), parameter.name.as_str()) {
            ("kv_get", "key") if self.options.wait == Wait::Leaked => format!("{NAME}/quiet/{version}"),
            ("kv_put", "key") => format!("{NAME}/written/{}", version % 7),
            ("kv_get" | "kv_delete", "key") | (_, "prefix") => format!("{NAME}/"),
            (_, "key") => format!("{NAME}/changing"),
            ("mesh_proxy_configuration", "id") => PROXY.to_owned(),
            ("agent_set_token", "kind") => "replication".to_owned(),
            // Only this kind can be filtered.
            ("config_list", "kind") if self.options.filter.is_some() => "service-defaults".to_owned(),
            (_, "kind") if self.route.path.starts_with("/v1/config/") => "service-intentions".to_owned(),
            (_, "id" | "accessor") if !is_local => self.id.clone(),
            (_, name) => match example(name, &parameter.schema) {
                Value::String(text) => text,
                other => other.to_string(),
            },
        }
    }

    fn body(&self, version: usize) -> String {
        let size = self.options.body;
        let by_size = |small: usize, large: usize| if size == Size::Small { small } else { large };
        let name = format!("{NAME}-written-{}", version % 7);
        let body = match (self.route.id.as_str(), size) {
            // A restore gets no archive, so it replaces nothing.
            ("kv_put" | "operator_restore_snapshot", _) => return text(by_size(1, VALUE_BYTES_MAX), version),
            ("event_fire", _) => return text(by_size(1, 300), version),
            ("txn_apply", Size::Amplifying) => {
                // Reading one tree again and again exceeds a limit, and must be rejected cheaply.
                let prefix = |n: usize| match n {
                    _ if version % 8 >= 6 => format!("{NAME}/"),
                    1 => format!("{NAME}/large/"),
                    _ => format!("{NAME}/small/{n}/"),
                };
                let read = |n| json!({ "KV": { "Verb": "get-tree", "Key": prefix(n) } });
                let mut ops: Vec<_> = (0..OPERATIONS_MAX).map(read).collect();
                // One write takes the reads through the log.
                if version % 2 == 1 {
                    ops[0] = json!({ "KV": { "Verb": "set", "Key": name } });
                }
                ops.into()
            }
            ("txn_apply", _) => data::sets(&name, &text(by_size(1, 2800), version)),
            ("catalog_register", Size::Amplifying) if version % 2 == 1 => data::wide_node(200, version),
            ("catalog_register", Size::Amplifying) => {
                let service = json!({ "Service": name, "Tags": data::tags(10_000, version) });
                json!({ "Node": name, "Address": "127.1.9.2", "Service": service, "Checks": data::checks(25, "", &name) })
            }
            ("catalog_register", _) => {
                let checks = data::checks(by_size(1, 4096), &text(800, version), "");
                json!({ "Node": name, "Address": "127.1.9.2", "Checks": checks })
            }
            ("catalog_deregister", _) => json!({ "Node": NAME }),
            ("services_register", _) => {
                json!({ "Name": name, "Tags": data::tags(by_size(1, 10_000), version) })
            }
            ("checks_register", _) => {
                json!({ "Name": name, "TTL": "1h", "Notes": text(by_size(1, 1 << 20), version) })
            }
            ("checks_update", _) => {
                let status = ["passing", "warning", "critical"][version % 3];
                json!({ "Status": status, "Output": text(by_size(1, 1 << 20), version) })
            }
            ("config_put", Size::Amplifying) => data::router(&name, 400, version),
            ("config_put", _) => data::intentions(&name, by_size(1, 10_000), version),
            ("config_plan" | "config_txn", _) => {
                let entries = (0..by_size(1, 5000)).map(|n| data::intentions(&format!("s{n}"), 3, version));
                json!({ "Entries": entries.collect::<Value>() })
            }
            ("acl_create_policy", _) => {
                json!({ "Name": name, "Rules": data::rules(by_size(1, 80_000), version) })
            }
            ("acl_update_policy", _) => {
                json!({ "Name": NAME, "Rules": data::rules(by_size(1, 80_000), version) })
            }
            ("acl_create_token" | "acl_update_token" | "acl_clone_token", _) => {
                json!({ "Description": text(by_size(1, 100_000), version) })
            }
            ("session_create", _) => json!({ "Name": text(by_size(1, 1024), version), "TTL": "1h" }),
            ("query_create" | "query_update", _) => {
                json!({ "Service": { "Service": NAME, "Tags": data::tags(by_size(1, 4000), version) } })
            }
            ("intentions_put", _) => json!({ "Action": "allow", "Description": text(500, version) }),
            ("coordinate_update", _) => {
                let coordinate =
                    json!({ "Vec": vec![version; 8], "Error": 1, "Adjustment": 0, "Height": 0.1 });
                json!({ "Node": NAME, "Coord": coordinate })
            }
            ("operator_install_key" | "operator_use_key", _) => json!({ "Key": harness::GOSSIP_KEY }),
            _ => {
                let Some(fields) = &self.route.fields else { return String::new() };
                fields.iter().map(|(name, schema)| (name.clone(), example(name, schema))).collect()
            }
        };
        body.to_string()
    }
}

/// The request that creates the object whose ID the path of `route` has.
pub(super) fn fixture(route: &Route) -> Option<Request> {
    let named = json!({ "Name": NAME });
    let query = json!({ "Name": NAME, "Service": { "Service": NAME } }).to_string();
    let fixtures = [
        ("/v1/acl/policy/", Request::put("/v1/acl/policy", &named)),
        ("/v1/acl/role/", Request::put("/v1/acl/role", &named)),
        ("/v1/acl/token/", Request::put("/v1/acl/token", &json!({}))),
        ("/v1/session/", Request::put("/v1/session/create", &json!({ "TTL": "1h" }))),
        ("/v1/query/", Request::new("POST", "/v1/query".to_owned(), &query)),
    ];
    fixtures.into_iter().find(|(prefix, _)| route.path.starts_with(prefix)).map(|(_, request)| request)
}

/// A harmless value for a parameter or field.
fn example(name: &str, schema: &Value) -> Value {
    let name = name.to_lowercase();
    match schema["type"].as_str() {
        _ if !schema["enum"][0].is_null() => schema["enum"][0].clone(),
        Some("boolean") => false.into(),
        Some("integer" | "number") => 1.into(),
        Some("object") => json!({}),
        _ if name.contains("url") || name.contains("uri") => format!("http://{MOCK}/").into(),
        _ if name.contains("addr") || name.contains("host") => MOCK.to_string().into(),
        _ => NAME.into(),
    }
}

fn filter(kind: Filter, selector: &str, version: usize) -> String {
    let comparison = |n: usize| format!("{selector} == \"{version:03}-{n:04}\"");
    let terms: Vec<String> = match kind {
        Filter::Comparisons => (0..500).map(comparison).collect(),
        Filter::Longest => {
            let count = FILTER_BYTES_MAX / (comparison(0).len() + " or ".len());
            (1..count).map(comparison).chain([format!("{selector} != \"-\"")]).collect()
        }
        // Without a literal, the matcher cannot skip any part of the text.
        Filter::Patterns => {
            let last = char::from(b'A' + (version % 26) as u8);
            let pattern = |n| format!("[a-z]{{{},20}}[0-9]{{{}}}[A-{last}]", 1 + n % 16, 1 + n / 16);
            (0..PATTERNS_MAX).map(|n| format!("{selector} matches \"{}\"", pattern(n))).collect()
        }
    };
    terms.join(" or ")
}

fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b' ' => out.push('+'),
            b'-' | b'.' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => out.push(byte.into()),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(route: &Route) -> Request {
        Template { route, options: Options::default(), id: UNKNOWN_ID.to_owned(), selector: "Name" }
            .request(0)
    }

    #[test]
    fn every_route_gets_its_arguments() -> anyhow::Result<()> {
        for route in Route::all()? {
            let Request { target, .. } = request(&route);
            assert!(!target.contains(['{', ' ', '"']), "{target}");
            match route.id.as_str() {
                "agent_join" => assert_eq!(target, format!("/v1/agent/join/{MOCK}")),
                "operator_transfer_leader" | "operator_remove_peer" => assert!(target.contains(UNKNOWN_ID)),
                "kv_delete" => assert_eq!(target, "/v1/kv/flood/?recurse"),
                _ => {}
            }
        }
        Ok(())
    }

    #[test]
    fn the_longest_filter_is_just_within_the_limit() {
        for selector in SELECTORS {
            let bytes = filter(Filter::Longest, selector, 399).len();
            assert!((FILTER_BYTES_MAX - 100..=FILTER_BYTES_MAX).contains(&bytes), "{selector}: {bytes}");
        }
    }
}
