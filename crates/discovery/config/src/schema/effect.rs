//! Keys that are parsed and validated but not implemented. Setting one produces a warning.
//!
//! Remove a key from this list when implementing it.

/// The dotted paths of the settings that are accepted but not implemented. A block's path covers all keys in it.
pub const NO_EFFECT_YET: &[&str] = &[
    "acl.role_ttl",
    "advertise_reconnect_timeout",
    "audit.rpc_enabled",
    "auto_reload_config",
    "cache",
    "cloud",
    "enable_central_service_config",
    "experiments",
    "feature_gates",
    "http_config.max_header_bytes",
    "limits.rpc_client_timeout",
    "limits.rpc_max_conns_per_client",
    "performance.enable_xds_load_balancing",
    "performance.leave_drain_time",
    "ports.proxy_max_port",
    "ports.proxy_min_port",
    "raft_logstore",
    "rpc",
    "segment_limit",
    "server_name",
    "server_rejoin_age_max",
    "snapshot_agent",
    "telemetry.certificate.cache_duration",
    "telemetry.circonus_api_app",
    "telemetry.circonus_api_token",
    "telemetry.circonus_api_url",
    "telemetry.circonus_broker_id",
    "telemetry.circonus_broker_select_tag",
    "telemetry.circonus_check_display_name",
    "telemetry.circonus_check_force_metric_activation",
    "telemetry.circonus_check_id",
    "telemetry.circonus_check_instance_id",
    "telemetry.circonus_check_search_tag",
    "telemetry.circonus_check_tags",
    "telemetry.circonus_submission_interval",
    "telemetry.circonus_submission_url",
    "telemetry.disable_per_tenancy_usage_metrics",
    "xds",
];

/// Boolean settings for which `false` has no effect, because Praetor does not implement that behavior.
pub const FALSE_HAS_NO_EFFECT: &[&str] = &[
    "acl.enable_token_replication",
    "disable_anonymous_signature",
    "disable_update_check",
    "enable_central_service_config",
    "performance.enable_xds_load_balancing",
    "rpc.enable_streaming",
];
