//! Latency and rate limit metrics of the HTTP API.

use arc_swap::ArcSwap;
use http_api::port::Load;
use std::time::Duration;
use telemetry::{Counter, Metrics, Sample};

/// HTTP methods that get a metric series. Others are not counted, since a client can make up any number of methods.
const METHODS: [&str; 7] = ["GET", "PUT", "POST", "DELETE", "OPTIONS", "HEAD", "PATCH"];

/// An endpoint key: the memory address of the route pattern (cheap to compare), and the index of the HTTP method.
type Endpoint = (usize, usize);

#[derive(Clone)]
struct Series {
    took: Sample,
    /// Counts reads of the replicated state.
    reads: Counter,
    /// Times renewals of sessions.
    renewals: Sample,
}

/// Records `api.http` with one series per route and method. Recording neither locks nor allocates once the series exists.
pub struct ApiMeter {
    metrics: Metrics,
    server: bool,
    /// Sorted by endpoint.
    series: ArcSwap<Vec<(Endpoint, Series)>>,
    /// Rate-limited requests.
    refused: Counter,
    pub(crate) client_limit_exceeded: Counter,
    pub(crate) http2_requests: Counter,
}

impl ApiMeter {
    /// Creates the meter. `server` is whether this agent is a server rather than a client.
    pub fn new(metrics: &Metrics, server: bool) -> Self {
        let refused = if server { "rpc.rate_limit.exceeded" } else { "client.rpc.exceeded" };
        Self {
            metrics: metrics.clone(),
            server,
            series: ArcSwap::default(),
            refused: metrics.counter(refused, &[]),
            client_limit_exceeded: metrics.counter("api.client_limit.exceeded", &[]),
            http2_requests: metrics.counter("api.http2.requests", &[]),
        }
    }

    /// Records a rate-limited request.
    pub fn refused(&self) {
        self.refused.incr();
    }

    /// Records a completed request.
    pub fn record(&self, route: &'static str, load: Load, method: &str, took: Duration) {
        let Some(number) = METHODS.iter().position(|m| *m == method) else { return };
        let endpoint = (route.as_ptr() as usize, number);
        let known = self.series.load();
        if let Ok(at) = known.binary_search_by_key(&endpoint, |(e, _)| *e) {
            known[at].1.record(took);
            return;
        }
        drop(known);
        let series = self.series_of(route, load, method);
        series.record(took);
        self.series.rcu(|old| {
            let mut new = Vec::clone(old);
            if let Err(at) = new.binary_search_by_key(&endpoint, |(e, _)| *e) {
                new.insert(at, (endpoint, series.clone()));
            }
            new
        });
    }

    fn series_of(&self, route: &str, load: Load, method: &str) -> Series {
        let path = route.strip_prefix('/').unwrap_or(route).replace('/', "_");
        let took = self.metrics.sample("api.http", &[("method", method), ("path", &path)]);
        let reads = method == "GET" && load != Load::Agent;
        let renews = load == Load::Renewal && method == "PUT";
        Series {
            took,
            reads: if self.server && reads {
                self.metrics.counter("rpc.query", &[])
            } else {
                Counter::noop()
            },
            renewals: match self.server && renews {
                true => self.metrics.sample("session.renew", &[]),
                false => Sample::noop(),
            },
        }
    }
}

impl Series {
    fn record(&self, took: Duration) {
        self.took.record_duration(took);
        self.reads.incr();
        self.renewals.record_duration(took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metering::tests::metrics;

    #[test]
    fn a_series_for_each_route_and_method() {
        let metrics = metrics();
        let times = ApiMeter::new(&metrics, true);
        for _ in 0..3 {
            times.record("/v1/kv/", Load::Servers, "GET", Duration::from_millis(2));
        }
        times.record("/v1/kv/", Load::Servers, "PUT", Duration::from_millis(2));
        times.record("/v1/agent/self", Load::Agent, "GET", Duration::from_millis(2));
        for made_up in ["BREW", "get", ""] {
            times.record("/v1/kv/", Load::Servers, made_up, Duration::from_millis(2));
        }
        let shown = metrics.display();
        let mut rows: Vec<_> = shown.samples.into_iter().collect();
        rows.sort_by(|a, b| a.labels.cmp(&b.labels));
        let rows: Vec<_> = rows.iter().map(|r| (&*r.labels["path"], &*r.labels["method"], r.count)).collect();
        assert_eq!(rows, [("v1_agent_self", "GET", 1), ("v1_kv_", "GET", 3), ("v1_kv_", "PUT", 1)]);
        assert_eq!((shown.counters.len(), &*shown.counters[0].name), (1, "consul.rpc.query"));
        assert_eq!(shown.counters[0].sum, 3.0, "a write and the agent's own affairs are no reads");
    }
}
