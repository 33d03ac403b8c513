//! Reads the state in Consul's snapshots.
