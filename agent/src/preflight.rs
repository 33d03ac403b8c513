//! Detects configuration errors that would stop an agent from starting. The agent and `validate` share these checks.
//!
//! Add a new check to [`settings`], or to [`host`] if it depends on the host.
//! `tests/differential/startup.py` compares both with a real agent's behavior.

pub(crate) mod definitions;
pub(crate) mod features;
pub(crate) mod host;
mod sockets;

use crate::{convert, error::StartError, tunnels};
use config::{RuntimeConfig, origin::located};
use gossip_driver::Pool;
use rand::SeedableRng as _;
use std::{fmt::Display, sync::Arc, time::Duration};

/// Runs every check of `praetor validate`: the settings, the TLS files, and the service and check definitions.
pub(crate) fn everything(config: &RuntimeConfig) -> Result<(), StartError> {
    settings(config)?;
    let tls = convert::tls(config);
    if tls.unreadable_files().is_empty() {
        tls::Tls::load(tls, Arc::new(runtime::SystemClock))?;
    }
    definitions::check(config)
}

/// Checks for settings that are invalid on any host. The agent runs this before it touches its data directory.
pub(crate) fn settings(config: &RuntimeConfig) -> Result<(), StartError> {
    logging(config)?;
    config::startup::check(config).map_err(StartError::Setting)?;
    convert::keyring(config).map_err(StartError::Setting)?;
    convert::tls(config).check()?;
    sockets::check(&config.net, config.server).map_err(StartError::Setting)?;
    tunnels::configured_gateways(config)?;
    member_records(config)?;
    for recursor in &config.dns.recursors {
        convert::recursor_address(recursor).map_err(|e| refused(config, "recursors", e))?;
    }
    convert::zone(config).map(drop).map_err(|e| StartError::Setting(e.to_string()))
}

/// The subset of [`settings`] that must pass before logging can start.
pub(crate) fn logging(config: &RuntimeConfig) -> Result<(), StartError> {
    features::check(config, platform::Os::CURRENT)?;
    config::startup::log_level(config).map_err(|e| StartError::Setting(e.to_string()))?;
    match config.log.syslog_facility.parse::<telemetry::logs::Facility>() {
        Err(e) if config.log.syslog => {
            let text = format!("Syslog setup error: {e}; use one such as DAEMON, or LOCAL0 to LOCAL7");
            Err(refused(config, "syslog_facility", text))
        }
        _ => Ok(()),
    }
}

fn refused(config: &RuntimeConfig, key: &str, why: impl Display) -> StartError {
    StartError::Setting(located(why, config.written.origin(key)))
}

/// Checks that the agent's name and tags fit into the record that it gossips in each pool.
fn member_records(config: &RuntimeConfig) -> Result<(), StartError> {
    // The nil UUID can stand in for the real node ID, because only its length matters here.
    let member = convert::membership(config, &uuid::Uuid::nil().to_string().into());
    let wan = config.net.serf_wan_advertise.filter(|_| config.server);
    for (name, pool, address) in
        [("LAN", Pool::Lan, Some(config.net.serf_lan_advertise)), ("WAN", Pool::Wan, wan)]
    {
        let Some(address) = address else { continue };
        let driver = convert::gossip(pool, config, &member, address, address, None, None);
        let core = gossip::CoreConfig {
            name: driver.name,
            addr: driver.advertise,
            bump: 1,
            wall_clock: Duration::ZERO,
            label: driver.label,
            tags: driver.tags,
            timing: driver.timing,
            keyring: None,
            verify_incoming: driver.verify_incoming,
            verify_outgoing: driver.verify_outgoing,
            reconnect_timeout: driver.reconnect_timeout,
            tombstone_timeout: driver.tombstone_timeout,
            coordinates: driver.coordinates,
        };
        if let Err(e) = gossip::Core::new(core, Duration::ZERO, rand_chacha::ChaCha8Rng::seed_from_u64(0)) {
            let why = gossip_driver::StartError::Member(e);
            return Err(StartError::Setting(format!(
                "Failed to start {name} Serf: {why}; shorten node_name or datacenter"
            )));
        }
    }
    Ok(())
}
