//! Starts the client interfaces (DNS, HTTP and gRPC) and the configured watches, which use the HTTP API.

use crate::{
    base::Base, convert, error::StartError, grpc_services, metering, requests::Requests, watches::Watches,
};
use arc_swap::ArcSwap;
use checks::Environment;
use dns::DnsConfig;
use dns_server::{DnsServer, Sockets};
use grpc::{GrpcListener, Keepalive, Router};
use http_api::{HttpListener, HttpServer, Loopback, port::AgentPort};
use rand::Rng as _;
use runtime::Shutdown;
use std::{sync::Arc, time::Duration};
use xds::Xds;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The current DNS settings, replaced on reload.
pub(crate) type DnsSettings = Arc<ArcSwap<DnsConfig>>;

/// The HTTP server and the watches that use it.
pub(crate) struct Http {
    pub(crate) server: HttpServer,
    pub(crate) watches: Watches,
    /// Ends both before the rest of the agent.
    closing: Shutdown,
}

impl Http {
    /// Stops accepting requests, and gives those in progress a moment, while the servers can still be reached.
    pub(crate) async fn close(&self) {
        self.closing.trigger();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.server.requests_ended()).await;
    }
}

pub(crate) async fn start_dns(
    base: &Base,
    requests: &Requests,
    sockets: Sockets,
) -> Result<(DnsServer, DnsSettings), StartError> {
    let config = base.config.load_full();
    let mut settings = convert::dns(&config).await.map_err(StartError::Setting)?;
    settings.token = base.tokens.dns();
    let settings = Arc::new(ArcSwap::from_pointee(settings));
    let node = &config.node;
    let zone = convert::zone(&config).map_err(|e| StartError::Setting(e.to_string()))?;
    let deps = dns_server::Deps {
        config: settings.clone(),
        query: requests.streams.for_dns(),
        governor: requests.service.governor().clone(),
        limits: requests.service.client_limits().cloned(),
        net: base.world.net.clone(),
        tasks: base.tasks.clone(),
        seed: base.world.seed,
        clock: base.world.clock.clone(),
    };
    let dns = DnsServer::start(sockets, zone, deps).map_err(|source| StartError::Listen {
        what: "DNS",
        addr: String::new(),
        source,
    })?;
    metering::time_dns(&dns, &base.metrics, &node.name);
    for address in &config.net.dns {
        tracing::info!(target: "agent.dns", %address, "Started DNS server");
    }
    Ok((dns, settings))
}

/// Starts xDS and the other gRPC services on `listeners`.
pub(crate) fn start_grpc(
    base: &Base,
    backends: grpc_services::Backends<'_>,
    agent: Arc<dyn xds::Agent>,
    listeners: Vec<GrpcListener>,
) -> Xds {
    let config = base.config.load();
    let seed = base.world.seed.fork("proxies").next_u64();
    let (query, clock) = (Arc::new(backends.streams.for_rows()), base.world.clock.clone());
    let [file, directories] = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| std::env::var(name).ok());
    let host = tls::HostAuthorities::at(file.as_deref(), directories.as_deref());
    // Load the host's root CAs only if gRPC is enabled, because only Envoy needs them and it connects over gRPC.
    let roots = if listeners.is_empty() { String::new() } else { host.pem() };
    let xds = Xds::new(convert::xds(&config, roots.into()), query, agent, clock, &base.tasks, seed);
    let router = Router::default()
        .governed(backends.service.governor().clone(), config.acl.enabled)
        .limited(config.limits.grpc_max_conns_per_client)
        .with(grpc::health())
        .with(xds.service());
    let router = grpc_services::add(router, base, backends);
    let keepalive = Keepalive {
        interval: config.rpc.grpc_keepalive_interval,
        timeout: config.rpc.grpc_keepalive_timeout,
    };
    for listener in listeners {
        let shutdown = base.tasks.shutdown().clone();
        base.tasks.spawn_critical("grpc", grpc::serve(listener, router.clone(), keepalive, shutdown));
    }
    for (protocol, addresses) in [("grpc", &config.net.grpc), ("grpc_tls", &config.net.grpc_tls)] {
        for address in addresses {
            tracing::info!(target: "agent", %address, protocol, "Started gRPC listeners");
        }
    }
    xds
}

/// Starts serving HTTP on `listeners`, and runs the configured watches.
pub(crate) fn start_http(
    base: &Base,
    requests: Requests,
    agent: Arc<dyn AgentPort>,
    listeners: Vec<HttpListener>,
    environment: &Environment,
) -> Result<Http, StartError> {
    let (config, tasks) = (base.config.load(), base.tasks.child());
    let Requests { query, submit, .. } = requests;
    let server = HttpServer::new(convert::http(&config), query, submit, agent, base.world.clock.clone());
    for listener in listeners {
        tasks.spawn_critical("http", server.clone().serve(listener, tasks.shutdown().clone()));
    }
    for (protocol, addresses) in [("http", &config.net.http), ("https", &config.net.https)] {
        for address in addresses {
            tracing::info!(target: "agent.http", %address, protocol, "Started HTTP server");
        }
    }
    let api = Loopback::new(server.clone(), tasks.shutdown().clone());
    let watches = Watches::new(api, outbound::Client::new(environment), tasks.clone());
    watches.set(config::watch::parse_all(&config.watches).map_err(|e| StartError::Setting(e.to_string()))?);
    Ok(Http { server, watches, closing: tasks.shutdown().clone() })
}
