//! Hooks for TCP connection events, for a process that exports its own metrics besides the Envoy-compatible ones.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Receives connection events. Methods run on worker threads and must not block.
pub trait Observer: Send + Sync + 'static {
    /// Called when a connection is closed without being forwarded.
    fn refused(&self, why: Refusal);
    /// Reports the duration of an upstream connection attempt, or `None` if it failed.
    fn dialed(&self, duration: Option<Duration>);
    /// Returns the counters for connections to this cluster.
    fn counters(&self, cluster: &str) -> Option<&TunnelCounters>;
}

/// Why a connection is not forwarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The proxy or the cluster has too many connections.
    Limit,
    /// The source address has too many connections.
    SourceLimit,
    /// The connection does not start with TLS.
    NotTls,
    /// The `ClientHello` is malformed or too large.
    MalformedHello,
    /// The `ClientHello` timed out.
    HelloTimeout,
    /// The client closed the connection before completing its `ClientHello`.
    ClosedBeforeHello,
    /// The client sent no SNI.
    NoName,
    /// No cluster matches the SNI.
    UnknownName,
    /// The cluster has no healthy endpoint.
    NoEndpoint,
    /// No endpoint accepted the connection.
    ConnectFailed,
    /// The configuration blocks the destination, or an authorizer denied the connection.
    Closed,
}

impl Refusal {
    /// Returns the TLS alert description to send (RFC 8446, section 6.2).
    pub(crate) fn alert(self) -> u8 {
        const INTERNAL_ERROR: u8 = 80;
        const UNRECOGNIZED_NAME: u8 = 112;
        if matches!(self, Self::NoName | Self::UnknownName) { UNRECOGNIZED_NAME } else { INTERNAL_ERROR }
    }
}

/// The counters of a class of forwarded TCP connections.
#[derive(Default, Debug)]
pub struct TunnelCounters {
    /// Currently open connections.
    pub active: AtomicU64,
    /// Total connections opened.
    pub opened: AtomicU64,
    /// Bytes from clients.
    pub received: AtomicU64,
    /// Bytes to clients.
    pub sent: AtomicU64,
}

/// Counts a connection as active until it is dropped.
pub(crate) struct OpenTunnel<'a>(&'a TunnelCounters);

impl<'a> OpenTunnel<'a> {
    pub(crate) fn new(counters: &'a TunnelCounters) -> Self {
        counters.active.fetch_add(1, Relaxed);
        counters.opened.fetch_add(1, Relaxed);
        Self(counters)
    }

    pub(crate) fn receive(&self, bytes: usize) {
        self.0.received.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn send(&self, bytes: usize) {
        self.0.sent.fetch_add(bytes as u64, Relaxed);
    }
}

impl Drop for OpenTunnel<'_> {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Relaxed);
    }
}
