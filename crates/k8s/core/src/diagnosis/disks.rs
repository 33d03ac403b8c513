//! Problems of the servers' disks. A server that refuses writes still answers reads, so its pod is ready.

use super::Finding;

/// Where the controller lists them, in the terms of autopilot.
pub const PATH: &str = "/praetor/disks";

/// `None` for a slow disk, which usually recovers by itself.
pub fn finding(problem: &str) -> Option<Finding> {
    const REMEDY: &str =
        "`praetor operator autopilot state` names the server. Enlarge or repair its volume, or delete data.";
    let text = format!("The disk of a server is {}.", problem.replace('-', " "));
    match problem {
        "slow" => None,
        "nearly-full" => Some(Finding::warning("Servers", text, REMEDY)),
        _ => Some(Finding::error("Servers", text, REMEDY)),
    }
}
