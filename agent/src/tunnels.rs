//! Sets up WAN federation through mesh gateways.

use crate::{base::Base, convert, error::StartError, world::World};
use auto_join::{Host, Source, Targets};
use config::RuntimeConfig;
use federation::{Dialer, Endpoint, Inbound, gateways::Tier};
use futures_util::future::join_all;
use std::{net::IpAddr, sync::Arc, time::Duration};

/// The default mesh gateway port, used when an auto-join provider returns none.
const GATEWAY_PORT: u16 = 8443;
/// Lower bound for the `primary_gateways_interval` setting.
const DISCOVERY_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The dialer for outbound tunnels to other datacenters, and the receiver of inbound ones.
pub(crate) type Tunnels = (Arc<Dialer>, Arc<Inbound>);

/// Builds the tunnel endpoints, if federation through mesh gateways is enabled.
pub(crate) fn federate(
    config: &RuntimeConfig,
    world: &World,
    tls: &Arc<tls::Tls>,
    source: Option<IpAddr>,
) -> Result<Option<Tunnels>, StartError> {
    let Some(configured) = configured_gateways(config)? else { return Ok(None) };
    let node = &config.node;
    let name = format!("{}.{}", node.name.as_str(), tls::server_name(&node.datacenter, &config.dns.domain));
    if let Some(reason) = tls.missing_tunnel_name(&name) {
        tracing::warn!("other datacenters cannot reach this server through mesh gateways: {reason}");
    }
    if config.join.primary_gateways.is_empty() && node.datacenter != node.primary_datacenter {
        tracing::warn!(primary = %node.primary_datacenter, "this secondary datacenter has no primary_gateways: it cannot reach the primary without the address of one of its mesh gateways");
    }
    let gateways = federation::Gateways::new(&node.datacenter, &node.primary_datacenter, configured);
    let settings = federation::DialerConfig { domain: config.dns.domain.clone(), source };
    let dialer = Dialer::new(settings, world.net.clone(), tls.clone(), gateways, world.seed);
    Ok(Some((dialer, Inbound::new())))
}

/// Validates the settings for federation through mesh gateways, and returns the fixed addresses in `primary_gateways`. Returns `None` if
/// such federation is disabled.
pub(crate) fn configured_gateways(config: &RuntimeConfig) -> Result<Option<Vec<Endpoint>>, StartError> {
    if !config.server || !config.connect.mesh_gateway_wan_federation {
        return Ok(None);
    }
    let invalid = |reason: String| {
        StartError::Setting(format!("'connect.enable_mesh_gateway_wan_federation = true': {reason}"))
    };
    convert::tls(config).can_tunnel().map_err(|reason| invalid(reason.to_owned()))?;
    if config.net.serf_wan_bind.is_none() {
        return Err(invalid("requires the WAN pool, which ports.serf_wan = -1 disables".to_owned()));
    }
    if let Some(part) =
        [config.node.name.as_str(), &config.node.datacenter].into_iter().find(|n| n.contains('.'))
    {
        return Err(invalid(format!(
            "gateways route by SNI, so {part:?} must not contain a dot; rename the node or the datacenter"
        )));
    }
    fixed_gateways(&Targets::new(&config.join.primary_gateways)).map(Some)
}

fn fixed_gateways(targets: &Targets) -> Result<Vec<Endpoint>, StartError> {
    let parsed: Result<_, _> = targets.fixed.iter().map(|text| Endpoint::parse(text)).collect();
    parsed.map_err(|reason| StartError::Setting(format!("primary_gateways: {reason}")))
}

/// Resolves the cloud auto-join queries in `primary_gateways` again whenever the known mesh gateways cannot reach the primary datacenter.
pub(crate) fn discover_gateways(base: &Base, dialer: Arc<Dialer>) {
    let config = base.config.load_full();
    let targets = Targets::new(&config.join.primary_gateways);
    if targets.sources.is_empty() {
        return;
    }
    // `federate` has already rejected invalid addresses.
    let fixed = fixed_gateways(&targets).unwrap_or_default();
    let host = Host::new(base.world.clock.clone()).with_metrics(&base.metrics);
    base.tasks.spawn_cancellable("primary gateway discovery", async move {
        let publish = || {
            dialer.update(|gateways| {
                let found = targets.sources.iter().flat_map(Source::addresses).map(|address| Endpoint {
                    host: address.ip.to_string().into(),
                    port: address.port.unwrap_or(GATEWAY_PORT),
                });
                gateways.with_configured(fixed.iter().cloned().chain(found).collect())
            });
        };
        let needed = || {
            let known = dialer.view(&config.node.primary_datacenter);
            !known.iter().any(|gateway| gateway.carries > 0 && gateway.candidate.tier != Tier::Configured)
        };
        let interval = config.join.primary_gateways_interval.max(DISCOVERY_INTERVAL_MIN);
        let loops = targets.sources.iter().map(|source| async {
            loop {
                if needed() {
                    source.refresh(&host).await;
                    publish();
                }
                tokio::time::sleep(interval).await;
            }
        });
        join_all(loops).await;
    });
}
