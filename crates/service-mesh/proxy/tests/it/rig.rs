//! The test harness: a proxy whose Unix sockets are in a temporary directory.

use proxy::{Context, HostNetwork, Limits, Network, Proxy, stats::Value};
use proxy_plan::Update;
use runtime::{RngSeed, Shutdown, SystemClock, Tasks};
use serde_json::{Value as Json, json};
use std::{sync::Arc, time::Duration};
use tokio::net::{TcpSocket, UnixListener, UnixStream};

/// A generous timeout, so that a failing test does not hang.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Rig {
    pub proxy: Proxy,
    pub tasks: Tasks,
    directory: tempfile::TempDir,
}

impl Rig {
    pub fn new() -> Self {
        Self::on(HostNetwork)
    }

    pub fn on(network: impl Network) -> Self {
        let tasks = Tasks::new(Shutdown::new());
        let proxy = Proxy::new(Context {
            tasks: tasks.clone(),
            workers: tokio::runtime::Handle::current(),
            clock: Arc::new(SystemClock),
            seed: RngSeed::fixed(1),
            network: Arc::new(network),
            hostname: "test".into(),
            environment: Arc::new(|_| None),
            limits: Limits::default(),
            observer: None,
        });
        Self { proxy, tasks, directory: tempfile::tempdir().unwrap() }
    }

    /// The address of the Unix socket `name`, in the JSON form of the proxy's configuration.
    pub fn address(&self, name: &str) -> Json {
        json!({ "Unix": [self.directory.path().join(name), null] })
    }

    /// Reserves a loopback TCP port for a listener. Returns the reservation, and its address in the JSON form.
    pub fn reserve_port() -> (TcpSocket, Json) {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = reserved.local_addr().unwrap();
        (reserved, json!({ "Tcp": [address.ip(), address.port()] }))
    }

    pub async fn apply(&self, resources: Json) {
        let update = Update { changed: serde_json::from_value(resources).unwrap(), removed: Vec::new() };
        assert_eq!(self.proxy.apply(update).await, []);
    }

    pub fn listen(&self, name: &str) -> UnixListener {
        UnixListener::bind(self.directory.path().join(name)).unwrap()
    }

    pub async fn connect(&self, name: &str) -> UnixStream {
        UnixStream::connect(self.directory.path().join(name)).await.unwrap()
    }

    /// Builds a cluster that connects to the socket `name`.
    pub fn cluster(&self, name: &str, mut more: Json) -> Json {
        (more["name"], more["discovery"]) = (name.into(), json!({ "Static": self.address(name) }));
        json!({ "Cluster": more })
    }

    /// Builds a listener on the socket `name`.
    pub fn listener(&self, name: &str, chains: Json) -> Json {
        json!({ "Listener": { "name": name, "address": self.address(name), "chains": chains } })
    }

    /// The sum of the counters or gauges with this name.
    pub fn stat(&self, wanted: &str) -> u64 {
        let mut sum = 0;
        self.proxy.stats(&mut |_, name, value| {
            if let (true, Value::Counter(n) | Value::Gauge(n)) = (name == wanted, value) {
                sum += n;
            }
        });
        sum
    }
}

/// A chain whose only route forwards with these settings.
pub fn forwarding(forward: Json) -> Json {
    let host = json!({ "domains": ["*"], "routes": [{ "action": { "Forward": forward } }] });
    json!({ "handler": { "Http": { "routes": { "Inline": { "hosts": [host] } } } } })
}
