//! Compares and copies data between Consul and Praetor clusters.
