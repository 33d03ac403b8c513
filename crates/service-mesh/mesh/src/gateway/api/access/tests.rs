#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use crate::peers::world::World;
use proxy_plan::{
    Chain, EscapedSlashes, Filter, Handler, Http, Resource, RouteAccess, RouteTable, access::Caller,
};
use serde_json::{Value as Json, json};

/// Configures a gateway with one listener and one `http-route`, which has a rule per item of `filters`. Returns its chain and routes.
fn gateway(mut world: World, mut listener: Json, filters: &[Json]) -> (Chain, Option<RouteTable>) {
    let is_http = !filters.is_empty();
    let (protocol, kind) = if is_http { ("http", "http-route") } else { ("tcp", "tcp-route") };
    (listener["Name"], listener["Port"], listener["Protocol"]) = ("l".into(), 80.into(), protocol.into());
    let keys = json!({ "Local": { "Filename": "/keys" } });
    let services = json!([{ "Name": "web" }]);
    let rule = |(at, filters)| json!({ "Matches": [{ "Path": { "Match": "exact", "Value": format!("/{at}") } }], "Filters": filters, "Services": services });
    let rules = Json::from_iter(filters.iter().enumerate().map(rule));
    let (field, value) = if is_http { ("Rules", rules) } else { ("Services", services) };
    world.write(json!({ "Kind": "jwt-provider", "Name": "okta", "Issuer": "i", "JSONWebKeySet": keys }));
    world.write(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": protocol }));
    world.write(json!({ "Kind": "api-gateway", "Name": "p", "Listeners": [listener] }));
    world.write(json!({ "Kind": kind, "Name": "r", "Parents": [{ "Kind": "api-gateway", "Name": "p" }], field: value }));
    let (mut chain, mut table) = (None, None);
    for plan in world.configure("api-gateway", json!({})).resources.unwrap().decoded_plans() {
        match plan {
            Resource::Listener(mut listener) => chain = listener.chains.pop(),
            Resource::Routes(routes) => table = Some(*routes),
            _ => {}
        }
    }
    (chain.unwrap(), table)
}

fn http(chain: &Chain) -> &Http {
    let Handler::Http(http) = &chain.handler else { panic!("{chain:?}") };
    http
}

fn jwt() -> Json {
    json!({ "Providers": [{ "Name": "okta" }] })
}

fn access(field: &str, value: Json) -> Json {
    json!({ "Access": [{ "Action": "allow", field: value }] })
}

fn by_address() -> Json {
    access("IPs", json!(["10.0.0.0/8"]))
}

/// Summarizes the route configuration's name, the filters, and each route's requirement. `?` marks a route that skips JWT verification.
fn summary(listener: Json, filters: &[Json]) -> String {
    let (chain, table) = gateway(World::planned(), listener, filters);
    let table = table.unwrap();
    let filters = http(&chain).filters.iter().filter_map(|filter| match filter {
        Filter::Jwt(_) => Some("jwt"),
        Filter::ListenerAccess => Some("listener"),
        Filter::RouteAccess => Some("route"),
        _ => None,
    });
    let routes = table.hosts[0].routes.iter().map(|route| {
        let required = match route.access.as_deref() {
            None => "open",
            Some(RouteAccess::Tokens(_)) => "tokens",
            Some(RouteAccess::Rules(_)) => "rules",
        };
        format!("{required}{}", if route.skip_jwt { "?" } else { "" })
    });
    let shared = table.access.iter().map(|_| "shared".to_owned());
    format!(
        "{}: {}: {}",
        table.name,
        Vec::from_iter(filters).join(" "),
        Vec::from_iter(shared.chain(routes)).join(" ")
    )
}

#[test]
fn a_listener_has_the_filters_that_its_rules_need() {
    let (open, token) = (|| json!({}), || json!({ "JWT": jwt() }));
    for (listener, filters, expected) in [
        (open(), vec![open()], "80: : open"),
        (open(), vec![token(), open()], "80-jwt: jwt route: tokens open?"),
        (open(), vec![by_address(), open()], "80-access: listener route: rules open"),
        (open(), vec![access("JWT", jwt()), by_address()], "80-jwt-access: jwt listener route: rules rules?"),
        (by_address(), vec![open()], "80-access: listener route: shared open"),
        (access("JWT", jwt()), vec![open()], "80-jwt-access: jwt listener route: shared open"),
    ] {
        assert_eq!(summary(listener, &filters), expected);
    }
}

#[test]
fn paths_are_normalized_where_they_decide_what_is_required() {
    let (open, path) = (|| json!({}), json!({ "PathPrefix": "/a" }));
    for (listener, filters, is_strict) in [
        (open(), vec![by_address(), by_address()], false),
        (open(), vec![by_address(), open()], true),
        (open(), vec![access("HTTP", path.clone())], true),
        (access("Not", json!([{ "HTTP": path }])), vec![open()], true),
    ] {
        let found = http(&gateway(World::planned(), listener, &filters).0).normalize;
        let redirects = found.escaped_slashes == Some(EscapedSlashes::UnescapeAndRedirect);
        assert_eq!([found.merge_slashes, found.strip_host_port, redirects], [is_strict; 3], "{filters:?}");
    }
    let mut world = World::planned();
    let incoming = json!({ "RequestNormalization": { "PathWithEscapedSlashesAction": "REJECT_REQUEST" } });
    world.write(json!({ "Kind": "mesh", "HTTP": { "Incoming": incoming } }));
    let (chain, _) = gateway(world, open(), &[by_address(), open()]);
    assert_eq!(http(&chain).normalize.escaped_slashes, Some(EscapedSlashes::RejectRequest));
}

#[test]
fn a_tcp_listener_admits_only_its_addresses() {
    assert_eq!(gateway(World::planned(), json!({}), &[]).0.access, None);
    let rules = gateway(World::planned(), by_address(), &[]).0.access.unwrap().rules;
    let allows = |address: &str| rules.allows(Caller { id: None, address: address.parse().ok() }, None);
    assert_eq!(["10.0.0.1", "192.0.2.1"].map(allows), [true, false]);
}
