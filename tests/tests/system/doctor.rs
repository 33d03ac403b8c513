//! `praetor doctor` names injected faults, and the alert rules fire for its findings.

use anyhow::Result;
use harness::{
    in_tests,
    process::{binary, clean_command},
    tools::{passes, program, script_with},
};
use std::path::Path;

#[test]
fn the_first_finding_names_the_cause_and_a_restart_raises_no_alarm() -> Result<()> {
    passes(script_with(Path::new("/usr/bin/python3"), "doctor/run.py")?.arg(binary()?).args(["--count", "2"]))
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
