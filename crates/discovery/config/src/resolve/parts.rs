//! Assembles and validates the configuration in a fixed order, which determines the error that is reported first.

use super::{
    ConfigError, Env, Reader, addresses, audit, auto_config, config_entry, external_checks, groups, limits,
    lints, names, rules, services, tls, tolerated, ui,
};
use crate::settings::{AutoEncryptSettings, MigrationSettings, RuntimeConfig};
use std::{path::PathBuf, sync::Arc};

pub(super) fn config(
    r: &Reader<'_>,
    written: Arc<crate::merge::Settings>,
    env: &Env<'_>,
    dev: bool,
) -> Result<RuntimeConfig, ConfigError> {
    let server = r.bool("server", false);
    let net = addresses::net(r, env, server)?;
    let x = addresses::Expander::new(r, env);
    let recursors = addresses::recursors(&x)?;
    rules::multiplier(r)?;
    rules::federation_needs_mesh(r)?;
    let config_entries = config_entry::bootstrap(r)?;
    rules::cidrs(r)?;
    let tls = tls::tls(r)?;
    rules::cache(r)?;
    let (bootstrap, bootstrap_expect) = rules::bootstrap(r);
    let config = RuntimeConfig {
        node: names::node(r, env),
        server,
        dev_mode: dev,
        data_dir: r.filled("data_dir").map(PathBuf::from),
        bootstrap,
        bootstrap_expect: u32::try_from(bootstrap_expect).unwrap_or(0),
        net,
        gossip: groups::gossip(r),
        join: groups::join(r, &x),
        raft: groups::raft(r, dev),
        autopilot: groups::autopilot(r),
        rpc: groups::rpc(r, server, dev),
        dns: limits::dns(r, recursors),
        http: limits::http(r),
        limits: limits::limits(r),
        cache: limits::cache(r),
        ui: ui::ui(r),
        check: groups::check(r),
        acl: groups::acl(r),
        tls,
        connect: groups::connect(r),
        migration: migration(r, server),
        auto_encrypt: auto_encrypt(r),
        auto_config: auto_config::settings(r, env, &x),
        telemetry: groups::telemetry(r),
        log: groups::log(r),
        audit: audit::sinks(r),
        external_checks: external_checks::read(r),
        process: groups::process(r, server),
        services: services::services(r),
        checks: services::checks(r),
        watches: services::watches(r),
        config_entries,
        experiments: r.texts("experiments"),
        written,
    };
    groups::validate_unused(r);
    rules::validate(r, env, &config, bootstrap_expect)?;
    let errors = r.take_errors();
    if !errors.is_empty() {
        return Err(ConfigError::Values(errors));
    }
    services::validate(&config)?;
    rules::late(r, env, &config)?;
    tolerated::warn(r, &config);
    lints::in_definitions(r);
    lints::in_agent(r, &config);
    Ok(config)
}

fn migration(r: &Reader<'_>, server: bool) -> MigrationSettings {
    let settings = MigrationSettings {
        consul_addresses: r.texts("migration.consul_addresses"),
        ca_file: r.str("migration.ca_file"),
        cert_file: r.str("migration.cert_file"),
        key_file: r.str("migration.key_file"),
        tls_server_name: r.str("migration.tls_server_name"),
    };
    if settings == MigrationSettings::default() {
        return settings;
    }
    if !server || settings.consul_addresses.is_empty() {
        r.warn("migration has an effect only on a server with migration.consul_addresses");
    } else if r.text("acl.tokens.migration_bridge").is_empty() {
        r.error("migration.consul_addresses needs acl.tokens.migration_bridge");
    } else if settings.consul_addresses.iter().any(|address| address.trim().is_empty()) {
        r.error("migration.consul_addresses has an empty address");
    }
    settings
}

fn auto_encrypt(r: &Reader<'_>) -> AutoEncryptSettings {
    AutoEncryptSettings {
        tls: r.bool("auto_encrypt.tls", false),
        allow_tls: r.bool("auto_encrypt.allow_tls", false),
        dns_san: r.texts("auto_encrypt.dns_san"),
        ip_san: r.ips("auto_encrypt.ip_san", "AutoEncrypt.IPSAN"),
    }
}
