//! What `migrate bridge` and the servers both know.

/// The name of the session that the bridge renews while it is current.
pub const HEARTBEAT: &str = "praetor-migrate-bridge";
