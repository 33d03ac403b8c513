use super::*;
use crate::sidecar::{Settings, VARIABLE};
use serde_json::{Value, json};

const GOSSIP: [Gossip; 4] = [Gossip::Off, Gossip::Accept, Gossip::Send, Gossip::Enforce];

fn all_stages() -> impl Iterator<Item = Stages> {
    let tls = [Tls::Off, Tls::Permissive, Tls::Unverified, Tls::Enforce];
    let acls = [Acls::Off, Acls::Permissive, Acls::Enforce];
    GOSSIP.into_iter().flat_map(move |gossip| {
        tls.into_iter().flat_map(move |tls| acls.map(|acls| Stages { gossip, tls, acls }))
    })
}

fn servers(stages: Stages) -> [Agent; 3] {
    [0, 1, 2].map(|n| Agent {
        stages,
        ordinal: Some(n),
        is_ready: true,
        is_pending: false,
        is_earlier: false,
    })
}

fn change(to: Stages) -> Change {
    let (selector, proxies) = (String::new(), Some(Servers::default()));
    Change { selector, server: Some(to), client: None, replicas: 3, checks_servers: true, proxies }
}

/// A mesh pod as it is injected in these stages.
fn mesh_pod(stages: Stages) -> Pod {
    let settings = Settings {
        servers: Servers { tls: stages.tls != Tls::Off, ..Servers::default() },
        login: (stages.acls != Acls::Off).then(Default::default),
        ..Settings::default()
    };
    let env = json!([{ "name": VARIABLE, "value": json!(settings).to_string() }]);
    serde_json::from_value(json!({ "spec": { "containers": [{ "name": "proxy", "env": env }] } })).unwrap()
}

fn obstacles(from: Stages, to: Stages, pod: &Pod) -> Vec<Obstacle> {
    let (agents, change) = (servers(from), change(to));
    let proxies = change.demands(&agents).map(|demands| {
        demands.obstacles(&agents, Vec::from_iter(change.cuts_off(demands, pod).then(String::new)))
    });
    [change.obstacles(&agents), proxies.unwrap_or_default()].concat()
}

/// Whether `b` accepts what `a` sends.
fn is_understood(a: Stages, b: Stages) -> bool {
    let gossips =
        if a.gossip >= Gossip::Send { b.gossip != Gossip::Off } else { b.gossip != Gossip::Enforce };
    let calls = match a.tls {
        Tls::Off => b.tls != Tls::Enforce,
        Tls::Permissive | Tls::Unverified => true,
        Tls::Enforce => b.tls != Tls::Off,
    };
    gossips && calls
}

#[test]
fn following_the_refusals_reaches_any_stages_without_a_split() {
    for (start, goal) in all_stages().flat_map(|a| all_stages().map(move |b| (a, b))) {
        let (mut now, mut pod) = (start, mesh_pod(start));
        let is_reached = (0..6).any(|_| {
            let (found, mut next) = (obstacles(now, goal, &pod), now);
            for obstacle in &found {
                match obstacle {
                    Obstacle::Gossip(stage) => next.gossip = *stage,
                    Obstacle::Tls => next.tls = Tls::Permissive,
                    Obstacle::Acls => next.acls = Acls::Permissive,
                    Obstacle::Proxies(_) => pod = mesh_pod(now),
                    Obstacle::Shrinks(_) | Obstacle::Unready => panic!("the number of servers is the same"),
                }
            }
            let next = if found.is_empty() { goal } else { next };
            assert_eq!(obstacles(now, next, &pod), [], "{now:?} to {next:?}");
            assert!(is_understood(now, next) && is_understood(next, now), "{now:?} to {next:?}");
            now = next;
            found.is_empty()
        });
        assert!(is_reached, "{start:?} to {goal:?}");
        let has_login = sidecars::settings(&pod).all(|settings| settings.login.is_some());
        assert!(has_login || goal.acls != Acls::Enforce, "{start:?} to {goal:?}");
    }
}

#[test]
fn only_a_change_that_splits_ready_agents_is_refused() {
    for (from, to) in all_stages().flat_map(|a| all_stages().map(move |b| (a, b))) {
        let is_safe = is_understood(from, to) && is_understood(to, from);
        assert_eq!(change(to).obstacles(&servers(from)).is_empty(), is_safe, "{from:?} to {to:?}");
        let mut stranded = servers(to);
        stranded[2] = Agent { stages: from, is_ready: false, ..stranded[2] };
        assert_eq!(change(to).obstacles(&stranded), []);
        assert_eq!(Change { replicas: 1, ..change(to) }.obstacles(&servers(from)[..1]), []);
        assert_eq!(Change { checks_servers: false, ..change(to) }.obstacles(&servers(from)), []);
    }
}

#[test]
fn servers_of_an_earlier_chart_can_be_upgraded_but_not_removed() {
    let secret = |path: &str| json!({ "secret": { "items": [{ "key": "k", "path": path }] } });
    let earlier = |volumes: Value| {
        let pod = json!({
            "metadata": { "name": "consul-server-0", "labels": { "component": "server" } },
            "spec": { "containers": [], "volumes": volumes },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        let first = Agent::of(&serde_json::from_value(pod).unwrap()).unwrap();
        [0, 1, 2].map(|n| Agent { ordinal: Some(n), ..first })
    };
    let secured = json!([{ "name": "ca" }, { "name": "secrets", "projected": { "sources": [secret("encrypt"), secret("agent")] } }]);
    let (plain, secured) = (earlier(json!([])), earlier(secured));
    let off = Stages { gossip: Gossip::Off, tls: Tls::Off, acls: Acls::Off };
    let on = Stages { gossip: Gossip::Enforce, tls: Tls::Enforce, acls: Acls::Enforce };
    assert_eq!(change(on).obstacles(&plain), [Obstacle::Gossip(Gossip::Accept), Obstacle::Tls]);
    assert_eq!((change(on).obstacles(&secured), change(on).demands(&secured)), (vec![], None));
    assert_eq!(change(off).obstacles(&plain), []);
    assert_eq!(Change { replicas: 1, ..change(off) }.obstacles(&plain), [Obstacle::Shrinks(3)]);
}

#[test]
fn servers_are_removed_only_if_those_that_stay_have_a_quorum() {
    let off = Stages { gossip: Gossip::Off, tls: Tls::Off, acls: Acls::Off };
    // Ready, down or pending.
    for (states, replicas, is_refused) in [
        ("rrr", 1, false),
        ("rrd", 1, true),
        ("drr", 1, true),
        ("rpp", 1, false),
        ("rdd", 1, false),
        ("ddd", 1, true),
        ("rrrdd", 3, false),
        ("rdrdr", 3, true),
        ("ddd", 3, false),
    ] {
        let agents = Vec::from_iter(states.chars().enumerate().map(|(n, state)| Agent {
            ordinal: Some(n),
            is_ready: state == 'r',
            is_pending: state == 'p',
            ..servers(off)[0]
        }));
        let found = Change { replicas, ..change(off) }.obstacles(&agents);
        assert_eq!(found, Vec::from_iter(is_refused.then_some(Obstacle::Unready)), "{states}");
    }
}
