//! Client agents that get their configuration from the servers.
