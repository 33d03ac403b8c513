//! Restoring snapshots that Consul wrote.
