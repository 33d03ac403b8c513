use super::*;
use serde_json::{Value as Json, json};

/// The findings without their messages, and the targets as `NAMESPACE/SERVICE FILTER`.
fn lint(entries: &[Json]) -> (Vec<String>, Vec<String>) {
    let http = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    let entries: Vec<_> = entries.iter().chain([&http]).map(|e| Arc::new(crate::read(e).unwrap())).collect();
    let report = check(&entries);
    let finding = |f: &Finding| format!("{} {} {}", f.problem.as_str(), f.entry, f.field).trim().to_owned();
    let target = |t: &Target| format!("{} {}", qualified(&t.tenancy, &t.service), t.filter).trim().to_owned();
    (report.findings.iter().map(finding).collect(), report.targets.keys().map(target).collect())
}

#[test]
fn a_route_is_unreachable_only_behind_a_wider_one() {
    let header = |how: &str, value: Json| json!({ "Header": [{ "Name": "user", how: value }] });
    let cases = [
        (json!({}), json!({ "PathRegex": "/a.*" }), true),
        (json!({ "PathPrefix": "/" }), header("Exact", "a".into()), true),
        (json!({ "PathPrefix": "/a" }), json!({ "PathExact": "/a/b" }), true),
        (json!({ "PathPrefix": "/a/b" }), json!({ "PathPrefix": "/a" }), false),
        (json!({ "PathExact": "/a" }), json!({ "PathPrefix": "/a" }), false),
        (json!({ "PathPrefix": "/a" }), json!({}), false),
        (json!({ "PathPrefix": "/A", "CaseInsensitive": true }), json!({ "PathPrefix": "/a" }), true),
        (json!({ "PathPrefix": "/a" }), json!({ "PathPrefix": "/a", "CaseInsensitive": true }), false),
        (json!({ "Methods": ["GET", "PUT"] }), json!({ "Methods": ["GET"] }), true),
        (json!({ "Methods": ["GET"] }), json!({ "PathPrefix": "/a" }), false),
        (header("Present", true.into()), header("Exact", "a".into()), true),
        (header("Prefix", "a".into()), header("Exact", "ab".into()), true),
        (header("Exact", "a".into()), header("Exact", "b".into()), false),
        (
            header("Present", true.into()),
            json!({ "Header": [{ "Name": "user", "Present": true, "Invert": true }] }),
            false,
        ),
    ];
    for (first, second, hidden) in cases {
        let routes = [&first, &second].map(|http| json!({ "Match": { "HTTP": http } }));
        let (found, _) = lint(&[json!({ "Kind": "service-router", "Name": "web", "Routes": routes })]);
        let expected = hidden.then_some("unreachable service-router/web Routes[1]");
        assert_eq!(found, Vec::from_iter(expected), "{first} {second}");
    }
}

#[test]
fn a_deny_behind_a_wider_allow_is_unreachable() {
    let permission = |action: &str, path: &str| json!({ "Action": action, "HTTP": { "PathPrefix": path } });
    let intentions = |permissions: [Json; 2]| json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Permissions": permissions }] });
    let (found, _) = lint(&[intentions([permission("allow", "/"), permission("deny", "/admin")])]);
    assert_eq!(found, ["unreachable service-intentions/db Sources[web].Permissions[1]"]);
    assert!(lint(&[intentions([permission("deny", "/admin"), permission("allow", "/")])]).0.is_empty());
}

#[test]
fn targets_are_followed_to_their_instances() {
    let to = |path: &str, to: Json| json!({ "Match": { "HTTP": { "PathPrefix": path } }, "Destination": to });
    let (found, targets) = lint(&[
        json!({ "Kind": "service-router", "Name": "web", "Routes": [
            to("/1", json!({ "ServiceSubset": "v1" })),
            to("/2", json!({ "ServiceSubset": "v2" })),
            to("/3", json!({ "Service": "alias" })),
            to("/4", json!({ "Service": "cart", "Namespace": "shop" })),
            to("/5", json!({ "Service": "far" })),
        ] }),
        json!({ "Kind": "service-resolver", "Name": "web", "Subsets": { "v1": { "Filter": "Service.Meta.v == 1" } } }),
        json!({ "Kind": "service-resolver", "Name": "alias", "Redirect": { "Service": "api" } }),
        json!({ "Kind": "service-resolver", "Name": "far", "Redirect": { "Datacenter": "dc2" } }),
    ]);
    assert_eq!(found, ["missing-target service-router/web Routes[1].Destination"]);
    assert_eq!(targets, ["api", "web Service.Meta.v == 1", "shop/cart"]);
}

#[test]
fn entries_that_do_not_fit_together_are_reported_once() {
    let redirect = |from: &str, to: &str| json!({ "Kind": "service-resolver", "Name": from, "Redirect": { "Service": to } });
    let (found, _) = lint(&[
        json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "tcp" }),
        json!({ "Kind": "service-splitter", "Name": "web", "Splits": [{ "Weight": 100, "Service": "db" }] }),
        json!({ "Kind": "service-router", "Name": "web", "Routes": [{}] }),
        redirect("a", "b"),
        json!({ "Kind": "http-route", "Name": "r", "Parents": [{ "Name": "gw" }], "Rules": [{ "Services": [{ "Name": "a" }] }] }),
        json!({ "Kind": "service-intentions", "Name": "a", "JWT": { "Providers": [{ "Name": "idp" }] },
            "Sources": [{ "Name": "web", "Action": "allow" }] }),
    ]);
    let expected = [
        "invalid service-splitter/web",
        "not-served http-route/r",
        "missing-target service-intentions/a JWT",
    ];
    assert_eq!(found, expected);
}

#[test]
fn an_accepted_slip_is_suspicious() {
    let upstream = |settings: Json| json!({ "UpstreamConfig": { "Defaults": settings } });
    let lua =
        json!([{ "Name": "builtin/lua", "Arguments": { "proxy_type": "connect-proxy", "Scirpt": "" } }]);
    for (kind, mut entry, field) in [
        ("service-resolver", json!({ "ConnectTimeout": 5, "RequestTimeout": "1ms" }), "ConnectTimeout"),
        ("service-defaults", json!({ "LocalRequestTimeoutMs": 5 }), "LocalRequestTimeoutMs"),
        ("service-defaults", upstream(json!({ "Protocol": "https" })), "UpstreamConfig.Defaults.Protocol"),
        (
            "service-defaults",
            upstream(json!({ "PassiveHealthCheck": { "Interval": 30 } })),
            "UpstreamConfig.Defaults.PassiveHealthCheck.Interval",
        ),
        ("service-defaults", json!({ "EnvoyExtensions": lua }), "EnvoyExtensions[0].Arguments.Scirpt"),
        ("proxy-defaults", json!({ "Config": { "Protocol": "htpp", "team": "a" } }), "Config.Protocol"),
        ("proxy-defaults", json!({ "Config": { "protocl": "http", "BindPort": 1 } }), "Config.protocl"),
        (
            "service-router",
            json!({ "Routes": [{ "Match": { "HTTP": { "PathPrefix": "/a/*" } } }] }),
            "Routes[0].Match.HTTP.PathPrefix",
        ),
        ("proxy-defaults", json!({ "Config": { "bind-port": 1 } }), "Config.bind-port"),
        (
            "proxy-defaults",
            json!({ "Config": { "local_idle_timeout_ms": "5s" } }),
            "Config.local_idle_timeout_ms",
        ),
        ("proxy-defaults", json!({ "Config": { "mesh_gateway": {} } }), "Config.mesh_gateway"),
    ] {
        (entry["Kind"], entry["Name"]) = (kind.into(), "global".into());
        assert_eq!(lint(&[entry]).0, [format!("suspicious {kind}/global {field}")]);
    }
}

#[test]
fn a_missing_service_is_reported_only_beside_a_similar_one() {
    let names = ["paymnets", "payment", "api_v1", "Payments", "api-v2", "db-us", "new"];
    let mut sources = Vec::from(names.map(|name| json!({ "Name": name, "Action": "allow" })));
    sources.push(json!({ "Name": "paiments", "Peer": "west", "Namespace": "theirs", "Action": "allow" }));
    let entry =
        crate::read(&json!({ "Kind": "service-intentions", "Name": "*", "Sources": sources })).unwrap();
    let references = check(&[Arc::new(entry)]).references.into_iter();
    let found =
        references.flat_map(|(referent, names)| referent.missing(names, ["payments", "api-v1", "db-eu"]));
    let expected = [
        r#"there is no service "api_v1"; did you mean "api-v1"?"#,
        r#"there is no service "payment"; did you mean "payments"?"#,
        r#"there is no service "paymnets"; did you mean "payments"?"#,
        r#"there is no peer "west""#,
    ];
    assert_eq!(Vec::from_iter(found.map(|finding| finding.message)), expected);
}
