use super::*;
use crate::testing::{head, keys, mesh_connection, plan, rng, token};
use serde_json::{Value as Json, json};
use std::cell::RefCell;

/// A test filter chain with one connection and the recorded filter events.
struct Chain {
    http: Http,
    table: RouteTable,
    router: Router,
    connection: Connection,
    events: RefCell<Vec<Event>>,
}

impl Chain {
    fn new(filters: Json, table: Json) -> Self {
        let (http, table) = (plan(json!({ "filters": filters })), plan(table));
        Self {
            http,
            router: Router::new(&table),
            table,
            connection: Connection::default(),
            events: RefCell::default(),
        }
    }

    fn with_route(filters: Json, route: Json) -> Self {
        Self::new(filters, json!({ "hosts": [{ "domains": ["*"], "routes": [route] }] }))
    }

    fn rules(&self) -> Rules<'_> {
        Rules { http: &self.http, table: &self.table, router: &self.router, connection: &self.connection }
    }

    fn decide(&self, line: &str, headers: &[(&str, &str)]) -> Decision {
        let mut request = Admitted { head: head(line, &[]), client: None };
        for (name, value) in headers {
            request.head.headers.insert(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        let mut environment = Environment {
            now: Duration::ZERO,
            unix_seconds: &|| 0,
            rng: &mut rng(),
            keys: &|_| Some(keys()),
            count: &|event| self.events.borrow_mut().push(event),
        };
        self.rules().decide(&mut request, &mut environment)
    }

    /// Returns the status of the local reply, or 0 if the request is forwarded.
    fn status(&self, line: &str, headers: &[(&str, &str)]) -> u16 {
        self.decide(line, headers).reply.map_or(0, |reply| reply.status.as_u16())
    }
}

fn statuses<const N: usize>(filters: Json, host: Json, lines: [&str; N]) -> [u16; N] {
    let chain = Chain::new(filters, json!({ "hosts": [host] }));
    lines.map(|line| chain.status(line, &[]))
}

/// Access rules that allow only `GET` requests from plaintext callers.
fn only_get() -> Json {
    let decision =
        json!({ "Conditional": { "permissions": [{ "when": { "Method": ["GET"] }, "allow": true }] } });
    json!({ "default": false, "rules": [{ "source": "Plaintext", "decision": decision }] })
}

#[test]
fn missing_intentions_deny_and_denied_requests_take_no_tokens() {
    let filters = json!(["Intentions", "RateLimit"]);
    assert_eq!(statuses(filters.clone(), json!({ "domains": ["*"], "routes": [{}] }), ["GET /"]), [403]);
    assert_eq!(statuses(filters.clone(), json!({ "domains": ["b"] }), ["GET /"]), [403]);
    let host = json!({ "domains": ["*"], "routes": [{}], "intentions": { "rules": only_get() }, "rate_limit": { "burst": 1 } });
    assert_eq!(statuses(filters, host, ["PUT /", "GET /", "GET /"]), [403, 0, 429]);
}

#[test]
fn repeating_a_header_evades_no_condition() {
    let holds = |value: &str, invert: bool| {
        let condition =
            json!({ "Header": { "name": "X-A", "value": { "Exact": [value, false] }, "invert": invert } });
        let condition: proxy_plan::access::Condition = serde_json::from_value(condition).unwrap();
        let head = head("GET /", &[("x-a", "1"), ("x-a", "2")]);
        condition.holds(None, Some(&Request { headers: &head, ..Default::default() })).unwrap()
    };
    for (value, matches) in [("1", true), ("2", true), ("1,2", true), ("3", false)] {
        assert_eq!((holds(value, false), holds(value, true)), (matches, !matches), "{value}");
    }
}

#[test]
fn only_a_gateways_element_names_a_forwarded_caller() {
    assert_eq!(forwarded_id("By=g;Hash=0a;URI=web,By=x"), Some("web"));
    for header in [
        "By=g;Hash=0a;URI=web;URI=db",
        "By=g;Hash=0;Cert=\"\";URI=web",
        "By=a,By=g;Hash=0;URI=web",
        "By=;Hash=0;URI=web",
    ] {
        assert_eq!(forwarded_id(header), None, "{header}");
    }
}

#[test]
fn each_access_filter_decides_new_requests_and_running_ones() {
    let host = |fields: Json| {
        let mut host = json!({ "domains": ["*"], "routes": [{}] });
        host.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        json!({ "hosts": [host] })
    };
    let route = |access: Json| host(json!({ "routes": [{ "access": access }] }));
    let mut listener = host(json!({}));
    listener["access"] = only_get();
    for (filter, table, put) in [
        ("ListenerAccess", listener, 403),
        ("ListenerAccess", host(json!({})), 0),
        ("RouteAccess", route(json!({ "Rules": only_get() })), 403),
        ("RouteAccess", route(json!({ "Tokens": { "Method": ["GET"] } })), 403),
        ("RouteAccess", host(json!({})), 0),
        ("Intentions", host(json!({ "intentions": { "rules": only_get() } })), 403),
    ] {
        let chain = Chain::new(json!(["Cors", filter]), table);
        for (line, status) in [("GET /", 0), ("PUT /", put)] {
            assert_eq!(chain.status(line, &[]), status, "{filter} {line}");
            let running = Admitted { head: head(line, &[]), client: None };
            assert_eq!(
                chain.rules().still_allow(chain.rules().http, &[running], &Tokens::new()),
                status == 0,
                "{filter} {line}"
            );
        }
    }
}

#[test]
fn a_dry_run_is_only_counted() {
    let intentions = json!({ "rules": only_get(), "dry_run": { "default": false, "rules": [] } });
    let host = json!({ "domains": ["*"], "routes": [{}], "intentions": intentions });
    let chain = Chain::new(json!(["Intentions"]), json!({ "hosts": [host] }));
    assert_eq!(chain.status("GET /", &[]), 0);
    assert_eq!(chain.events.take(), [Event::DryRun(false), Event::Access(true)]);
}

#[test]
fn only_the_named_callers_pass() {
    let mut chain = Chain::with_route(json!([{ "OnlyCallers": "web" }]), json!({}));
    for (connection, status) in
        [(mesh_connection("web"), 0), (mesh_connection("web2"), 403), (Connection::default(), 403)]
    {
        chain.connection = connection;
        assert_eq!(chain.status("GET /", &[]), status);
    }
}

#[test]
fn a_consumed_identity_does_not_reach_the_application() {
    let mut chain = Chain::with_route(json!([]), json!({}));
    for (mode, is_kept) in [(ForwardCert::Consume, false), (ForwardCert::Append, true)] {
        let mut head = head("GET /", &[]);
        head.headers.insert(FORWARDED_CERT, HeaderValue::from_static("By=g"));
        chain.http.forward_cert = mode;
        chain.rules().finish(&mut head);
        assert_eq!(head.headers.contains_key(FORWARDED_CERT), is_kept);
    }
}

#[test]
fn a_request_gets_its_first_matching_route() {
    let routes = ["/a", "/b", "/b"].map(|path| json!({ "matches": { "path": { "Prefix": path } } }));
    let chain = Chain::new(
        json!([]),
        json!({ "hosts": [{ "domains": ["b"] }, { "domains": ["a"], "routes": routes }] }),
    );
    assert_eq!(chain.decide("GET /b", &[]).route, Some((1, 1)));
    assert_eq!(chain.status("GET /c", &[]), 404);
}

#[test]
fn tokens_are_verified_unless_the_route_skips_them() {
    let filter = json!([{ "Jwt": { "providers": [{ "name": "p" }], "groups": [{ "providers": ["p"], "reject": true }] } }]);
    let (claims, forged) = (json!({ "sub": "me" }), "GET /?access_token=a.b.c");
    let chain = Chain::with_route(filter.clone(), json!({}));
    assert_eq!(
        chain.decide(&format!("GET /?access_token={}", token(&claims)), &[]).tokens,
        [("p".into(), claims)]
    );
    assert_eq!(chain.status(forged, &[]), 401);
    assert_eq!(Chain::with_route(filter, json!({ "skip_jwt": true })).status(forged, &[]), 0);
}

#[test]
fn ambiguous_hosts_and_paths_are_denied() {
    for (line, host, expected) in [
        ("GET /", "a:65535", [0, 0]),
        ("GET /", "a.", [0, 403]),
        ("GET /", "a+b", [0, 0]),
        ("GET /", "a;.b", [0, 403]),
        ("GET /", "%61", [0, 403]),
        ("GET /", "a:", [0, 403]),
        ("GET /", "a:000080", [0, 403]),
        ("GET /a/..%2fb", "a", [403, 403]),
    ] {
        let chain = |host: bool| Chain::with_route(json!([{ "DenyAmbiguous": { "host": host } }]), json!({}));
        assert_eq!(
            [false, true].map(|checks| chain(checks).status(line, &[("host", host)])),
            expected,
            "{line} {host}"
        );
    }
}

#[test]
fn faults_delay_and_abort() {
    let always = proxy_plan::Ppm::ALL;
    let fault =
        |status| Fault { delay: Some((Duration::from_secs(1), always)), abort: Some((status, always)) };
    for (status, expected) in [
        (Status::Http(418), (418, None)),
        (Status::Http(100), (500, None)),
        (Status::Grpc(7), (200, Some(7))),
    ] {
        let decision =
            Chain::with_route(json!(["RouteFault"]), json!({ "fault": fault(status) })).decide("GET /", &[]);
        let reply = decision.reply.unwrap();
        assert_eq!(((reply.status.as_u16(), reply.grpc_status), decision.delay.as_secs()), (expected, 1));
    }

    let asked = fault(Status::Http(418));
    let host = json!({ "domains": ["*"], "routes": [{}], "callee_faults": [asked] });
    let chain = Chain::new(json!([{ "CalleeFault": 0 }]), json!({ "hosts": [host] }));
    assert_eq!(
        [asked.label().as_str(), "other"].map(|label| chain.status("GET /", &[(FAULT_HEADER, label)])),
        [418, 0]
    );
}
