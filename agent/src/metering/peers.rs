//! Raft replication latency per follower.

use bytes::Bytes;
use parking_lot::Mutex;
use raft::{Peer, ServerId, Transport, TransportError};
use runtime::BoxFuture;
use std::{collections::HashMap, time::Duration};
use telemetry::{Metrics, Sample};

/// A transport that times `AppendEntries` requests.
pub struct TimedTransport<T> {
    inner: T,
    metrics: Metrics,
    /// Per-peer timers for appends and for heartbeats.
    peers: Mutex<HashMap<ServerId, [Sample; 2]>>,
}

impl<T> TimedTransport<T> {
    pub fn new(inner: T, metrics: &Metrics) -> Self {
        Self { inner, metrics: metrics.clone(), peers: Mutex::default() }
    }
}

impl<T: Transport> Transport for TimedTransport<T> {
    fn call(
        &self,
        target: &Peer,
        target_id: ServerId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        self.inner.call(target, target_id, request, limit)
    }

    fn replicated(&self, target: ServerId, entries: usize, took: Duration) {
        let mut peers = self.peers.lock();
        let [append, heartbeat] = peers.entry(target).or_insert_with(|| {
            let id = target.to_string();
            ["raft.replication.appendEntries.rpc", "raft.replication.heartbeat"]
                .map(|name| self.metrics.sample(name, &[("peer_id", &id)]))
        });
        if entries == 0 { heartbeat } else { append }.record_duration(took);
    }
}
