//! Diagnoses the servers' disks. A server that rejects writes still serves reads, so its pod stays ready.

use super::{Finding, release::Component};
use std::collections::BTreeSet;

/// The controller endpoint that lists the disk problems reported by autopilot.
pub const PATH: &str = "/praetor/disks";

/// Converts disk problems to findings. `problems` is `None` if no controller reported the state of the disks. A missing report yields a
/// warning, unless the release has no running server or no running controller.
pub fn findings(problems: Option<&BTreeSet<String>>, components: &[Component]) -> Vec<Finding> {
    let is_running = |role: &str| components.iter().any(|one| one.component == role && one.ready > 0);
    match problems {
        Some(problems) => problems.iter().filter_map(|problem| finding(problem)).collect(),
        None if is_running("server") && is_running("connect-injector") => vec![Finding::warning(
            "Servers",
            "The state of their disks is unknown, because no controller reported it.",
            "Check that you may port-forward to the controller, or run `praetor operator autopilot state`.",
        )],
        None => Vec::new(),
    }
}

/// Returns `None` for a slow disk, which usually recovers without intervention.
fn finding(problem: &str) -> Option<Finding> {
    const REMEDY: &str =
        "`praetor operator autopilot state` names the server. Enlarge or repair its volume, or delete data.";
    let text = format!("The disk of a server is {}.", problem.replace('-', " "));
    match problem {
        "slow" => None,
        "nearly-full" => Some(Finding::warning("Servers", text, REMEDY)),
        _ => Some(Finding::error("Servers", text, REMEDY)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unknown_disks_are_reported_if_the_release_runs_servers_and_a_controller() {
        let components = ["server", "connect-injector"].map(|role| {
            let metadata = json!({ "labels": { "component": role } });
            Component::new("Deployment", &json!({ "metadata": metadata, "status": { "readyReplicas": 1 } }))
        });
        assert!(findings(None, &components)[0].message().contains("unknown"));
        assert!(components.chunks(1).all(|one| findings(None, one).is_empty()));
        assert!(findings(Some(&["slow".to_owned()].into()), &components).is_empty());
    }
}
