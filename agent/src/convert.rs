//! From the one configuration to what each part wants of it.

use authority::AuthorityConfig;
use checks::{LocalConfig, NodeIdentity, ScriptPermission};
use config::RuntimeConfig;
use dns::{DnsConfig, RecursorStrategy, ServiceTtl, SoaConfig};
use gossip_driver::{DriverConfig, Key, Keyring, Pool, Timing};
use http_api::HttpConfig;
use leader::LeaderConfig;
use membership::{ServerSettings, tags};
use mesh::AgentContext;
use raft::{Peer, RaftConfig, ServerId};
use rpc::ServiceConfig;
use serde_json::{Value, json};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use types::{API_LEVEL, Opaque, SecretToken, Str, record::Map};
use xds::XdsConfig;

use crate::data_dir::DataDir;

/// The key of `encrypt`, if there is one.
///
/// # Errors
/// The text that operators know for a key of the wrong size.
pub fn keyring(config: &RuntimeConfig) -> Result<Option<Keyring>, String> {
    if config.gossip.encrypt.is_empty() {
        return Ok(None);
    }
    let key = Key::from_base64(config.gossip.encrypt.expose())
        .map_err(|e| format!("Failed to configure keyring: Invalid key: {e}"))?;
    Ok(Some(Keyring::new(key)))
}

/// The identity and role of this agent in gossip.
pub fn membership(config: &RuntimeConfig, node_id: &Str) -> membership::Settings {
    let (node, net) = (&config.node, &config.net);
    membership::Settings {
        node_name: node.name.clone(),
        node_id: node_id.clone(),
        datacenter: node.datacenter.clone(),
        primary_datacenter: node.primary_datacenter.clone(),
        tenancy: node.tenancy.clone(),
        acls_enabled: config.acl.enabled,
        server: config.server.then(|| ServerSettings {
            bootstrap: config.bootstrap,
            bootstrap_expect: config.bootstrap_expect,
            read_replica: node.read_replica,
            denies_by_default: !allows_by_default(config),
            rpc_port: net.rpc_advertise.port(),
            grpc_port: net.ports.grpc,
            grpc_tls_port: net.ports.grpc_tls,
            wan_ip: (net.advertise_wan != net.advertise_lan).then_some(net.advertise_wan),
            wan_gossip: net.serf_wan_advertise,
            wan_through_gateways: config.connect.mesh_gateway_wan_federation,
        }),
    }
}

/// Settings of a gossip pool.
pub fn gossip(
    pool: Pool,
    config: &RuntimeConfig,
    member: &membership::Settings,
    bind: SocketAddr,
    advertise: SocketAddr,
    keyring: Option<Keyring>,
    data: Option<&DataDir>,
) -> DriverConfig {
    let (name, timing, base, file, allowed, reconnect) = match pool {
        Pool::Lan => (
            config.node.name.to_string(),
            &config.gossip.lan,
            Timing::lan(),
            "local",
            &config.gossip.lan_allowed,
            config.gossip.reconnect_timeout_lan,
        ),
        Pool::Wan => (
            format!("{}.{}", config.node.name, config.node.datacenter),
            &config.gossip.wan,
            Timing::wan(),
            "remote",
            &config.gossip.wan_allowed,
            config.gossip.reconnect_timeout_wan,
        ),
    };
    let mut out = DriverConfig::new(pool, name, bind);
    out.label = match pool {
        Pool::Lan => Str::new(config.node.datacenter.as_str()),
        Pool::Wan => Str::default(),
    };
    out.advertise = match pool {
        // Addresses of other datacenters may be the same as ours; a server goes by what stands for its name.
        Pool::Wan if config.connect.mesh_gateway_wan_federation => {
            SocketAddr::new(federation::names::address_of(&out.name).into(), advertise.port())
        }
        _ => advertise,
    };
    out.tags = match pool {
        Pool::Lan => tags::lan(member),
        Pool::Wan => tags::wan(member),
    };
    out.timing = Timing {
        gossip_interval: timing.gossip_interval,
        gossip_nodes: timing.gossip_nodes as usize,
        probe_interval: timing.probe_interval,
        probe_timeout: timing.probe_timeout,
        retransmit_mult: timing.retransmit_mult,
        suspicion_mult: timing.suspicion_mult,
        suspicion_fixed: timing.suspicion_fixed,
        ..if config.dev_mode { Timing::dev() } else { base }
    };
    out.coordinates = !config.gossip.disable_coordinates;
    out.keyring = keyring;
    if let Some(data) = data {
        if !config.gossip.disable_keyring_file {
            out.keyring_file = Some(data.path(&format!("serf/{file}.keyring")));
        }
        out.snapshot_file = Some(data.path(&format!("serf/{file}.snapshot")));
    }
    out.rejoin_after_leave = config.gossip.rejoin_after_leave;
    if !reconnect.is_zero() {
        out.reconnect_timeout = reconnect;
    }
    out.allowed_cidrs.clone_from(allowed);
    out.verify_incoming = config.gossip.encrypt_verify_incoming;
    out.verify_outgoing = config.gossip.encrypt_verify_outgoing;
    out
}

/// Settings of TLS.
pub fn tls(config: &RuntimeConfig) -> tls::Settings {
    let part = |name: &'static str, from: &config::settings::TlsListener| tls::Part {
        name,
        ca_file: from.ca_file.clone(),
        ca_path: from.ca_path.clone(),
        cert_file: from.cert_file.clone(),
        key_file: from.key_file.clone(),
        min_version: from.min_version.clone(),
        cipher_suites: from.cipher_suites.clone(),
        ecdh_curves: from.ecdh_curves.clone(),
        verify_incoming: from.verify_incoming,
        verify_outgoing: from.verify_outgoing,
    };
    tls::Settings {
        internal_rpc: part("internal_rpc", &config.tls.internal_rpc),
        https: part("https", &config.tls.https),
        grpc: part("grpc", &config.tls.grpc),
        verify_server_hostname: config.tls.verify_server_hostname,
        server_name: tls::server_name(&config.node.datacenter, &config.dns.domain),
        domain: config.dns.domain.to_string(),
        learns: config.auto_encrypt.tls || config.auto_config.enabled,
        // Consul serves it on `grpc_tls` without being asked to.
        grpc_auto_cert: config.tls.grpc.use_auto_cert
            || config.written.get("tls.grpc.use_auto_cert").is_none(),
        auto_config_client: config.auto_config.enabled,
        auto_config_server: config.auto_config.authorization_enabled,
        enrolls: config.auto_encrypt.allow_tls,
        federates: config.server && config.connect.mesh_gateway_wan_federation,
    }
}

/// Settings of consensus.
pub fn raft(config: &RuntimeConfig, id: ServerId, data: Option<&DataDir>) -> RaftConfig {
    let me = Peer { name: config.node.name.0.clone(), addr: config.net.rpc_advertise };
    let mut out = RaftConfig::new(id, me, data.map(|d| d.path("raft")));
    out.multiplier = config.raft.multiplier.clamp(1, 10);
    out.snapshot_threshold = config.raft.snapshot_threshold.max(1);
    out.snapshot_interval = config.raft.snapshot_interval;
    out.trailing_logs = config.raft.trailing_logs;
    out.bootstraps_alone = config.bootstrap;
    out.prevote = !config.raft.prevote_disabled;
    out
}

/// Settings of `Reader` and `Writer`.
pub fn service(config: &RuntimeConfig, resources: overload::Resources) -> ServiceConfig {
    ServiceConfig {
        resources,
        datacenter: config.node.datacenter.clone(),
        primary: config.node.primary_datacenter.clone(),
        hold: config.rpc.hold_timeout,
        default_wait: config.http.default_query_time,
        max_wait: config.http.max_query_time,
        access: rpc::AccessConfig {
            enabled: config.acl.enabled,
            default_allow: config.acl.default_policy == "allow",
            lists_keys: config.acl.enable_key_list_policy,
            down_policy: match config.acl.down_policy.as_str() {
                "allow" => rpc::DownPolicy::Allow,
                "deny" => rpc::DownPolicy::Deny,
                "async-cache" => rpc::DownPolicy::AsyncCache,
                _ => rpc::DownPolicy::ExtendCache,
            },
            ttl: config.acl.token_ttl.min(config.acl.policy_ttl),
        },
    }
}

/// Metadata that every node carries beside what is configured.
pub fn node_meta(config: &RuntimeConfig) -> Map {
    let mut meta: Map = config.node.meta.clone();
    meta.insert(Str::new_static("consul-network-segment"), Str::default());
    meta.insert(Str::new_static("consul-version"), Str::new_static(API_LEVEL));
    meta
}

/// What the web page is told, by the names that Consul's has. What the metrics proxy adds to requests is secret, and not among it.
fn ui_settings(config: &RuntimeConfig) -> Str {
    let options = serde_json::from_str(&config.ui.metrics_provider_options_json).unwrap_or(Value::Null);
    let settings = json!({
        "ACLsEnabled": config.acl.enabled,
        "ContentPath": config.ui.content_path,
        "HCPEnabled": false,
        "LocalDatacenter": config.node.datacenter.as_str(),
        "LocalPartition": config.node.tenancy.partition(),
        "NamespacesEnabled": true,
        "PartitionsEnabled": true,
        "PeeringEnabled": config.connect.peering_enabled,
        "PrimaryDatacenter": config.node.primary_datacenter.as_str(),
        "SSOEnabled": true,
        "UIConfig": {
            "dashboard_url_templates": config.ui.dashboard_url_templates,
            "hcp_enabled": false,
            "metrics_provider": config.ui.metrics_provider,
            "metrics_provider_options": options,
            "metrics_proxy_enabled": !config.ui.metrics_proxy.base_url.is_empty(),
        },
    });
    Str::from(settings.to_string())
}

/// Settings of the local services and checks.
pub fn local(config: &RuntimeConfig, node_id: &Str, data: Option<&DataDir>) -> LocalConfig {
    let mut out = LocalConfig::new(NodeIdentity {
        id: node_id.clone(),
        name: config.node.name.clone(),
        datacenter: config.node.datacenter.clone(),
        address: Str::from(config.net.advertise_lan.to_string()),
        tagged_addresses: config.net.tagged_addresses.clone(),
        meta: node_meta(config),
        locality: config.node.locality.clone(),
        tenancy: config.node.tenancy.clone(),
    });
    out.data_dir = data.map(|d| d.path(""));
    out.scripts = if config.check.enable_remote_scripts {
        ScriptPermission::All
    } else if config.check.enable_local_scripts {
        ScriptPermission::Files
    } else {
        ScriptPermission::Denied
    };
    out.check_output_max_size = usize::try_from(config.check.output_max_size).unwrap_or(usize::MAX).max(1);
    out.check_update_interval = config.check.update_interval;
    out.discard_check_output = config.check.discard_output;
    let ports = config.net.ports.sidecar;
    out.sidecar_ports = (!ports.is_off()).then_some(ports.min..=ports.max);
    let ports = config.net.ports.expose;
    out.expose_ports = (!ports.is_off()).then_some(ports.min..=ports.max);
    out
}

/// Settings of the leader's duties.
pub fn leader(config: &RuntimeConfig) -> LeaderConfig {
    let mut out = LeaderConfig::new(config.node.datacenter.clone(), &*config.node.name);
    out.bootstrap_expect = config.bootstrap_expect.max(1);
    out.unknown_node_grace_period = config.gossip.unknown_node_grace_period;
    let ns = |d: Duration| u64::try_from(d.as_nanos()).unwrap_or(u64::MAX);
    let pilot = &config.autopilot;
    out.autopilot = types::command::AutopilotConfig {
        cleanup_dead_servers: pilot.cleanup_dead_servers,
        last_contact_threshold_ns: ns(pilot.last_contact_threshold),
        max_trailing_logs: pilot.max_trailing_logs,
        min_quorum: pilot.min_quorum,
        server_stabilization_time_ns: ns(pilot.server_stabilization_time),
        redundancy_zone_tag: pilot.redundancy_zone_tag.clone(),
        disable_upgrade_migration: pilot.disable_upgrade_migration,
        upgrade_version_tag: pilot.upgrade_version_tag.clone(),
    };
    // A secondary datacenter has its authority signed by the primary.
    out.makes_root = config.connect.enabled && config.node.datacenter == config.node.primary_datacenter;
    out.access = config.acl.enabled;
    if config.node.datacenter == config.node.primary_datacenter {
        out.initial_management = config.acl.tokens.initial_management.clone();
        out.initial_nodes = config.acl.tokens.initial_nodes.clone();
    }
    out.ca_provider = config.connect.ca_provider.clone();
    let ca = &config.connect.ca_config;
    out.ca_cluster_id = ca
        .iter()
        .find(|(k, _)| k.replace('_', "").eq_ignore_ascii_case("clusterid"))
        .and_then(|(_, v)| v.as_str())
        .map(Str::new);
    out.ca_config = ca_config(config);
    // They were looked at when the configuration was built. A secondary datacenter has those of its primary.
    if config.node.datacenter == config.node.primary_datacenter {
        out.config_entries =
            config.config_entries.iter().filter_map(|e| Some(entries::read_bootstrap(e).ok()?.0)).collect();
    }
    out
}

/// `connect.ca_config`, if there is any.
fn ca_config(config: &RuntimeConfig) -> Option<Opaque> {
    let ca = &config.connect.ca_config;
    (!ca.is_empty()).then(|| Opaque::from_json(&Value::Object(ca.clone())))
}

/// Settings of the certificate authority.
pub fn authority(config: &RuntimeConfig) -> AuthorityConfig {
    AuthorityConfig {
        datacenter: config.node.datacenter.clone(),
        primary: config.node.primary_datacenter.clone(),
        enabled: config.connect.enabled,
        ca_provider: config.connect.ca_provider.clone(),
        ca_config: ca_config(config),
        // What is asked of the primary goes with the replication token by itself.
        token: SecretToken::default(),
    }
}

/// What the leader does for the other datacenters.
pub fn federation(config: &RuntimeConfig) -> federation::Settings {
    federation::Settings {
        datacenter: config.node.datacenter.clone(),
        primary: config.node.primary_datacenter.clone(),
        token: SecretToken::default(),
        acl: config.acl.enabled,
    }
}

/// Whether services may connect where no intention says anything, as far as this agent's files decide it.
fn allows_by_default(config: &RuntimeConfig) -> bool {
    let (policy, acl) = (&config.connect.default_intention_policy, &config.acl);
    entries::allowed_by_default(policy, &acl.default_policy)
}

/// Settings of the service that proxies are configured by.
pub fn xds(config: &RuntimeConfig, system_roots: Str) -> XdsConfig {
    XdsConfig {
        agent_context: AgentContext {
            datacenter: config.node.datacenter.0.clone(),
            default_allow: allows_by_default(config),
            system_roots,
            domains: [&config.dns.domain, &config.dns.alt_domain]
                .into_iter()
                .map(|domain| Str::new(domain.trim_matches('.')))
                .filter(|domain| !domain.is_empty())
                .collect(),
        },
        node_name: config.node.name.0.clone(),
        tenancy: config.node.tenancy.clone(),
    }
}

/// Settings of the HTTP server.
pub fn http(config: &RuntimeConfig) -> HttpConfig {
    let defaults = HttpConfig::default();
    let max_body = Some(config.limits.http_max_request_body_size).filter(|max| *max > 0);
    let header_read_timeout =
        defaults.header_read_timeout.min(config.http.read_timeout.unwrap_or(Duration::MAX));
    HttpConfig {
        datacenter: Str::new(config.node.datacenter.as_str()),
        primary_datacenter: Str::new(config.node.primary_datacenter.as_str()),
        node_name: config.node.name.0.clone(),
        tenancy: config.node.tenancy.clone(),
        dev_mode: config.dev_mode,
        acl_enabled: config.acl.enabled,
        acl_default_policy: config.acl.default_policy.clone(),
        acl_down_policy: config.acl.down_policy.clone(),
        connect_enabled: config.connect.enabled,
        shows_days_remaining: config.telemetry.certificate.shows_days,
        default_intention_policy: config.connect.default_intention_policy.clone(),
        ui_path: (config.ui.enabled || config.ui.dir.is_some()).then(|| config.ui.content_path.clone()),
        ui_dir: config.ui.dir.clone(),
        ui_provider_files: config
            .ui
            .metrics_provider_files
            .iter()
            .map(|path| PathBuf::from(path.as_str()))
            .collect(),
        ui_settings: ui_settings(config),
        enable_debug: config.http.enable_debug,
        server: config.server,
        translate_wan_addrs: config.net.translate_wan_addrs,
        disable_coordinates: config.gossip.disable_coordinates,
        default_query_time: config.http.default_query_time,
        max_query_time: config.http.max_query_time,
        discovery_max_stale: config.http.discovery_max_stale,
        use_cache: config.http.use_cache,
        response_headers: config
            .http
            .response_headers
            .iter()
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .collect(),
        block_endpoints: config.http.block_endpoints.iter().map(Str::to_string).collect(),
        allow_write_http_from: config.http.allow_write_from.clone(),
        allow_unprintable: config.http.disable_unprintable_filter,
        max_conns_per_client: config.http.max_conns_per_client as usize,
        kv_max_value_size: usize::try_from(config.limits.kv_max_value_size).unwrap_or(usize::MAX),
        session_ttl_min: match config.limits.session_ttl_min {
            unset if unset.is_zero() => defaults.session_ttl_min,
            given => given,
        },
        txn_max_req_len: usize::try_from(config.limits.txn_max_req_len).unwrap_or(usize::MAX),
        https_handshake_timeout: config.http.https_handshake_timeout,
        max_body: max_body.map_or(defaults.max_body, |max| usize::try_from(max).unwrap_or(usize::MAX)),
        is_max_body_configured: max_body.is_some(),
        validate_kv_keys: config.http.validate_kv_keys,
        header_read_timeout: config.http.read_header_timeout.unwrap_or(header_read_timeout),
        body_read_timeout: config.http.read_timeout.unwrap_or(defaults.body_read_timeout),
        write_timeout: config.http.write_timeout,
        idle_timeout: config.http.idle_timeout,
        ..defaults
    }
}

/// Limits on requests.
pub fn rates(config: &RuntimeConfig) -> rpc::limits::Rates {
    use config::settings::RequestLimitMode as M;
    rpc::limits::Rates {
        mode: match config.limits.request_mode {
            M::Disabled => rpc::limits::Mode::Disabled,
            M::Permissive => rpc::limits::Mode::Permissive,
            M::Enforcing => rpc::limits::Mode::Enforcing,
        },
        read: config.limits.read_rate,
        write: config.limits.write_rate,
        send: config.rpc.rate,
        send_burst: config.rpc.max_burst,
    }
}

/// Settings of DNS that reload; recursors that are names are resolved here.
///
/// # Errors
/// `Invalid recursor address: …`.
pub async fn dns(config: &RuntimeConfig) -> Result<DnsConfig, String> {
    let dns = &config.dns;
    for text in &dns.recursors {
        recursor_address(text)?;
    }
    let recursors = dns_server::resolve_recursors(&dns.recursors).await.map_err(|error| error.to_string())?;
    Ok(DnsConfig {
        node: config.node.name.0.clone(),
        tenancy: config.node.tenancy.clone(),
        allow_stale: dns.allow_stale,
        max_stale: dns.max_stale,
        node_ttl: dns.node_ttl,
        service_ttl: ServiceTtl::new(dns.service_ttl.iter().map(|(k, v)| (k.as_str(), *v))),
        only_passing: dns.only_passing,
        enable_truncate: dns.enable_truncate,
        udp_answer_limit: dns.udp_answer_limit as usize,
        a_record_limit: dns.a_record_limit as usize,
        disable_compression: dns.disable_compression,
        enable_additional_node_meta_txt: dns.node_meta_txt,
        recursor_strategy: if dns.recursor_random {
            RecursorStrategy::Random
        } else {
            RecursorStrategy::Sequential
        },
        recursor_timeout: dns.recursor_timeout,
        recursors,
        soa: SoaConfig {
            refresh: dns.soa.refresh,
            retry: dns.soa.retry,
            expire: dns.soa.expire,
            min_ttl: dns.soa.min_ttl,
        },
        use_cache: dns.use_cache,
        cache_max_age: dns.cache_max_age,
        // That in force is for `Tokens` to know.
        token: SecretToken::default(),
    })
}

/// The domains that DNS answers for.
pub(crate) fn zone(config: &RuntimeConfig) -> Result<dns::Zone, dns::InvalidDomain> {
    let datacenter = config.node.datacenter.clone();
    dns::Zone::new(&config.dns.domain, &config.dns.alt_domain, datacenter, config.net.translate_wan_addrs)
}

/// The address of a recursor; `None` for a name that must be resolved.
pub(crate) fn recursor_address(text: &str) -> Result<Option<SocketAddr>, String> {
    if let Ok(addr) = text.parse() {
        return Ok(Some(addr));
    }
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(Some(SocketAddr::new(ip, 53)));
    }
    let has_bad_port =
        text.split_once(':').is_some_and(|(_, port)| !port.contains(':') && port.parse::<u16>().is_err());
    if has_bad_port || text.contains(['/', ',']) {
        return Err(format!(
            "Invalid recursor address: {text}: write each of the recursors as host or host:port"
        ));
    }
    Ok(None)
}
