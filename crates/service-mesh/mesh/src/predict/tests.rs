use super::*;
use entries::intentions;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use types::entry::{ConfigEntry, EntryBody};

fn read(entry: &Json) -> ConfigEntry {
    entries::read(entry).unwrap()
}

fn planned(http: Json, to: Json) -> Route {
    let routes = json!([{ "Match": { "HTTP": http }, "Destination": to }]);
    let entry = read(&json!({ "Kind": "service-router", "Name": "api", "Routes": routes }));
    let EntryBody::ServiceRouter(router) = &entry.body else { panic!("{entry:?}") };
    route(&router.routes[0]).unwrap()
}

/// A path that ends in `*` stands for a class.
fn request(path: &str) -> Request {
    path.strip_suffix('*')
        .map_or_else(|| Request::new("GET", path), |prefix| Request::below("GET", prefix))
        .unwrap()
}

fn shown(found: &Match) -> String {
    format!("{} {:?}", found.holds, Vec::from_iter(&found.depends_on))
}

fn verdict(permissions: Json, port: Option<u16>, request: &Request) -> String {
    let sources = json!([{ "Name": "web", "Permissions": permissions }]);
    let entries =
        [Arc::new(read(&json!({ "Kind": "service-intentions", "Name": "api", "Sources": sources })))];
    let plan = Permissions::plan(
        &intentions::all(&entries)[0],
        Callee { is_http: true, port, default_allow: false },
    );
    let found = plan.verdict(request);
    let open = found.open.iter().map(|(one, when)| format!("{} if {}; ", one.allow, shown(when)));
    format!("{}{}", String::from_iter(open), found.allows)
}

#[test]
fn a_match_names_the_unknown_facts_that_it_depends_on() {
    let absent = json!({ "Header": [{ "Name": "x", "Present": true, "Invert": true }] });
    for (http, path, expected) in [
        (json!({ "PathPrefix": "/a" }), "/a/b*", "true []"),
        (json!({ "PathPrefix": "/a/b" }), "/a*", "false []"),
        (json!({ "PathExact": "/a" }), "/a*", "false []"),
        (json!({ "PathPrefix": "/a/b", "CaseInsensitive": true }), "/A*", "false [Path]"),
        (json!({ "PathRegex": "/a.*" }), "/a*", "false [Path]"),
        (json!({ "PathRegex": "/a.*" }), "/ab", "true []"),
        (json!({ "PathRegex": "/a.*", "Methods": ["PUT"] }), "/*", "false []"),
        (absent, "/", "true [Headers]"),
        (json!({ "QueryParam": [{ "Name": "q", "Exact": "1" }] }), "/", "false [Query]"),
        (json!({ "QueryParam": [{ "Name": "q", "Exact": "1" }] }), "/?q=1", "true []"),
    ] {
        assert_eq!(
            shown(&request(path).matches(&planned(http.clone(), json!({})))),
            expected,
            "{http} {path}"
        );
    }
}

#[test]
fn permissions_see_what_a_route_has_made_of_the_request() {
    let permissions = json!([
        { "Action": "deny", "HTTP": { "PathPrefix": "/admin" } },
        { "Action": "allow", "HTTP": { "Header": [{ "Name": "x", "Exact": "1" }] } },
    ]);
    let regex = json!({ "PathRegexRewrite": { "Pattern": "^/old/(.*)$", "Substitution": "/admin/\\1" } });
    for (to, path, expected) in [
        (regex.clone(), "/old/x", "false"),
        (regex, "/old/*", "false if false [Path]; true if false [Headers]; false"),
        (json!({ "PrefixRewrite": "/admin/" }), "/old/*", "false"),
        (json!({ "RequestHeaders": { "Set": { "X": "1" } } }), "/old/*", "true"),
        (json!({ "RequestHeaders": { "Remove": ["x"] } }), "/old/*", "false"),
        (json!({ "RequestHeaders": { "Set": { "x": "1" } } }), "/old/../admin", "false"),
    ] {
        let sent = request(path).forwarded(&planned(json!({ "PathPrefix": "/old/" }), to.clone()), &[]);
        let received = sent.and_then(|sent| sent.normalized(None)).unwrap();
        assert_eq!(verdict(permissions.clone(), None, &received), expected, "{to} {path}");
    }
}

#[test]
fn a_port_and_a_token_are_facts() {
    let by_port = json!([{ "Action": "allow", "Ports": [80, 81], "HTTP": { "PathPrefix": "/a" } }]);
    let found = [(None, "/a"), (Some(81), "/a"), (Some(82), "/a"), (None, "/b")]
        .map(|(port, path)| verdict(by_port.clone(), port, &request(path)));
    assert_eq!(found, ["true if false [Port]; false", "true", "false", "false"]);
    let by_token = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/" }, "JWT": { "Providers": [{ "Name": "p" }] } }]);
    assert_eq!(verdict(by_token, None, &request("/")), "false if true [Token]; true");
}

#[test]
fn a_request_counts_towards_the_limit_of_its_path() {
    let limits =
        json!({ "RequestsPerSecond": 9, "Routes": [{ "PathPrefix": "/a", "RequestsPerSecond": 2 }] });
    let entry = read(
        &json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "RateLimits": { "InstanceLevel": limits } }),
    );
    let EntryBody::ServiceDefaults(defaults) = &entry.body else { panic!("{entry:?}") };
    let limits = &defaults.rate_limits.as_ref().unwrap().instance_level;
    assert_eq!(["/a/b", "/b"].map(|path| rate_limit(limits, &request(path)).unwrap().per_second), [2, 9]);
}
