//! The HTTP/1.1, gRPC and memory benchmarks. Each round runs every proxy once, and each result is the median over all rounds.

use super::{
    load::{self, Client, Outcome, Protocol, Row},
    sidecars::{Mesh, Pair, Program},
    start_agent,
};
use crate::{
    cpu,
    figure::median,
    gateway::{Options, wait},
};
use anyhow::{Context, Result};
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};
use tokio::{runtime::Runtime, task::JoinSet};

const fn row(name: &'static str, protocol: Protocol, bytes: usize, connections: usize) -> Row {
    Row { name, protocol, bytes, connections }
}

/// The benchmark rows, named by protocol, response size and number of connections.
pub(super) const ROWS: [Row; 10] = [
    row("http1-1k-c64", Protocol::Http1, 1 << 10, 64),
    row("http1-1k-single", Protocol::Http1, 1 << 10, 1),
    row("http1-1k-c1000", Protocol::Http1, 1 << 10, 1000),
    row("http1-1m-c64", Protocol::Http1, 1 << 20, 64),
    row("http1-1m-single", Protocol::Http1, 1 << 20, 1),
    row("grpc-1k-c64", Protocol::Grpc, 1 << 10, 64),
    row("grpc-1k-single", Protocol::Grpc, 1 << 10, 1),
    row("grpc-1k-c1000", Protocol::Grpc, 1 << 10, 1000),
    row("grpc-1m-c64", Protocol::Grpc, 1 << 20, 64),
    row("grpc-1m-single", Protocol::Grpc, 1 << 20, 1),
];
const IDLE: Row = row("memory", Protocol::Http1, 1 << 10, 1000);
const UPSTREAMS: u16 = 1000;
const WARM_UP: Duration = Duration::from_millis(300);

/// The values of one metric, indexed by proxy and then by benchmark run.
#[derive(Clone)]
struct Figure(Vec<Vec<f64>>);

impl Figure {
    fn median(&self, program: usize) -> f64 {
        median(self.0[program].iter().copied())
    }

    /// Returns the median, over all benchmark runs, of the first proxy's result divided by the second's.
    fn ratio(&self) -> f64 {
        let pairs = self.0[0].iter().zip(self.0.get(1).into_iter().flatten());
        median(pairs.map(|(first, second)| first / second))
    }
}

/// One round of load through a sidecar pair.
struct Round {
    /// Successful requests per second.
    rate: f64,
    /// CPU time of both sidecars per request, in microseconds.
    cpu_micros: f64,
    outcome: Outcome,
}

struct Bench<'a> {
    options: &'a Options,
    /// The proxies under test. The first is the built-in proxy, and the second is the baseline for ratios.
    programs: Vec<Program>,
    mesh: Mesh,
    runtime: Runtime,
    backends: JoinSet<()>,
}

pub(super) fn run(options: &Options, programs: Vec<Program>, rows: &[Row], memory: bool) -> Result<()> {
    let mut bench = Bench {
        options,
        programs,
        mesh: Mesh::new(start_agent(options)?, &options.ours)?,
        runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        backends: JoinSet::new(),
    };
    let names = Vec::from_iter(bench.programs.iter().map(Program::name));
    println!(
        "\n| row | figure | {} | {} |\n|{}",
        names.join(" | "),
        names.get(1).map(|other| format!("built-in / {other}")).unwrap_or_default(),
        "---|".repeat(names.len() + 3)
    );
    for &row in rows {
        bench.requests(row)?;
    }
    if memory {
        bench.memory()?;
    }
    Ok(())
}

impl Bench<'_> {
    fn figures<const N: usize>(&self) -> [Figure; N] {
        std::array::from_fn(|_| Figure(vec![Vec::new(); self.programs.len()]))
    }

    fn print(&self, row: Row, name: &str, figure: &Figure) {
        let cell = |value: f64, digits: usize| {
            if value.is_finite() { format!("{value:.digits$}") } else { String::new() }
        };
        let cells = Vec::from_iter((0..self.programs.len()).map(|program| cell(figure.median(program), 1)));
        println!("| {} | {name} | {} | {} |", row.name, cells.join(" | "), cell(figure.ratio(), 2));
    }

    fn backend(&mut self, protocol: Protocol) -> Result<SocketAddr> {
        let _context = self.runtime.enter();
        load::backend(protocol, &mut self.backends)
    }

    /// Starts a pair of sidecars, and waits until a request through them succeeds.
    fn pair(&mut self, program: usize, row: Row, backend: SocketAddr, more: &[Value]) -> Result<Pair> {
        let pair = self.mesh.pair(&self.programs[program], row.protocol, backend, more)?;
        wait(self.programs[program].name(), || {
            self.runtime.block_on(Client::connect(pair.entrance, row)).is_ok()
        })
        .with_context(|| pair.log())?;
        Ok(pair)
    }

    /// Sends requests to the backend at `rate` per second, without sidecars.
    fn direct(&self, backend: SocketAddr, row: Row, rate: f64) -> Result<Outcome> {
        let clients = self.runtime.block_on(load::connect(backend, row))?;
        self.runtime.block_on(load::run(backend, row, clients, self.options.length, Some(rate)))
    }

    /// Sends requests through a sidecar pair, at `rate` per second or else at full load.
    fn through(&self, pair: &Pair, row: Row, length: Duration, rate: Option<f64>) -> Result<Round> {
        let clients = self.runtime.block_on(load::connect(pair.entrance, row)).with_context(|| pair.log())?;
        let ([caller, callee], began) = (pair.stopwatches()?, std::time::Instant::now());
        let outcome = self.runtime.block_on(load::run(pair.entrance, row, clients, length, rate))?;
        let (used, count) = (caller.elapsed()? + callee.elapsed()?, outcome.latencies.len() as f64);
        let (rate, cpu_micros) = (count / began.elapsed().as_secs_f64(), used.as_secs_f64() * 1e6 / count);
        Ok(Round { rate, cpu_micros, outcome })
    }

    fn requests(&mut self, row: Row) -> Result<()> {
        let backend = self.backend(row.protocol)?;
        let pairs: Vec<_> = (0..self.programs.len())
            .map(|program| self.pair(program, row, backend, &[]))
            .collect::<Result<_>>()?;
        let [mut rates, mut cpu, mut paced_cpu, mut p50, mut p99] = self.figures();
        let mut errors = Vec::new();
        for pair in &pairs {
            errors.push(self.through(pair, row, WARM_UP, None)?.outcome.errors);
        }
        for _ in 0..self.options.rounds {
            for (program, pair) in pairs.iter().enumerate() {
                let round = self.through(pair, row, self.options.length, None)?;
                rates.0[program].push(round.rate);
                cpu.0[program].push(round.cpu_micros);
                errors[program] += round.outcome.errors;
            }
        }
        // Send at half of Envoy's maximum rate, or half of the built-in proxy's if Envoy is not measured.
        let rate = rates.median(usize::from(self.options.envoy.is_some())) / 2.0;
        for _ in 0..self.options.rounds {
            let direct = self.direct(backend, row, rate)?;
            for (program, pair) in pairs.iter().enumerate() {
                let Round { cpu_micros, outcome, .. } =
                    self.through(pair, row, self.options.length, Some(rate))?;
                paced_cpu.0[program].push(cpu_micros);
                p50.0[program].push(outcome.percentile(50) - direct.percentile(50));
                p99.0[program].push(outcome.percentile(99) - direct.percentile(99));
                errors[program] += outcome.errors;
            }
        }
        self.print(row, "requests/s", &rates);
        self.print(row, "CPU of both sidecars, µs/request", &cpu);
        self.print(row, &format!("CPU of both sidecars at {rate:.0}/s, µs/request"), &paced_cpu);
        self.print(row, &format!("added p50 at {rate:.0}/s, µs"), &p50);
        self.print(row, &format!("added p99 at {rate:.0}/s, µs"), &p99);
        self.print(
            row,
            "errors in all rounds",
            &Figure(errors.into_iter().map(|count| vec![count as f64]).collect()),
        );
        Ok(())
    }

    /// Measures the memory of the calling sidecar, which is restarted in each round and has served one request.
    fn memory(&mut self) -> Result<()> {
        let backend = self.backend(IDLE.protocol)?;
        let [mut rss, mut idle, mut per_connection, mut large] = self.figures();
        for _ in 0..self.options.rounds {
            for program in 0..self.programs.len() {
                let pair = self.pair(program, IDLE, backend, &[])?;
                let before = cpu::private_mib(pair.caller())?;
                rss.0[program].push(cpu::rss_mib(pair.caller())?);
                idle.0[program].push(before);
                let clients = self.runtime.block_on(load::connect(pair.entrance, IDLE))?;
                per_connection.0[program]
                    .push((cpu::private_mib(pair.caller())? - before) * 1024.0 / clients.len() as f64);
            }
        }
        self.print(IDLE, "idle RSS, MiB", &rss);
        self.print(IDLE, "idle anonymous, MiB", &idle);
        self.print(IDLE, "anonymous per idle connection, KiB", &per_connection);
        let upstreams = self.mesh.unused_upstreams(UPSTREAMS)?;
        for _ in 0..self.options.rounds {
            for program in 0..self.programs.len() {
                if !matches!(self.programs[program], Program::HaProxy(_)) {
                    let pair = self.pair(program, IDLE, backend, &upstreams)?;
                    large.0[program].push(cpu::private_mib(pair.caller())?);
                }
            }
        }
        self.print(IDLE, "anonymous with 1,000 upstreams, MiB", &large);
        Ok(())
    }
}
