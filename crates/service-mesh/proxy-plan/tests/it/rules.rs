//! Tests which access rule applies to a caller, and whether the call is allowed.

use proxy_plan::access::{
    Access, Caller, Condition, Decision, Gateways, Permission, Request, Rule, Services, Source,
};

const WEB: &str = "spiffe://td/ns/default/dc/dc1/svc/web";
const GATEWAY: &str = "spiffe://td/gateway/mesh/dc/dc1";

/// Builds a service pattern in the trust domain `td` from `path`, which is `PARTITION/NAMESPACE/SERVICE`.
fn services(peer: &str, path: &str) -> Services {
    let [partition, namespace, name] = [0, 1, 2].map(|at| path.split('/').nth(at).unwrap().into());
    Services { peer: peer.into(), trust_domain: "td".into(), partition, namespace, name }
}

fn includes(source: &Source, id: Option<&str>, forwarded_id: Option<&str>) -> bool {
    let access = Access {
        default: false,
        rules: vec![Rule { source: source.clone(), decision: Decision::Always(true) }],
    };
    access.allows(Caller { id, address: None }, Some(&Request { forwarded_id, ..Request::default() }))
}

#[test]
fn a_service_matches_in_every_component_of_its_id() {
    for (peer, path, id, expected) in [
        ("", "default/default/web", WEB, true),
        ("", "default/default/WEB", WEB, true),
        ("", "default/default/db", WEB, false),
        ("", "default/shop/web", WEB, false),
        ("", "team/default/web", WEB, false),
        ("", "default/*/*", WEB, true),
        ("", "default/*/*", "spiffe://other/ns/default/dc/dc1/svc/web", false),
        ("", "default/*/*", "https://td/ns/default/dc/dc1/svc/web", false),
        ("", "default/*/*", "spiffe://td/ns/default/dc/dc1/svc/", false),
        ("", "default/*/*", "spiffe://td/ns/default/dc//svc/web", false),
        ("", "default/*/*", "spiffe://td/ns/default/dc/dc1/svc/web/more", false),
        ("", "default/*/*", GATEWAY, false),
        ("", "default/*/*", "spiffe://td/ap/default/ns/default/dc/dc1/svc/web", false),
        ("", "team/*/*", "spiffe://td/ap/team/ns/default/dc/dc1/svc/web", true),
        ("", "team/*/*", "spiffe://td/ap/other/ns/default/dc/dc1/svc/web", false),
        ("", "team/*/*", "spiffe://td/ap/team/ns/default/dc/dc1/svc/web/a/b", false),
        ("", "default/*/a b", "spiffe://td/ns/default/dc/dc1/svc/a%20b", true),
        ("", "default/*/*", "spiffe://td/ns/default/dc/dc1/svc/a;b", true),
        ("east", "default/*/*", "spiffe://td/ns/default/dc/dc1/svc/a;b", false),
        ("east", "default/*/*", WEB, true),
    ] {
        assert_eq!(
            includes(&Source::Services(services(peer, path)), Some(id), None),
            expected,
            "{peer} {path} {id}"
        );
    }
}

#[test]
fn only_a_local_mesh_gateway_calls_for_a_peers_service() {
    let (gateways, web) = (
        Gateways { trust_domain: "td".into(), partition: "default".into() },
        services("east", "default/default/web"),
    );
    let sources = [
        Source::Forwarded(gateways.clone(), web.clone()),
        Source::Unidentified(gateways, vec![web]),
        Source::Plaintext,
    ];
    for (id, forwarded, expected) in [
        (Some(GATEWAY), Some(WEB), [true, false, false]),
        (Some(GATEWAY), Some("spiffe://td/ns/default/dc/dc1/svc/db"), [false, true, false]),
        (Some(GATEWAY), None, [false, true, false]),
        (Some(WEB), Some(WEB), [false; 3]),
        (Some(WEB), None, [false; 3]),
        (Some("spiffe://other/gateway/mesh/dc/dc1"), Some(WEB), [false; 3]),
        (Some("spiffe://td/gateway/mesh/dc/"), Some(WEB), [false; 3]),
        (None, Some(WEB), [false, false, true]),
    ] {
        assert_eq!(
            sources.each_ref().map(|source| includes(source, id, forwarded)),
            expected,
            "{id:?} {forwarded:?}"
        );
    }
}

#[test]
fn the_first_matching_permission_decides_and_one_that_cannot_be_evaluated_denies() {
    let (yes, no, unknown) =
        (|| Condition::Constant(true), || Condition::Constant(false), || Condition::ValidHost);
    let conditional = |token: Option<Condition>, steps: Vec<(Condition, bool)>| Decision::Conditional {
        token: token.map(|condition| ("entry".into(), condition)),
        permissions: steps.into_iter().map(|(when, allow)| Permission { when, allow }).collect(),
    };
    // Each case has the expected result for a connection under default deny and under default allow.
    for (decision, expected) in [
        (Decision::Always(false), [false, false]),
        (conditional(None, vec![(no(), false), (yes(), true), (yes(), false)]), [true, true]),
        (conditional(None, vec![(yes(), false), (yes(), true)]), [false, false]),
        (conditional(None, vec![(no(), true)]), [false, true]),
        (conditional(None, vec![(unknown(), true)]), [false, false]),
        (conditional(Some(yes()), vec![]), [true, true]),
        (conditional(Some(no()), vec![(yes(), true)]), [false, false]),
        (conditional(Some(unknown()), vec![]), [false, false]),
    ] {
        let rules = vec![Rule { source: Source::Plaintext, decision: decision.clone() }];
        let allows =
            |id, default| Access { default, rules: rules.clone() }.allows(Caller { id, address: None }, None);
        assert_eq!([false, true].map(|default| allows(None, default)), expected, "{decision:?}");
        assert_eq!([false, true].map(|default| allows(Some(WEB), default)), [false, true]);
    }
}
