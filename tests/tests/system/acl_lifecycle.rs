//! ACL bootstrap, replication and readiness across restores, restarts and datacenters.
