//! The cost of recording a metric, relative to one atomic addition: `cargo bench -p telemetry --bench cost`.
#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a measurement of real time")]

use std::{
    hint::black_box,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use telemetry::{Metrics, MetricsConfig};

const TIMES: u32 = 2_000_000;

/// Returns the nanoseconds per `call` with `threads` concurrent threads, as the best of five runs.
fn measure(threads: usize, call: impl Fn(u32) + Sync) -> f64 {
    let run = || {
        let begun = Instant::now();
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| (0..TIMES).for_each(&call));
            }
        });
        begun.elapsed().as_nanos() as f64 / f64::from(TIMES)
    };
    (0..5).map(|_| run()).fold(f64::INFINITY, f64::min)
}

fn main() {
    let registry = |retention| {
        let config = MetricsConfig { prometheus_retention: retention, ..MetricsConfig::default() };
        Metrics::new(config, Arc::new(runtime::TestClock::default()))
    };
    let (plain, prometheus) = (registry(Duration::ZERO), registry(Duration::from_secs(60)));
    let (counter, sample) = (plain.counter("c", &[]), plain.sample("s", &[]));
    let with_sizes = prometheus.sample("s", &[]);
    let own = AtomicU64::new(0);
    let one = measure(1, |_| {
        black_box(own.fetch_add(1, Ordering::Relaxed));
    });
    println!("one atomic addition: {one:.1} ns");
    for threads in [1, 2] {
        let show = |what: &str, ns: f64| {
            println!("{threads} threads, {what}: {ns:.1} ns, {:.1} times as much", ns / one);
        };
        show("counter", measure(threads, |_| counter.incr()));
        show("timer", measure(threads, |n| sample.record(f64::from(n))));
        show("timer with quantiles", measure(threads, |n| with_sizes.record(f64::from(n))));
        show(
            "two readings of the clock",
            measure(threads, |_| {
                black_box((Instant::now(), Instant::now()));
            }),
        );
    }
}
