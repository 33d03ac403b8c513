use crate::*;
use types::{Str, Tenancy};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// The observations of three servers and a client. `fails` decides each probe from its agent, server and protocol.
fn world(answering: &[&str], fails: impl Fn(&str, &str, Protocol) -> bool) -> Vec<Observation> {
    let observe = |node: &&str| {
        let others = SERVERS.into_iter().filter(|server| server != node);
        let probes =
            others.flat_map(|server| [Protocol::Rpc, Protocol::Gossip].map(|protocol| (server, protocol)));
        let probe = |(server, protocol): (&str, _)| Probe {
            server: server.into(),
            protocol,
            address: Str::default(),
            error: fails(node, server, protocol).then(|| "timed out".to_owned()),
            failing_s: 30,
        };
        let is_server = SERVERS.contains(node);
        let probes = probes.map(probe).collect();
        Observation {
            node: (*node).into(),
            is_server,
            has_leader: is_server,
            is_leader: *node == "s1",
            uptime_s: 600,
            probes,
            ..Observation::default()
        }
    };
    answering.iter().map(observe).collect()
}

fn report(all: Vec<Observation>) -> Report {
    let answers =
        all.into_iter().map(|seen| Answer { result: Ok(seen), sent_ms: 0, received_ms: 0 }).collect();
    Report::new(&[Datacenter { name: "dc1".into(), answers }], Vec::new(), Vec::new())
}

fn first(report: &Report) -> (&str, &str, Status) {
    (&report.findings[0].kind, &report.findings[0].occurrences[0].node, report.status)
}

fn healthy() -> Vec<Observation> {
    world(&["s1", "s2", "s3", "c"], |_, _, _| false)
}

#[test]
fn a_blocked_port_is_blamed_on_the_right_end() {
    assert_eq!((report(healthy()).status, report(healthy()).findings), (Status::Passing, Vec::new()));
    for (protocol, kind) in [(Protocol::Rpc, "server-unreachable"), (Protocol::Gossip, "gossip-unreachable")]
    {
        for (from, to, node, direction) in [
            ("", "s2", "s2", "Inbound"),
            ("s2", "", "s2", "Outbound"),
            ("c", "", "c", "Outbound"),
            ("s1", "s3", "s3", "Inbound"),
            ("c", "s3", "c", "Outbound"),
        ] {
            let fails = |a: &str, b: &str, own| own == protocol && a.starts_with(from) && b.starts_with(to);
            let found = report(world(&["s1", "s2", "s3", "c"], fails));
            assert_eq!((first(&found), found.findings[0].count), ((kind, node, Status::Warning), 1));
            assert!(found.findings[0].occurrences[0].evidence.starts_with(direction));
        }
    }
}

#[test]
fn a_probe_that_has_only_just_failed_raises_no_alarm() {
    for from in ["c", "s1", ""] {
        let mut all =
            world(&["s1", "s2", "s3", "c"], |node, server, _| node.starts_with(from) && server == "s3");
        all.iter_mut().flat_map(|seen| &mut seen.probes).for_each(|probe| probe.failing_s = 0);
        let found = report(all);
        assert_eq!((found.status, found.findings.len()), (Status::Passing, 2));
    }
}

#[test]
fn a_server_that_is_down_raises_an_alarm_only_when_that_lasts_or_costs_the_quorum() {
    for (age_s, leaderless_s, status) in [
        (5, None, Status::Passing),
        (5, Some(3), Status::Passing),
        (60, None, Status::Warning),
        (20, Some(20), Status::Critical),
    ] {
        let mut all = world(&["s1", "s2", "c"], |_, server, _| server == "s3");
        all.iter_mut().flat_map(|seen| &mut seen.probes).for_each(|probe| probe.failing_s = 0);
        all[0].findings.push(Finding { age_s, ..Finding::new(Kind::ServerDown, "s3", "") });
        all[0].findings.push(Finding::new(Kind::MixedVersions, "", ""));
        for seen in all.iter_mut().filter(|_| leaderless_s.is_some()).take(2) {
            seen.has_leader = false;
            seen.findings.push(Finding {
                age_s: leaderless_s.unwrap(),
                ..Finding::new(Kind::NoLeader, &seen.node, "")
            });
        }
        assert_eq!(first(&report(all)), ("server-down", "s3", status));
    }
}

#[test]
fn a_datacenter_is_unreachable_only_if_no_server_reaches_it() {
    // A server that says nothing about it, because it hides that or has just started, does not reach it.
    for (observers, reaches, kind, node) in [
        (1, "dc2", "server-unreachable", "s1"),
        (1, "dc3", "datacenter-unreachable", ""),
        (3, "dc3", "datacenter-unreachable", ""),
    ] {
        let mut all = healthy();
        all[2].reaches.push(reaches.into());
        let lost = Finding { datacenter: "dc2".into(), ..Finding::new(Kind::DatacenterUnreachable, "", "") };
        all.iter_mut().take(observers).for_each(|seen| seen.findings.push(lost.clone()));
        assert_eq!(first(&report(all)), (kind, node, Status::Passing));
    }
}

#[test]
fn a_server_that_runs_but_has_not_reported_is_unknown() {
    let found = report(world(&["s1", "s2"], |_, _, _| false));
    assert_eq!((found.status, found.unknown[0].subject.as_str()), (Status::Unknown, "the state of s3"));
    let mut all = healthy();
    all[0].is_leader = false;
    assert_eq!(report(all).status, Status::Unknown);
    assert_eq!(report(Vec::new()).status, Status::Unknown);
}

#[test]
fn the_error_of_a_dead_server_is_not_given_for_another() {
    let seen = world(&["s1"], |_, server, _| server == "s3").remove(0);
    let results = [Ok(seen), Err("too old".to_owned()), Err("timed out".to_owned())];
    let answers = results.map(|result| Answer { result, sent_ms: 0, received_ms: 0 }).into();
    let unknown = Report::new(&[Datacenter { name: "dc1".into(), answers }], Vec::new(), Vec::new()).unknown;
    assert_eq!((unknown[0].subject.as_str(), unknown[0].reason.as_str()), ("the state of s2", "too old"));
}

#[test]
fn a_clock_is_skewed_only_beyond_the_time_that_its_answer_took() {
    for (received_ms, count) in [(100, 1), (25_000, 0)] {
        let mut answers = Vec::from_iter(healthy().into_iter().map(|seen| Answer {
            result: Ok(seen),
            sent_ms: 0,
            received_ms: 0,
        }));
        answers[1].result.as_mut().unwrap().now_ms = 30_000;
        answers[1].received_ms = received_ms;
        let found = Report::new(&[Datacenter { name: "dc1".into(), answers }], Vec::new(), Vec::new());
        assert_eq!(found.findings.len(), count);
        assert!(
            count == 0 || found.findings[0].occurrences[0].evidence.starts_with("It is 30 s ahead"),
            "{found:?}"
        );
    }
}

#[test]
fn a_backup_is_old_only_if_no_server_can_have_served_one() {
    for (uptime_s, backup_age_s, count) in
        [(999_999, None, 1), (999_999, Some(500_000), 1), (999_999, Some(9), 0), (9, None, 0)]
    {
        let mut all = healthy();
        all.iter_mut().for_each(|seen| seen.uptime_s = 999_999);
        (all[0].uptime_s, all[0].backup_age_s) = (uptime_s, backup_age_s);
        assert_eq!(report(all).findings.len(), count);
    }
}

#[test]
fn a_thousand_failed_nodes_are_one_finding() {
    let mut all = healthy();
    let failed = Vec::from_iter((0..1000).map(|n| Finding::new(Kind::NodeFailed, &format!("n{n}"), "")));
    all.iter_mut().for_each(|seen| seen.findings.clone_from(&failed));
    // Each server lists the worst that it knows.
    all[1].findings[777].age_s = 600;
    all.iter_mut().for_each(Observation::shorten);
    assert!(all.iter().all(|seen| seen.findings.len() == 50));
    let found = report(all).findings;
    assert_eq!((found[0].severity, found[0].occurrences[0].node.as_str()), (Severity::Warning, "n777"));
    assert_eq!((found.len(), found[0].count, found[0].occurrences.len()), (1, 1000, 10));
}

#[test]
fn the_age_of_a_finding_starts_again_after_a_pause() {
    let mut tracker = Tracker::default();
    let mut age = |now_s, count| {
        let mut all = vec![Finding::new(Kind::DiskSlow, "n", format!("{now_s}")); count];
        tracker.update(&mut all, now_s);
        all.first().map(|one| one.age_s)
    };
    assert_eq!([age(5, 1), age(9, 1), age(12, 0), age(20, 1)], [Some(0), Some(4), None, Some(0)]);
}

#[test]
fn a_probe_ages_only_while_it_is_repeated() {
    let mut tracker = Tracker::default();
    let ages = [10, 25, 40, 500].map(|now_s| {
        let mut probes = world(&["c"], |_, _, _| true).remove(0).probes;
        tracker.update_probes(&mut probes, now_s);
        probes[0].failing_s
    });
    assert_eq!(ages, [0, 15, 30, 0]);
}

#[test]
fn a_tag_is_small_and_steady_and_keeps_its_service() {
    let denied = |evidence: &str, service: &str| {
        Finding::new(Kind::ServiceTokenDenied, "n", evidence).about(&Tenancy::new("p", "shop"), service)
    };
    let tag = tag::encode(&[denied("1 time", "web")], true, "").unwrap();
    assert_eq!(Vec::from_iter(tag::decode(&tag, "n", "p")), [denied("1 time", "web").keyed(tag::NAME)]);
    assert_eq!(tag::encode(&[denied("2 times", "web")], true, &tag).unwrap(), tag);
    assert!(!tag::encode(&[denied("web", "web")], false, &tag).unwrap().contains("web"));
    assert_eq!(tag::encode(&[], true, &tag), None);
    let moved = denied("1 time", "web").about(&Tenancy::new("p", "bank"), "web");
    assert!(tag::encode(&[moved], true, &tag).unwrap().contains("bank"));
    let both = tag::encode(&[denied("1 time", "web"), denied("1 time", "www")], true, &tag).unwrap();
    let mut all = healthy();
    all.iter_mut().for_each(|seen| seen.findings.extend(tag::decode(&both, "n", "p")));
    assert_eq!(report(all).findings[0].count, 2);
    let many = Vec::from_iter(Kind::ALL.iter().map(|kind| Finding::new(*kind, "n", "é\"".repeat(300))));
    assert!(tag::encode(&many, true, "").unwrap().len() <= 320);
    // Evidence never travels without the service that guards it.
    assert!(!tag::encode(&[denied("secret", &"s".repeat(400))], true, "").unwrap().contains("secret"));
    let newer = Vec::from_iter(tag::decode(r#"[["later", "", "", "x", 0]]"#, "n", ""));
    assert_eq!((newer[0].kind, tag::decode("{", "n", "").count()), (Kind::Other, 0));
}

#[test]
fn only_the_youngest_audit_of_a_cluster_counts_and_an_expired_one_is_unknown() {
    let audit = |count: usize| {
        let pod = |n| pods::Pod {
            pod: format!("shop/web-{n}"),
            message: "No\nTLS.".to_owned(),
            ..Default::default()
        };
        let stale = pods::Pods { count, pods: (0..count).map(pod).collect() };
        pods::Audit { cluster: "c".to_owned(), stale, ..Default::default() }
    };
    let mut servers = <[pods::Audits; 2]>::default();
    let at = |servers: &mut [pods::Audits; 2], now_ms| {
        let mut all = healthy();
        all[0].clusters = vec![("default".into(), "c".into())];
        for (seen, held) in all.iter_mut().zip(servers) {
            seen.audits = held.current(now_ms);
        }
        report(all)
    };
    assert_eq!(at(&mut servers, 0).status, Status::Unknown);
    assert!(servers[1].insert("default", audit(25), 0));
    let found = at(&mut servers, 1000).findings.remove(0);
    assert_eq!((found.kind.as_str(), found.count), ("pod-stale", 25));
    assert_eq!(found.occurrences[0].evidence, "Pod shop/web-0: No TLS.");
    assert!(servers[0].insert("default", audit(0), 15_000));
    assert_eq!(at(&mut servers, 16_000).status, Status::Passing);
    assert!(servers[1].insert("default", audit(1), 30_000));
    assert_eq!(at(&mut servers, 31_000).status, Status::Warning);
    let expired = at(&mut servers, 90_000);
    assert!(
        expired.findings.is_empty() && expired.unknown[0].subject.starts_with("the pods of "),
        "{expired:?}"
    );
}

#[test]
fn a_server_holds_a_bounded_number_of_audits() {
    let mut held = pods::Audits::default();
    let audit = |n: usize| pods::Audit { release: n.to_string(), ..Default::default() };
    assert_eq!((0..300).filter(|n| held.insert("default", audit(*n), 0)).count(), 256);
    assert!(held.insert("default", audit(0), 1) && held.insert("default", audit(299), 60_000));
}
