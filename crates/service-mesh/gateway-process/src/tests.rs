//! A gateway on real sockets, and clients that speak enough TLS to be routed.

mod many;
mod tunnels;

use crate::{
    fallback::table::{HostPort, RemoteGateway, RoutingInputs, Server, Table},
    metrics::Metrics,
    overrides::Overrides,
    routes::Kind,
};
use proxy::{Context, HostNetwork, Limits, Proxy};
use proxy_plan::{Resource, Update};
use proxy_process::{AdminPages as _, Phase};
use runtime::{RngSeed, Shutdown, SystemClock, Tasks};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpSocket, TcpStream},
    time::Instant,
};

/// A generous timeout for any step of a test.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Builds a TLS `ClientHello` with the SNI `name`.
pub fn hello(name: &str) -> Vec<u8> {
    let config = rustls::ClientConfig::builder_with_provider(tls::ring_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let name = name.to_owned().try_into().unwrap();
    let mut client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let mut wire = Vec::new();
    client.write_tls(&mut wire).unwrap();
    wire
}

pub struct Gateway {
    proxy: Proxy,
    metrics: Arc<Metrics>,
    tasks: Tasks,
    /// Reserves the port without listening.
    reserved: TcpSocket,
}

impl Gateway {
    async fn publish(&self, table: Table) {
        let mut changed = table.plans();
        let routes = Overrides {
            listen: vec![self.reserved.local_addr().unwrap()],
            own: [].into(),
            connect_timeout: None,
        }
        .apply(&mut changed, &mut [].into());
        self.metrics.set_routes(routes);
        let mut removed: Vec<_> = self.proxy.plans().iter().map(Resource::key).collect();
        removed.retain(|key| changed.iter().all(|plan| plan.key() != *key));
        assert_eq!(self.proxy.apply(Update { changed, removed }).await, []);
    }

    fn prometheus(&self) -> String {
        self.metrics.get("/metrics", &self.proxy, Phase::Live).unwrap().into_body()
    }

    fn metric(&self, series: &str) -> u64 {
        let prefix = format!("praetor_gateway_{series} ");
        self.prometheus().lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).unwrap()
    }

    fn opened(&self, kind: Kind) -> u64 {
        self.metric(&format!("tunnels_opened_total{{route={:?}}}", kind.label()))
    }

    fn refusals(&self, reason: &str) -> u64 {
        self.metric(&format!("refused_total{{reason={reason:?}}}"))
    }
}

/// A gateway, and the address at which it listens once it has routes.
pub fn gateway(limits: Limits) -> (Gateway, SocketAddr) {
    let (metrics, tasks) = (Arc::new(Metrics::default()), Tasks::new(Shutdown::new()));
    let proxy = Proxy::new(Context {
        tasks: tasks.clone(),
        workers: tokio::runtime::Handle::current(),
        clock: Arc::new(SystemClock),
        seed: RngSeed::fixed(3),
        network: Arc::new(HostNetwork),
        hostname: "test".into(),
        environment: Arc::new(|_| None),
        limits,
        observer: Some(metrics.clone()),
    });
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();
    (Gateway { proxy, metrics, tasks, reserved }, address)
}

pub fn limits() -> Limits {
    crate::limits(platform::process::raise_open_files(u64::MAX))
}

pub fn host_port(addr: SocketAddr) -> HostPort {
    HostPort { host: addr.ip().to_string(), port: addr.port() }
}

/// Builds a table that routes `server.dc2.consul` to `backends`, and `<name>.server.dc1.consul` to each of `servers`.
pub fn table(backends: &[SocketAddr], servers: &[(&str, SocketAddr)]) -> Table {
    let gateways = backends.iter().map(|a| RemoteGateway { host_port: host_port(*a), serves_servers: true });
    let server =
        |(node, addr): &(&str, SocketAddr)| Server { node: (*node).to_owned(), host_port: host_port(*addr) };
    Table::new(&RoutingInputs {
        datacenter: "dc1".to_owned(),
        domain: "consul".to_owned(),
        expose_servers: true,
        servers: servers.iter().map(server).collect(),
        remote: [("dc2".to_owned(), gateways.collect())].into(),
        ..RoutingInputs::default()
    })
}

/// Binds a listener for a backend.
pub async fn backend() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    (listener, addr)
}

/// Returns an address that refuses connections. It stays bound, so that no later socket gets the same port.
pub fn refusing_address() -> SocketAddr {
    let socket = Box::leak(Box::new(TcpSocket::new_v4().unwrap()));
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.local_addr().unwrap()
}

/// Connects to the gateway and sends a `ClientHello` for `name`.
pub async fn dial(gateway: SocketAddr, name: &str) -> TcpStream {
    let mut stream = TcpStream::connect(gateway).await.unwrap();
    stream.write_all(&hello(name)).await.unwrap();
    stream
}

/// Waits for a condition.
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn readiness_metrics_and_routes() {
    let (gateway, _) = gateway(limits());
    let get = |path, phase| gateway.metrics.get(path, &gateway.proxy, phase).unwrap();
    let server = refusing_address();
    gateway.publish(table(&[], &[("a", server)])).await;
    assert_eq!(
        [Phase::Initializing, Phase::Live, Phase::Draining].map(|phase| get("/ready", phase).status()),
        [503, 200, 503]
    );
    let routes: serde_json::Value = serde_json::from_str(get("/routes", Phase::Live).body()).unwrap();
    assert_eq!(routes["a.server.dc1.consul"]["Backends"][0], server.to_string());
    assert_eq!(routes["*.server.dc2.consul"]["Route"], "remote_server");
    assert_eq!(["ready", "routes"].map(|series| gateway.metric(series)), [1, 3]);
    assert_eq!(get("/", Phase::Live).status(), 404);
}
