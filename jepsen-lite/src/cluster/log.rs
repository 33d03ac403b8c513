//! Finds panics in server logs.

/// Maximum number of lines reported per log.
const LINES_MAX: usize = 3;
/// The openraft modules that compare logs and votes. They panic when a server's log conflicts with committed entries.
const CONSENSUS_MODULES: [&str; 4] = ["/engine/", "/progress/", "/proposer/", "/raft_state/"];

/// Returns the lines that report a panic.
pub fn panics(log: &str) -> impl Iterator<Item = &str> {
    log.lines().filter(|l| l.contains("panicked")).take(LINES_MAX)
}

/// Returns the message of an openraft panic caused by conflicting logs.
pub fn contradiction(log: &str) -> Option<&str> {
    let mut lines = log.lines();
    let compares = |location: &str| {
        location.contains("/openraft-") && CONSENSUS_MODULES.iter().any(|part| location.contains(part))
    };
    lines.find(|l| l.split_once(" panicked at ").is_some_and(|(_, location)| compares(location)))?;
    // The panic message is on the line after the location.
    lines.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_conflicts_are_distinguished_from_other_panics() {
        let log = |location: &str| {
            format!(
                "[INFO] x\n\nthread 'tokio-rt-worker' (7) panicked at {location}:104:13:\nlogs differ\nmore\n"
            )
        };
        let openraft = "/any/registry/openraft-0.10.0/src/";
        let log_of = |file| log(&format!("{openraft}{file}"));
        assert_eq!(contradiction(&log_of("progress/entry/update.rs")), Some("logs differ"));
        assert_eq!(contradiction(&log_of("raft_state/log_state_reader.rs")), Some("logs differ"));
        assert_eq!(contradiction(&log_of("network/backoff.rs")), None);
        assert_eq!(contradiction(&log("catalog/src/engine/store.rs")), None);
        assert_eq!(contradiction("[ERROR] openraft::raft: /openraft-0/src/engine/: error: panicked"), None);
        assert_eq!(panics(&log("a.rs")).count(), 1);
    }
}
