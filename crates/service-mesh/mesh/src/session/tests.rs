#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use super::*;
use proptest::prelude::*;
use serde_json::json;

fn names(of: &[&str]) -> Vec<Str> {
    of.iter().map(Str::new).collect()
}

/// Builds a listener `l` with routes `r` to these clusters, each with its endpoints.
fn resources(clusters: &[(&str, i64)], ports: i64) -> Resources {
    let mut out = Resources::default();
    for (name, version) in clusters {
        let children = vec![(Kind::Endpoints, Str::new(name))];
        let cluster = json!({ "name": name, "connect_timeout": format!("{version}s") });
        out.add_with(Kind::Cluster, name, &cluster, children);
        out.add(Kind::Endpoints, name, &json!({ "cluster_name": name }));
    }
    let listener = json!({ "name": "l", "per_connection_buffer_limit_bytes": ports });
    out.add_with(Kind::Listener, "l", &listener, vec![(Kind::Route, "r".into())]);
    out.add(Kind::Route, "r", &json!({ "name": "r" }));
    out
}

fn all() -> Request {
    Request::default()
}
fn some(of: &[&str]) -> Request {
    Request { subscribe: names(of), ..Request::default() }
}
fn take(response: &Response) -> Request {
    Request { nonce: response.nonce.clone(), ..Request::default() }
}
fn nack(response: &Response) -> Request {
    Request { refused: Some("no".into()), ..take(response) }
}

/// Returns the next response and a text summary of it.
fn next(session: &mut Session, resources: &Resources) -> Option<(Response, String)> {
    let response = session.next(resources)?;
    let list = |of: &[Str]| of.join(" ");
    let changed: Vec<Str> = response.changed.iter().map(|(name, _)| name.clone()).collect();
    let gone =
        if response.removed.is_empty() { String::new() } else { format!(" -{}", list(&response.removed)) };
    let text = format!("{:?} {}{gone}", response.kind, list(&changed));
    Some((response, text))
}

/// Returns a session whose proxy has acknowledged all resources.
fn settled(resources: &Resources) -> Session {
    let mut session = Session::default();
    for (kind, request) in [
        (Kind::Cluster, all()),
        (Kind::Endpoints, some(&["a", "b"])),
        (Kind::Listener, all()),
        (Kind::Route, some(&["r"])),
    ] {
        session.handle_request(kind, request);
        while let Some(response) = session.next(resources) {
            assert_eq!(session.handle_request(response.kind, take(&response)), RequestOutcome::Acked);
        }
    }
    session
}

#[test]
fn a_proxy_starts_as_envoy_does() {
    let found = resources(&[("a", 1), ("b", 1)], 1);
    let mut session = Session::default();
    assert_eq!(next(&mut session, &found), None, "nobody asked");
    session.handle_request(Kind::Cluster, all());
    let (clusters, text) = next(&mut session, &found).unwrap();
    assert_eq!(text, "Cluster a b");
    // Envoy acknowledges clusters only after receiving their endpoints.
    session.handle_request(Kind::Endpoints, some(&["a", "b"]));
    let (endpoints, text) = next(&mut session, &found).unwrap();
    assert_eq!(text, "Endpoints a b");
    session.handle_request(Kind::Listener, all());
    assert_eq!(next(&mut session, &found), None, "the clusters are not there yet");
    session.handle_request(Kind::Endpoints, take(&endpoints));
    session.handle_request(Kind::Cluster, take(&clusters));
    assert_eq!(next(&mut session, &found).unwrap().1, "Listener l");
    session.handle_request(Kind::Route, some(&["r"]));
    assert_eq!(next(&mut session, &found).unwrap().1, "Route r");
    assert_eq!(next(&mut session, &found), None);
}

#[test]
fn the_cluster_of_an_authorizer_outlives_its_listener() {
    let mut session = settled(&resources(&[("a", 1), ("b", 1), (LOCAL_AUTHORIZER, 1)], 1));
    session.changed();
    assert_eq!(next(&mut session, &resources(&[("a", 1)], 1)).unwrap().1, "Cluster  -b");
}

#[test]
fn failover_targets_are_warm_before_their_aggregate_replaces_a_cluster() {
    let mut session = settled(&resources(&[("a", 1), ("b", 1)], 1));
    let found = resources(&[("a", 2), ("b", 1), ("failover-target~0~a", 1)], 1);
    session.changed();
    let (members, text) = next(&mut session, &found).unwrap();
    assert_eq!(text, "Cluster failover-target~0~a");
    assert_eq!(next(&mut session, &found), None);
    session.handle_request(Kind::Cluster, take(&members));
    assert_eq!(next(&mut session, &found).unwrap().1, "Cluster a");
}

#[test]
fn dependent_resources_are_resent() {
    let before = resources(&[("a", 1), ("b", 1)], 1);
    let mut session = settled(&before);
    assert_eq!(next(&mut session, &before), None);
    let after = resources(&[("a", 1), ("b", 2)], 2);
    session.changed();
    let (clusters, text) = next(&mut session, &after).unwrap();
    assert_eq!(text, "Cluster b");
    let (endpoints, text) = next(&mut session, &after).unwrap();
    assert_eq!(text, "Endpoints b", "unchanged, but the cluster is warmed anew");
    session.handle_request(Kind::Endpoints, take(&endpoints));
    session.handle_request(Kind::Cluster, take(&clusters));
    let (listener, text) = next(&mut session, &after).unwrap();
    assert_eq!(text, "Listener l");
    assert_eq!(next(&mut session, &after).unwrap().1, "Route r");
    session.handle_request(Kind::Listener, take(&listener));
    assert_eq!(next(&mut session, &after), None);
}

#[test]
fn clusters_are_removed_after_their_references() {
    let mut session = settled(&resources(&[("a", 1), ("b", 1)], 1));
    let after = resources(&[("a", 1)], 2);
    session.changed();
    let (listener, text) = next(&mut session, &after).unwrap();
    assert_eq!(text, "Listener l");
    let (routes, _) = next(&mut session, &after).unwrap();
    assert_eq!(next(&mut session, &after), None);
    session.handle_request(Kind::Route, take(&routes));
    session.handle_request(Kind::Listener, nack(&listener));
    assert_eq!(next(&mut session, &after), None, "the old listener still needs the cluster");
    session.changed();
    let (listener, _) = next(&mut session, &after).unwrap();
    let (routes, _) = next(&mut session, &after).unwrap();
    session.handle_request(Kind::Listener, take(&listener));
    session.handle_request(Kind::Route, take(&routes));
    assert_eq!(next(&mut session, &after).unwrap().1, "Cluster  -b");
}

#[test]
fn rejected_resources_are_resent_after_a_change() {
    let found = resources(&[("a", 1)], 1);
    let mut session = Session::default();
    session.handle_request(Kind::Cluster, all());
    let (clusters, _) = next(&mut session, &found).unwrap();
    assert_eq!(session.handle_request(Kind::Cluster, nack(&clusters)), RequestOutcome::Refused("no".into()));
    assert_eq!(next(&mut session, &found), None);
    assert_eq!(session.handle_request(Kind::Cluster, take(&clusters)), RequestOutcome::Stale);
    session.changed();
    assert_eq!(next(&mut session, &found).unwrap().1, "Cluster a");
}

#[test]
fn a_reconnecting_proxy_gets_missing_resources() {
    let found = resources(&[("a", 1), ("b", 2)], 1);
    let version = |name: &str| found.get(Kind::Cluster, &Str::new(name)).unwrap().version.clone();
    let has = [("a", version("a")), ("b", "old".into()), ("c", "x".into())];
    let has = has.into_iter().map(|(name, version)| (name.into(), version)).collect();
    let mut session = Session::default();
    session.handle_request(Kind::Cluster, Request { has, ..Request::default() });
    let (response, text) = next(&mut session, &found).unwrap();
    assert_eq!(text, "Cluster b");
    session.handle_request(Kind::Cluster, take(&response));
    assert_eq!(next(&mut session, &found).unwrap().1, "Cluster  -c");
}

#[test]
fn an_outdated_nack_does_not_delay_updates() {
    let mut session = settled(&resources(&[("a", 1)], 1));
    let (wrong, right) = (resources(&[("a", 1)], 2), resources(&[("a", 1)], 3));
    session.changed();
    let (listener, _) = next(&mut session, &wrong).unwrap();
    session.changed();
    session.handle_request(Kind::Listener, nack(&listener));
    assert_eq!(session.refusals().count(), 1);
    let (listener, text) = next(&mut session, &right).unwrap();
    assert_eq!(text, "Listener l");
    session.handle_request(Kind::Listener, take(&listener));
    while let Some(response) = session.next(&right) {
        session.handle_request(response.kind, take(&response));
    }
    assert!(session.is_current() && session.refusals().next().is_none());
}

#[test]
fn a_corrected_resource_clears_its_nack() {
    let good = resources(&[("a", 1)], 1);
    let mut session = settled(&good);
    let wrong = resources(&[("a", 1)], 2);
    session.changed();
    let (listener, _) = next(&mut session, &wrong).unwrap();
    let (routes, _) = next(&mut session, &wrong).unwrap();
    session.handle_request(Kind::Route, take(&routes));
    session.handle_request(Kind::Listener, nack(&listener));
    assert_eq!(next(&mut session, &wrong), None);
    assert_eq!(session.refusals().collect::<Vec<_>>(), [(Kind::Listener, &Str::new("no"))]);
    // The proxy already has this version, so there is no response and no ACK.
    session.changed();
    assert_eq!(next(&mut session, &good), None);
    assert!(session.is_current() && session.refusals().next().is_none());
}

/// Builds a listener that allows one caller.
fn guarded(caller: &str, size: i64) -> Resources {
    let rules = json!({ "policies": { "p": { "permissions": [{ "any": true }],
        "principals": [{ "authenticated": { "principal_name": { "exact": caller } } }] } } });
    let settings = json!({ "@type": "type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC",
        "stat_prefix": "a", "rules": rules });
    let filter = json!({ "name": "envoy.filters.network.rbac", "typed_config": settings });
    let mut out = Resources::default();
    let chains = json!([{ "filters": [filter] }]);
    let listener = json!({ "name": "l", "per_connection_buffer_limit_bytes": size, "filter_chains": chains });
    out.add(Kind::Listener, "l", &listener);
    out
}

#[test]
fn outdated_rules_are_replaced_after_a_nack() {
    // Collects the responses sent to a proxy that rejects all of them.
    let nack_all = |session: &mut Session, resources: &Resources| {
        let mut seen = Vec::new();
        session.changed();
        while let Some((response, text)) = next(session, resources) {
            seen.push(text);
            let answer = if response.changed.is_empty() { take(&response) } else { nack(&response) };
            session.handle_request(response.kind, answer);
        }
        assert!(!session.is_current());
        seen
    };
    let mut session = settled(&guarded("web", 1));
    assert_eq!(nack_all(&mut session, &guarded("web", 2)), ["Listener l"], "the same may come in");
    // Expect the new listener, then the old listener with the new rules, then the listener's removal.
    let all = ["Listener l", "Listener l", "Listener  -l"];
    assert_eq!(nack_all(&mut session, &guarded("shop", 2)), all);
    let right = guarded("shop", 3);
    session.changed();
    let (response, text) = next(&mut session, &right).unwrap();
    assert_eq!(text, "Listener l");
    session.handle_request(Kind::Listener, take(&response));
    assert_eq!(next(&mut session, &right), None);
    assert!(session.is_current());
}

/// A model of Envoy's cluster warming: it subscribes to endpoints on receiving clusters, and sends the ACK once all endpoints arrive.
#[derive(Default)]
struct Warming {
    clusters: BTreeSet<Str>,
    cold: BTreeSet<Str>,
    answer: Option<Request>,
    says: VecDeque<(Kind, Request)>,
}

impl Warming {
    fn handle_request(&mut self, response: &Response) {
        let names = || response.changed.iter().map(|(name, _)| name.clone());
        match response.kind {
            Kind::Cluster => {
                let subscribe: Vec<_> = names().filter(|name| self.clusters.insert(name.clone())).collect();
                self.cold.extend(names());
                for name in &response.removed {
                    self.clusters.remove(name);
                    self.cold.remove(name);
                }
                let unsubscribe = response.removed.clone();
                self.answer = Some(take(response));
                if !subscribe.is_empty() || !unsubscribe.is_empty() {
                    self.says.push_back((
                        Kind::Endpoints,
                        Request { subscribe, unsubscribe, ..Request::default() },
                    ));
                }
            }
            kind => {
                if kind == Kind::Endpoints {
                    self.cold.retain(|cold| !names().any(|name| name == *cold));
                }
                self.says.push_back((kind, take(response)));
            }
        }
        if self.cold.is_empty() {
            self.says.extend(self.answer.take().map(|answer| (Kind::Cluster, answer)));
        }
    }
}

proptest! {
    /// For any interleaving of ACKs and changes, a proxy that accepts everything converges to the current resources.
    #[test]
    fn no_change_is_lost(steps in proptest::collection::vec((0..3_usize, 0..4_i64, any::<bool>()), 1..40)) {
        let mut session = Session::default();
        let mut waiting = Vec::new();
        let mut now = resources(&[("a", 1)], 1);
        for kind in [Kind::Cluster, Kind::Listener] {
            session.handle_request(kind, all());
        }
        session.handle_request(Kind::Endpoints, some(&["a", "b", "c"]));
        session.handle_request(Kind::Route, some(&["r"]));
        let answer = |session: &mut Session, response: &Response, refuses: bool| {
            let request = if refuses { nack(response) } else { take(response) };
            session.handle_request(response.kind, request);
        };
        for (what, version, flag) in steps {
            match what {
                0 => {
                    let clusters: &[(&str, i64)] = if flag { &[("a", 1), ("b", version)] } else { &[("c", version)] };
                    now = resources(clusters, version);
                    session.changed();
                }
                1 => waiting.extend(session.next(&now)),
                _ if !waiting.is_empty() => {
                    let response = waiting.remove(0);
                    answer(&mut session, &response, flag);
                }
                _ => {}
            }
        }
        session.changed();
        for _ in 0..100 {
            match waiting.pop().or_else(|| session.next(&now)) {
                Some(response) => answer(&mut session, &response, false),
                None => break,
            }
        }
        prop_assert_eq!(session.next(&now), None);
        for kind in Kind::ALL {
            let channel = session.channels.get(&kind);
            for (name, resource) in now.of_kind(kind) {
                let had = channel.unwrap().has.get(name).map(|had| &had.version);
                prop_assert_eq!(had, Some(&resource.version), "{:?} {}", kind, name);
            }
        }
        for kind in [Kind::Cluster, Kind::Listener] {
            prop_assert_eq!(session.channels[&kind].has.len(), now.of_kind(kind).count());
        }
    }
    /// For any interleaving, every cluster is followed by its endpoints. Otherwise the proxy would stall while warming.
    #[test]
    fn no_cluster_waits_for_its_endpoints(steps in proptest::collection::vec((0..4_usize, 0..8_usize, 0..3_i64), 1..60)) {
        let (mut session, mut proxy) = (Session::default(), Warming::default());
        let mut now = resources(&[("a", 1)], 1);
        let mut sent = VecDeque::new();
        for kind in [Kind::Cluster, Kind::Listener] {
            session.handle_request(kind, all());
        }
        let drained = std::iter::repeat_n([1, 2, 3], 100).flatten().map(|what| (what, 0, 0));
        for (what, which, version) in steps.into_iter().chain(drained) {
            match what {
                0 => {
                    let each = ["a", "b", "c"].iter().enumerate();
                    let clusters: Vec<_> = each.filter(|(i, _)| which >> i & 1 == 1).map(|(_, name)| (*name, version)).collect();
                    now = resources(&clusters, version);
                    session.changed();
                }
                1 => sent.extend(session.next(&now)),
                2 => sent.pop_front().iter().for_each(|response| proxy.handle_request(response)),
                _ => {
                    if let Some((kind, request)) = proxy.says.pop_front() {
                        session.handle_request(kind, request);
                    }
                }
            }
        }
        prop_assert!(proxy.cold.is_empty(), "{:?} wait for addresses", proxy.cold);
        let wanted: BTreeSet<Str> = now.of_kind(Kind::Cluster).map(|(name, _)| name.clone()).collect();
        prop_assert_eq!(&proxy.clusters, &wanted);
        prop_assert!(session.is_current());
    }
}

#[test]
fn refused_roots_of_a_peer_are_replaced_and_delay_nothing() {
    let with_roots = |pem: &str| {
        let mut out = resources(&[("a", 1)], 1);
        for (name, pem) in [("roots", "LOCAL"), ("roots:alpha", pem), ("roots:beta", "BETA")] {
            let context = json!({ "trusted_ca": { "inline_string": pem } });
            out.add(Kind::Secret, name, &json!({ "name": name, "validation_context": context }));
        }
        out
    };
    let mut session = Session::default();
    session.handle_request(Kind::Secret, some(&["roots", "roots:alpha", "roots:beta"]));
    let exchange = |session: &mut Session, resources: &Resources| {
        let mut seen = Vec::new();
        while let Some((response, text)) = next(session, resources) {
            let secret = response.changed[0].1.to_json(Kind::Secret);
            let pem = secret["validation_context"]["trusted_ca"]["inline_string"].as_str().unwrap();
            session
                .handle_request(Kind::Secret, if pem == "BAD" { nack(&response) } else { take(&response) });
            seen.push(format!("{text} {pem}"));
        }
        seen
    };
    let sent = ["roots LOCAL", "roots:alpha BAD", "roots:alpha LOCAL", "roots:beta BETA"];
    assert_eq!(exchange(&mut session, &with_roots("BAD")), sent.map(|text| format!("Secret {text}")));
    session.changed();
    assert_eq!(exchange(&mut session, &with_roots("BAD")), [""; 0]);
    assert_eq!(exchange(&mut session, &with_roots("GOOD")), ["Secret roots:alpha GOOD"]);
}

#[test]
fn removals_are_sorted_by_name() {
    let mut session = Session::default();
    let has = ('a'..='h').map(|name| (name.to_string().into(), "1".into())).collect();
    session.handle_request(Kind::Listener, Request { has, ..all() });
    assert_eq!(next(&mut session, &Resources::default()).unwrap().1, "Listener  -a b c d e f g h");
}
