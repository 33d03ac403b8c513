//! The handle of a proxy.

use crate::{
    budget::Budget,
    common::Context,
    drain::{Drain, Listeners},
    key_sets::KeyRegistry,
    listen::{BindError, Sockets},
    shared::Shared,
    snapshot, spans,
    stats::{Scope, Value, Visitor},
    upstream::HostStatus,
};
use parking_lot::Mutex;
use platform::socket::Socket;
use proxy_plan::{Address, Resource, Str, Update};
use std::{io, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The interval at which the proxy closes idle connections, rereads files and retries failed binds.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// A sidecar or gateway.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    sockets: Arc<Sockets>,
    /// The JWT key sets. This lock also serializes updates.
    keys: Arc<Mutex<KeyRegistry>>,
}

impl Proxy {
    /// Starts a proxy with an empty configuration. Must be called within a tokio runtime.
    pub fn new(context: Context) -> Self {
        let proxy =
            Self { shared: Arc::new(Shared::new(context)), sockets: Arc::default(), keys: Arc::default() };
        let shared = &proxy.shared;
        shared.common.spawn("maintenance", proxy.clone().maintain());
        let probing = shared.clone();
        let liveness = shared.common.liveness.clone().run(move |overdue| {
            for cluster in probing.snapshot.load().clusters.values() {
                cluster.probe_among(&probing.common, overdue);
            }
        });
        shared.common.spawn("liveness", liveness);
        shared.common.spawn("access logs", crate::access_log::write_continuously(shared.common.clone()));
        shared.common.spawn("spans", spans::export::continuously(shared.clone()));
        proxy
    }

    async fn maintain(self) {
        loop {
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            self.shared
                .snapshot
                .load_full()
                .clusters
                .values()
                .for_each(|cluster| cluster.sweep(&self.shared.common));
            self.shared.common.secrets.reload();
            if self.unbound() > 0 {
                self.sockets.reconcile(&self.shared).await;
            }
        }
    }

    /// Applies an update immediately. Open connections are kept unless the new rules deny them. Returns the listeners that could not be
    /// bound, which are retried every second.
    pub async fn apply(&self, update: Update) -> Vec<BindError> {
        if snapshot::update(&self.shared, update, &mut self.keys.lock()) {
            self.shared.changes.send_modify(|_| {});
            self.shared.common.stats.prune();
        }
        self.sockets.reconcile(&self.shared).await
    }

    /// Returns the active resources, including private keys.
    pub fn plans(&self) -> Vec<Resource> {
        let snapshot = self.shared.snapshot.load_full();
        let mut all: Vec<_> = self.shared.common.secrets.all().into_iter().map(Resource::Secret).collect();
        all.extend(snapshot.listeners.values().map(|listener| Resource::Listener(listener.plan.clone())));
        all.extend(snapshot.tables.values().map(|table| Resource::Routes(table.plan.clone())));
        all.extend(snapshot.clusters.values().map(|cluster| Resource::Cluster(cluster.plan.clone())));
        all.extend(
            snapshot.clusters.values().filter_map(|cluster| cluster.endpoints().map(Resource::Endpoints)),
        );
        all.sort_by_cached_key(Resource::key);
        all
    }

    /// The listeners that are bound.
    pub fn listeners(&self) -> Vec<(Str, Address)> {
        let snapshot = self.shared.snapshot.load_full();
        let bound = snapshot.listeners.values().filter(|listener| self.sockets.is_bound(&listener.address));
        bound.map(|listener| (listener.plan.name.clone(), listener.plan.address.clone())).collect()
    }

    /// The number of listeners that could not be bound.
    pub fn unbound(&self) -> usize {
        self.sockets.unbound()
    }

    /// Returns a receiver that is notified after each attempt to bind listeners.
    pub fn watch_unbound(&self) -> watch::Receiver<usize> {
        self.sockets.unbound.subscribe()
    }

    /// The number of `splice` pipes in use.
    pub fn pipes_in_use(&self) -> usize {
        self.shared.common.pipes.in_use()
    }

    /// The endpoints of all clusters.
    pub fn hosts(&self) -> Vec<HostStatus> {
        let (snapshot, now) = (self.shared.snapshot.load_full(), self.shared.common.now());
        let mut all: Vec<_> = snapshot.clusters.values().flat_map(|cluster| cluster.hosts(now)).collect();
        all.sort_by(|a, b| (&a.cluster, &a.address).cmp(&(&b.cluster, &b.address)));
        all
    }

    /// Visits all metrics.
    pub fn stats(&self, each: &mut Visitor<'_>) {
        let (snapshot, now) = (self.shared.snapshot.load_full(), self.shared.common.now());
        self.shared.common.stats.visit(each);
        each(
            Scope::Global,
            "server.total_connections",
            Value::Gauge(self.shared.common.connections.used() as u64),
        );
        snapshot.listeners.values().for_each(|one| one.stats.visit(Scope::Listener(&one.plan.address), each));
        snapshot.clusters.values().for_each(|cluster| cluster.visit_stats(now, each));
    }

    /// Asks HTTP clients to close their connections.
    pub fn drain(&self, how: Drain) {
        self.shared.changes.send_if_modified(|drains| {
            let is_new = !drains.contains(&how);
            drains.extend(is_new.then_some(how));
            is_new
        });
        let this = self.clone();
        self.shared.common.spawn("drain", async move { drop(this.sockets.reconcile(&this.shared).await) });
    }

    /// Waits until drained listeners are closed and no client is connected.
    pub async fn idle(&self) {
        self.sockets.reconcile(&self.shared).await;
        self.shared.common.connections.unused().await;
    }

    /// Drains for shutdown, and returns when no client is left.
    ///
    /// It first waits for the inbound connections, then for the outbound connections that the application has open by then. Outbound
    /// listeners keep accepting during both steps.
    pub async fn finish(&self) {
        let closing = Drain { listeners: Listeners::All, stop_accepting: true, ends_idle_tunnels: true };
        self.drain(Drain { listeners: Listeners::Public, ..closing });
        self.sockets.reconcile(&self.shared).await;
        self.shared.public_connections.unused().await;

        self.drain(Drain { stop_accepting: false, ..closing });
        self.shared.application_connections.swap(Budget::new(usize::MAX)).unused().await;

        self.drain(closing);
        self.idle().await;
    }

    /// Duplicates the listening sockets, to pass to the new process's [`Network`](crate::Network) in a hot restart.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn listening_sockets(&self) -> io::Result<Vec<Socket>> {
        self.sockets.duplicate()
    }

    /// Writes the buffered access logs and exports the buffered spans.
    pub async fn flush(&self) {
        self.shared.common.logs.flush().await;
        spans::export::flush(&self.shared).await;
    }
}
