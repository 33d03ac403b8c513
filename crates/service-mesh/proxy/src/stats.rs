//! Metrics, with Envoy's names.

use parking_lot::Mutex;
use proxy_plan::{Address, Str};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The histogram bucket bounds. They match Envoy's, so that metrics queries can aggregate Envoy and built-in proxies.
pub const BUCKETS_MS: [f64; 19] =
    [0.5, 1., 5., 10., 25., 50., 100., 250., 500., 1e3, 2.5e3, 5e3, 1e4, 3e4, 6e4, 3e5, 6e5, 1.8e6, 3.6e6];

/// The object that a metric describes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope<'a> {
    /// A cluster, by name.
    Cluster(&'a str),
    /// The HTTP filter chains with this stat prefix.
    Http(&'a str),
    /// The TCP filter chains with this stat prefix.
    Tcp(&'a str),
    /// A listener.
    Listener(&'a Address),
    /// The proxy as a whole.
    Global,
}

/// The value of a metric.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Value<'a> {
    /// A monotonic counter.
    Counter(u64),
    /// A gauge.
    Gauge(u64),
    /// A histogram of durations in milliseconds.
    Histogram {
        /// Non-cumulative counts for each of [`BUCKETS_MS`], followed by the overflow bucket.
        counts: &'a [u64],
        /// The sum of the histogram's samples, in milliseconds.
        sum_ms: f64,
    },
}

/// A callback that receives each metric's scope, name and value.
pub type Visitor<'a> = dyn FnMut(Scope<'_>, &str, Value<'_>) + 'a;

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, n: usize) {
        self.0.fetch_add(n as u64, Relaxed);
    }
    pub(crate) fn increment(&self) {
        self.add(1);
    }
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        each(name, Value::Counter(self.get()));
    }
}

#[derive(Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    pub(crate) fn raise(&self) {
        self.0.fetch_add(1, Relaxed);
    }
    /// Increments the gauge unless it has reached `limit`.
    pub(crate) fn raise_below(&self, limit: u64) -> bool {
        self.0.try_update(Relaxed, Relaxed, |now| (now < limit).then_some(now + 1)).is_ok()
    }
    pub(crate) fn lower(&self) {
        self.0.fetch_sub(1, Relaxed);
    }
    /// Increments the gauge until the returned guard is dropped. Returns `None` if it has reached `limit`.
    pub(crate) fn hold(&self, limit: u64) -> Option<Held<'_>> {
        self.raise_below(limit).then(|| Held(self))
    }
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        each(name, Value::Gauge(self.get()));
    }
}

pub(crate) struct Held<'a>(&'a Gauge);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.lower();
    }
}

/// Response counts by status class, and response times.
#[derive(Default)]
pub(crate) struct Responses {
    classes: [Counter; 5],
    buckets: [Counter; BUCKETS_MS.len() + 1],
    microseconds: Counter,
}

impl Responses {
    pub(crate) fn count(&self, status: http::StatusCode) {
        if let Some(class) = self.classes.get(usize::from(status.as_u16() / 100) - 1) {
            class.increment();
        }
    }

    pub(crate) fn time(&self, time: Duration) {
        let ms = time.as_secs_f64() * 1e3;
        self.buckets[BUCKETS_MS.iter().take_while(|bound| **bound < ms).count()].increment();
        self.microseconds.add((ms * 1e3) as usize);
    }

    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        each(&format!("{name}_completed"), Value::Counter(self.classes.iter().map(Counter::get).sum()));
        (1..).zip(&self.classes).for_each(|(class, count)| count.visit(&format!("{name}_{class}xx"), each));
        let (counts, sum_ms) =
            (self.buckets.each_ref().map(Counter::get), self.microseconds.get() as f64 / 1e3);
        each(&format!("{name}_time"), Value::Histogram { counts: &counts, sum_ms });
    }
}

/// [`Responses`], and a count of each status that has occurred. As in Envoy, only clusters have these.
#[derive(Default)]
pub(crate) struct Statuses {
    responses: Responses,
    /// Apart from the others, so that most requests take no lock.
    ok: Counter,
    others: Mutex<BTreeMap<u16, u64>>,
}

impl Statuses {
    pub(crate) fn count(&self, status: http::StatusCode) {
        self.responses.count(status);
        match status {
            http::StatusCode::OK => self.ok.increment(),
            _ => *self.others.lock().entry(status.as_u16()).or_default() += 1,
        }
    }

    pub(crate) fn time(&self, time: Duration) {
        self.responses.time(time);
    }

    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        self.responses.visit(name, each);
        let mut counts = self.others.lock().clone();
        counts.insert(200, self.ok.get());
        for (status, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            each(&format!("{name}_{status}"), Value::Counter(count));
        }
    }
}

#[derive(Default)]
pub(crate) struct Decisions([[Counter; 2]; 2]);

impl Decisions {
    pub(crate) fn count(&self, dry_run: bool, allowed: bool) {
        self.0[usize::from(dry_run)][usize::from(allowed)].increment();
    }

    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        let words = ["denied", "allowed", "shadow_denied", "shadow_allowed"];
        words
            .iter()
            .zip(self.0.as_flattened())
            .for_each(|(word, count)| count.visit(&format!("{name}.{word}"), each));
    }
}

/// Authorizer results, by stat prefix.
#[derive(Default)]
pub(crate) struct Verdicts(Mutex<BTreeMap<Str, Arc<AuthorizerStats>>>);

#[derive(Default)]
pub(crate) struct AuthorizerStats {
    pub(crate) allowed: Counter,
    pub(crate) denied: Counter,
    pub(crate) errors: Counter,
    pub(crate) warnings: crate::throttle::Throttle,
}

impl Verdicts {
    pub(crate) fn of(&self, prefix: &Str) -> Arc<AuthorizerStats> {
        self.0.lock().entry(prefix.clone()).or_default().clone()
    }

    fn visit(&self, name: &str, each: &mut dyn FnMut(&str, Value<'_>)) {
        for (prefix, stats) in &*self.0.lock() {
            for (word, count) in [("ok", &stats.allowed), ("denied", &stats.denied), ("error", &stats.errors)]
            {
                count.visit(&format!("{name}.{prefix}.{word}"), each);
            }
        }
    }
}

macro_rules! stats {
    ($($set:ident { $($field:ident: $kind:ident = $name:literal,)* })*) => {$(
        #[derive(Default)]
        pub(crate) struct $set {
            $(pub(crate) $field: $kind,)*
        }

        impl $set {
            pub(crate) fn visit(&self, scope: Scope<'_>, each: &mut Visitor<'_>) {
                $(self.$field.visit($name, &mut |name, value| each(scope, name, value));)*
            }
        }
    )*};
}

stats! {
    ClusterStats {
        connections: Counter = "upstream_cx_total",
        open: Gauge = "upstream_cx_active",
        connect_failures: Counter = "upstream_cx_connect_fail",
        connect_timeouts: Counter = "upstream_cx_connect_timeout",
        connection_overflows: Counter = "upstream_cx_overflow",
        none_healthy: Counter = "upstream_cx_none_healthy",
        received: Counter = "upstream_cx_rx_bytes_total",
        sent: Counter = "upstream_cx_tx_bytes_total",
        requests: Counter = "upstream_rq_total",
        active: Gauge = "upstream_rq_active",
        pending: Gauge = "upstream_rq_pending_active",
        pending_overflows: Counter = "upstream_rq_pending_overflow",
        responses: Statuses = "upstream_rq",
        timeouts: Counter = "upstream_rq_timeout",
        per_try_timeouts: Counter = "upstream_rq_per_try_timeout",
        resends: Counter = "upstream_rq_resent",
        retries: Counter = "upstream_rq_retry",
        retrying: Gauge = "upstream_rq_retry_active",
        retry_successes: Counter = "upstream_rq_retry_success",
        retry_overflows: Counter = "upstream_rq_retry_overflow",
        retries_exhausted: Counter = "upstream_rq_retry_limit_exceeded",
        ejections: Counter = "outlier_detection.ejections_enforced_total",
        ejection_overflows: Counter = "outlier_detection.ejections_overflow",
    }
    HttpStats {
        connections: Counter = "downstream_cx_total",
        open: Gauge = "downstream_cx_active",
        protocol_errors: Counter = "downstream_cx_protocol_error",
        requests: Counter = "downstream_rq_total",
        active: Gauge = "downstream_rq_active",
        responses: Responses = "downstream_rq",
        resets: Counter = "downstream_rq_tx_reset",
        overloads: Counter = "downstream_rq_overload_close",
        no_route: Counter = "no_route",
        access: Decisions = "rbac",
        verdicts: Verdicts = "ext_authz",
        tokens_allowed: Counter = "jwt_authn.allowed",
        tokens_denied: Counter = "jwt_authn.denied",
        delays: Counter = "fault.delays_injected",
        aborts: Counter = "fault.aborts_injected",
    }
    TcpStats {
        connections: Counter = "downstream_cx_total",
        no_route: Counter = "downstream_cx_no_route",
        received: Counter = "downstream_cx_rx_bytes_total",
        sent: Counter = "downstream_cx_tx_bytes_total",
        idle_timeouts: Counter = "idle_timeout",
        expirations: Counter = "max_downstream_connection_duration",
    }
    ListenerStats {
        connections: Counter = "downstream_cx_total",
        open: Gauge = "downstream_cx_active",
        overflows: Counter = "downstream_cx_overflow",
        unmatched: Counter = "no_filter_chain_match",
        inspection_errors: Counter = "downstream_listener_filter_error",
        handshakes: Counter = "ssl.handshake",
        handshake_errors: Counter = "ssl.connection_error",
    }
    GlobalStats {
        intentions: Decisions = "connect_authz.rbac",
        listener_access: Decisions = "listener_access.rbac",
        verdicts: Verdicts = "ext_authz",
        within_rate: Counter = "rate_limit.http_local_rate_limit.ok",
        rate_limited: Counter = "rate_limit.http_local_rate_limit.rate_limited",
        logs_dropped: Counter = "access_logs.dropped",
        spans_sent: Counter = "tracing.opentelemetry.spans_sent",
        spans_dropped: Counter = "tracing.opentelemetry.spans_dropped",
    }
}

/// Metrics shared by chains with the same stat prefix, and preserved across updates.
#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) global: GlobalStats,
    http: Mutex<BTreeMap<Str, Arc<HttpStats>>>,
    tcp: Mutex<BTreeMap<Str, Arc<TcpStats>>>,
}

impl Registry {
    pub(crate) fn http(&self, prefix: &Str) -> Arc<HttpStats> {
        self.http.lock().entry(prefix.clone()).or_default().clone()
    }

    pub(crate) fn tcp(&self, prefix: &Str) -> Arc<TcpStats> {
        self.tcp.lock().entry(prefix.clone()).or_default().clone()
    }

    /// Drops the metrics that no chain uses.
    pub(crate) fn prune(&self) {
        self.http.lock().retain(|_, stats| Arc::strong_count(stats) > 1);
        self.tcp.lock().retain(|_, stats| Arc::strong_count(stats) > 1);
    }

    pub(crate) fn visit(&self, each: &mut Visitor<'_>) {
        self.global.visit(Scope::Global, each);
        self.http.lock().iter().for_each(|(prefix, stats)| stats.visit(Scope::Http(prefix), each));
        self.tcp.lock().iter().for_each(|(prefix, stats)| stats.visit(Scope::Tcp(prefix), each));
    }
}
