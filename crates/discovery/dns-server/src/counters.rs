//! What the DNS interface counts.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use telemetry::Sample;

/// Times to answer.
#[derive(Clone, Default, Debug)]
pub struct DnsTimes {
    /// Of questions about names.
    pub domain: Sample,
    /// Of reverse questions.
    pub ptr: Sample,
}

impl DnsTimes {
    /// Questions that were answered together, each in its part of the time.
    pub(crate) fn record(&self, took: Duration, domain: u64, ptr: u64) {
        let each = took.as_secs_f64() * 1000.0 / (domain + ptr).max(1) as f64;
        self.domain.record_times(each, domain);
        self.ptr.record_times(each, ptr);
    }
}

/// Running totals, shared by all loops.
#[derive(Default, Debug)]
pub struct DnsCounters {
    pub(crate) udp_queries: AtomicU64,
    pub(crate) tcp_queries: AtomicU64,
    pub(crate) ptr_queries: AtomicU64,
    pub(crate) recursed: AtomicU64,
    pub(crate) malformed: AtomicU64,
    pub(crate) refused_overload: AtomicU64,
    pub(crate) cache_hits: AtomicU64,
    pub(crate) deferred: AtomicU64,
    pub(crate) tcp_rejected: AtomicU64,
    pub(crate) times: OnceLock<DnsTimes>,
}

/// A reading of [`DnsCounters`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DnsCounts {
    /// Questions over UDP.
    pub udp_queries: u64,
    /// Questions over TCP.
    pub tcp_queries: u64,
    /// Reverse questions among them (`dns.ptr_query`).
    pub ptr_queries: u64,
    /// Questions passed to recursors.
    pub recursed: u64,
    /// Packets that were no question.
    pub malformed: u64,
    /// Questions answered `SERVFAIL` because too many were waiting.
    pub refused_overload: u64,
    /// Answers made from a record set that was still valid.
    pub cache_hits: u64,
    /// Questions that had to wait for another server or a recursor.
    pub deferred: u64,
    /// TCP connections closed because too many were open.
    pub tcp_rejected: u64,
}

impl DnsCounters {
    /// Sets where times go; the first ones stay.
    pub fn measure(&self, times: DnsTimes) {
        // Called once, when the server has started.
        let _first = self.times.set(times);
    }

    /// Totals now.
    pub fn read(&self) -> DnsCounts {
        DnsCounts {
            udp_queries: self.udp_queries.load(Relaxed),
            tcp_queries: self.tcp_queries.load(Relaxed),
            ptr_queries: self.ptr_queries.load(Relaxed),
            recursed: self.recursed.load(Relaxed),
            malformed: self.malformed.load(Relaxed),
            refused_overload: self.refused_overload.load(Relaxed),
            cache_hits: self.cache_hits.load(Relaxed),
            deferred: self.deferred.load(Relaxed),
            tcp_rejected: self.tcp_rejected.load(Relaxed),
        }
    }
}
