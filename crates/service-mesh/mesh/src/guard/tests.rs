#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use crate::{Resources, peers::world::World};
use proxy_plan::{Filter, ForwardedFor, Handler, Http, Resource};
use serde_json::{Value as Json, json};

fn jwt(provider: &str) -> Json {
    json!({ "Providers": [{ "Name": provider }] })
}

/// Configures a sidecar of `web` with these entries. The JWT provider `unusable` has no CA for its JWKS server.
fn sidecar(mut defaults: Json, mut intentions: Json) -> Resources {
    let mut world = World::planned();
    for (entry, kind) in [(&mut defaults, "service-defaults"), (&mut intentions, "service-intentions")] {
        (entry["Kind"], entry["Name"]) = (kind.into(), "web".into());
        world.write(entry.take());
    }
    let (file, server) =
        (json!({ "Local": { "Filename": "/keys" } }), json!({ "Remote": { "URI": "https://keys/" } }));
    for (name, keys) in [("a", &file), ("b", &file), ("unused", &file), ("unusable", &server)] {
        world.write(json!({ "Kind": "jwt-provider", "Name": name, "Issuer": name, "JSONWebKeySet": keys }));
    }
    let proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 80 });
    world.configure("connect-proxy", proxy).resources.unwrap()
}

fn inbound(resources: &Resources) -> Http {
    let handler = resources.decoded_plans().find_map(|plan| match plan {
        Resource::Listener(mut listener) => Some(listener.chains.remove(0).handler),
        _ => None,
    });
    let Some(Handler::Http(http)) = handler else { panic!("{handler:?}") };
    *http
}

fn permissions(providers: &[&str]) -> Json {
    let one = |name: &&str| json!({ "Action": "allow", "HTTP": { "PathPrefix": "/" }, "JWT": jwt(name) });
    json!([{ "Name": "api", "Permissions": Vec::from_iter(providers.iter().map(one)) }])
}

#[test]
fn the_tokens_that_intentions_name_are_verified_before_the_rules() {
    let intentions = json!({ "Sources": permissions(&["B"]), "DryRunSources": permissions(&["a", "b"]) });
    let http = inbound(&sidecar(json!({ "Protocol": "http" }), intentions));
    let [Filter::Jwt(plan), Filter::Intentions, ..] = &http.filters[..] else { panic!("{:?}", http.filters) };
    let forwarded = plan.providers.iter().map(|provider| (provider.name.as_str(), provider.forward));
    assert_eq!(Vec::from_iter(forwarded), [("a", true), ("b", false)]);
}

#[test]
fn an_unusable_provider_is_reported_once() {
    let sources = permissions(&["unusable"]);
    let resources =
        sidecar(json!({ "Protocol": "http" }), json!({ "Sources": sources, "DryRunSources": sources }));
    assert_eq!(Vec::from_iter(resources.refused.iter().map(|(_, name, _)| name)), ["jwt-provider unusable"]);
}

#[test]
fn forwarded_addresses_count_only_with_trusted_hops() {
    for (hops, expected) in [(0, None), (2, Some(ForwardedFor::Trust(2)))] {
        let intentions = json!({ "Sources": [{ "Name": "api", "Action": "allow" }] });
        let resources = sidecar(json!({ "Protocol": "http", "TrustedHops": hops }), intentions);
        assert_eq!(inbound(&resources).forwarded_for, expected);
    }
}
