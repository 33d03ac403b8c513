//! Scheduled snapshots to a directory or object storage.
