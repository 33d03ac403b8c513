//! `praetor doctor` names injected faults, and the alert rules fire for its findings.

use anyhow::{Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    in_tests,
    process::{binary, call, clean_command},
    tools::{passes, program, script_with},
};

#[test]
fn the_first_finding_names_the_cause_and_a_restart_raises_no_alarm() -> Result<()> {
    passes(script_with(&program("python3")?, "doctor/run.py")?.arg(binary()?).args(["--count", "2"]))
}

#[test]
fn a_first_election_that_is_missing_needs_no_token_and_a_config_problem_reaches_the_metric() -> Result<()> {
    let mut cluster = Cluster::new(2, 0)?;
    let hcl = r#"bootstrap_expect = 2
        telemetry { prometheus_retention_time = "1h", disable_hostname = true }
        acl { enabled = true, default_policy = "deny", tokens { initial_management = "root" } }
        config_entries { bootstrap = [{ kind = "service-resolver", name = "old", redirect { datacenter = "dc9" } }] }"#;
    cluster.nodes.iter_mut().for_each(|node| node.args = vec!["-hcl".into(), hcl.into()]);
    let apis = [cluster.nodes[0].http(), cluster.nodes[1].http()];
    cluster.nodes[0].start()?;
    let report = || Some(call(apis[0], "GET", "/v1/operator/doctor", "", "unchecked").body);
    let (report, _) = wait_for("the finding", || report().filter(|text| text.contains("bootstrap-waiting")))?;
    ensure!(!report.contains("server1"), "{report}");
    cluster.start()?;
    let series = r#"consul_doctor_findings{kind="config-problem",severity="warning"} 1"#;
    let exports =
        |api| call(api, "GET", "/v1/agent/metrics?format=prometheus", "", "root").body.contains(series);
    wait_for("the metric", || apis.into_iter().any(exports).then_some(())).map(drop)
}

#[test]
fn alert_rules_fire_and_link_to_the_troubleshooting_page() -> Result<()> {
    passes(clean_command(&program("promtool")?).args(["test", "rules"]).arg(in_tests("doctor/alerts.yml")))?;
    let page = include_str!("../../../docs/how-to/troubleshooting.md");
    let rules = concat!(
        include_str!("../../../packaging/prometheus/servers.rules.yml"),
        include_str!("../../../packaging/prometheus/mesh.rules.yml")
    );
    let cases = include_str!("../../doctor/alerts.yml");
    for (_, name) in rules.lines().filter_map(|line| line.split_once("- alert: ")) {
        assert!(cases.contains(&format!("alertname: {name}\n")), "{name} is never expected to fire");
        assert!(cases.contains(&format!("alertname: {name}, exp_alerts: []")), "{name} is never silent");
    }
    let sections = Vec::from_iter(rules.lines().filter_map(|line| line.split_once("troubleshooting.md#")));
    assert_eq!(sections.len(), rules.matches("- alert:").count());
    for section in sections.iter().map(|(_, section)| section.trim_end_matches('"')) {
        assert!(section == "{{ $labels.kind }}" || page.contains(&format!("\n### {section}\n")), "{section}");
    }
    Ok(())
}
