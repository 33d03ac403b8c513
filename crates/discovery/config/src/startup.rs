//! Configuration checks that are fatal at startup. A reload tolerates some of the same violations.

use crate::{gossip_key, hint, node_id, origin::located, settings::RuntimeConfig, watch};

const LEVELS: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERR", "ERROR"];

/// An unknown log level. The message lists the valid levels and the setting's source location.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLogLevel(String);

/// Validates the log level.
///
/// # Errors
/// The level is unknown. Case does not matter.
pub fn log_level(c: &RuntimeConfig) -> Result<(), InvalidLogLevel> {
    let level = c.log.level.as_str();
    if LEVELS.iter().any(|l| l.eq_ignore_ascii_case(level)) {
        return Ok(());
    }
    let meant = if level.eq_ignore_ascii_case("warning") { "warn" } else { level };
    let text = format!(
        "Invalid log level: {level}. Valid log levels are: [{}]{}",
        LEVELS.join(" "),
        hint::suggestion(meant, &LEVELS)
    );
    Err(InvalidLogLevel(located(text, c.written.origin("log_level"))))
}

/// Runs the startup checks that need no I/O, in startup order.
///
/// # Errors
/// A message for the operator.
pub fn check(c: &RuntimeConfig) -> Result<(), String> {
    let at = |path: &str, text: String| located(text, c.written.origin(path));
    log_level(c).map_err(|e| e.to_string())?;
    node_id::configured(&c.node.id)
        .map_err(|e| at("node_id", format!("{e}; write a UUID, or omit node_id")))?;
    gossip_key::key(c.gossip.encrypt.expose()).map_err(|e| at("encrypt", e.to_string()))?;
    let kind = if c.server { "server" } else { "client" };
    let failed = |what: String| format!("Failed to start Consul {kind}: {what}");
    let protocol = c.rpc.protocol;
    // A protocol version of zero or less selects the default, so only positive values are checked.
    if protocol > 0 && !(2..=3).contains(&protocol) {
        let side = if protocol < 2 { "low" } else { "high" };
        return Err(failed(format!("Protocol version '{protocol}' too {side}. Must be in range: [2, 3]")));
    }
    for (which, policy, valid) in [
        ("default", &c.acl.default_policy, &["allow", "deny"][..]),
        ("down", &c.acl.down_policy, &["allow", "deny", "extend-cache", "async-cache"]),
    ] {
        if !valid.contains(&policy.as_str()) {
            let text = format!("Unsupported {which} ACL policy: {policy}; {}", hint::one_of(policy, valid));
            return Err(at(&format!("acl.{which}_policy"), failed(text)));
        }
    }
    watch::parse_all(&c.watches).map_err(|e| at("watches", e.to_string()))?;
    if !c.watches.is_empty() && c.net.http.is_empty() && c.net.https.is_empty() {
        return Err("watch plans require an HTTP or HTTPS endpoint".to_owned());
    }
    Ok(())
}
