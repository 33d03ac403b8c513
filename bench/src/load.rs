//! A closed-loop load generator on a single epoll thread. Every connection has one request in flight.

use crate::{
    figure::{Figure, less, more},
    http::{Parsed, parse},
    turns::Clock,
};
use anyhow::{Context, Result, bail};
use rustix::event::epoll;
use std::{
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// The duration of the load.
    pub took: Duration,
    /// Responses per second.
    pub rate: f64,
    /// Median latency, microseconds.
    pub p50_us: f64,
    /// 99th percentile, microseconds.
    pub p99_us: f64,
    /// 99.9th percentile, microseconds.
    pub p999_us: f64,
    /// Maximum latency, microseconds.
    pub max_us: f64,
    /// Number of responses in each full second.
    pub per_second: Vec<u64>,
    /// Response bytes per second.
    pub bytes_per_s: f64,
    /// Total number of responses.
    pub count: u64,
    /// Responses with a status other than 200, in a [`tolerant`] run.
    pub failed: u64,
}

struct Conn {
    stream: TcpStream,
    buf: Vec<u8>,
    sent: Instant,
}

impl Measured {
    /// Returns the throughput of the slowest full second as a fraction of the median second's throughput.
    pub fn slowest_second(&self) -> f64 {
        let mut sorted = self.per_second.clone();
        sorted.sort_unstable();
        match (sorted.first(), sorted.get(sorted.len() / 2)) {
            (Some(least), Some(median)) if *median > 0 => *least as f64 / *median as f64,
            _ => f64::NAN,
        }
    }
}

/// Computes the results from raw latencies.
pub fn measured(mut latencies_us: Vec<u32>, bytes: u64, took: Duration) -> Measured {
    latencies_us.sort_unstable();
    let at = |q: f64| latencies_us.get(((latencies_us.len() as f64) * q) as usize).copied().unwrap_or(0);
    Measured {
        took,
        rate: latencies_us.len() as f64 / took.as_secs_f64(),
        p50_us: f64::from(at(0.5)),
        p99_us: f64::from(at(0.99)),
        p999_us: f64::from(at(0.999)),
        max_us: f64::from(latencies_us.last().copied().unwrap_or(0)),
        per_second: vec![],
        bytes_per_s: bytes as f64 / took.as_secs_f64(),
        count: latencies_us.len() as u64,
        failed: 0,
    }
}

/// Returns the throughput, CPU time and latencies of a load test.
pub fn figures(m: &Measured, cpu: Duration) -> Vec<Figure> {
    vec![
        more("per s", m.rate),
        less("CPU us per op", cpu.as_micros() as f64 / m.count.max(1) as f64),
        less("p50 us", m.p50_us),
        less("p99 us", m.p99_us),
    ]
}

/// The parameters of a load.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Connections, each with at most one request in flight.
    pub connections: usize,
    /// Maximum duration.
    pub length: Duration,
    /// Maximum number of responses.
    pub total: u64,
    /// Maximum requests per second; 0 is unlimited.
    pub rate: f64,
}

/// Keeps `connections` busy for `length`, or until `total` responses. `next` builds a request from its sequence number.
pub fn run(
    to: SocketAddr,
    connections: usize,
    length: Duration,
    total: u64,
    next: impl FnMut(u64) -> Vec<u8>,
) -> Result<Measured> {
    shaped(to, Shape { connections, length, total, rate: 0.0 }, next, || true)
}

/// Like [`run`], but also stops when `should_continue` returns false. The callback runs about every 50 ms or more often.
pub fn shaped(
    to: SocketAddr,
    shape: Shape,
    next: impl FnMut(u64) -> Vec<u8>,
    should_continue: impl FnMut() -> bool,
) -> Result<Measured> {
    drive(to, shape, false, next, should_continue)
}

/// Like [`shaped`], but counts error responses instead of aborting.
pub fn tolerant(
    to: SocketAddr,
    shape: Shape,
    next: impl FnMut(u64) -> Vec<u8>,
    should_continue: impl FnMut() -> bool,
) -> Result<Measured> {
    drive(to, shape, true, next, should_continue)
}

fn drive(
    to: SocketAddr,
    shape: Shape,
    tolerate_errors: bool,
    mut next: impl FnMut(u64) -> Vec<u8>,
    mut should_continue: impl FnMut() -> bool,
) -> Result<Measured> {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let mut conns = Vec::with_capacity(shape.connections);
    for i in 0..shape.connections {
        let stream = TcpStream::connect(to)?;
        stream.set_nodelay(true)?;
        epoll::add(&poll, &stream, epoll::EventData::new_u64(i as u64), epoll::EventFlags::IN)?;
        conns.push(Conn { stream, buf: Vec::with_capacity(16 << 10), sent: Instant::now() });
    }
    let mut clock = Clock::start();
    let mut free: Vec<usize> = (0..shape.connections).rev().collect();
    let mut latencies = Vec::with_capacity(1 << 20);
    let mut per_second: Vec<u64> = vec![];
    let (mut bytes, mut done, mut number, mut failed) = (0_u64, 0_u64, 0_u64, 0_u64);
    let mut events = Vec::with_capacity(shape.connections.max(64));
    let mut chunk = vec![0; 256 << 10];
    while clock.elapsed() < shape.length && done < shape.total && should_continue() {
        let is_draining = clock.is_turn_over();
        if is_draining && done == number {
            clock.pass()?;
            continue;
        }
        let allowed =
            if shape.rate > 0.0 { (clock.elapsed().as_secs_f64() * shape.rate) as u64 } else { u64::MAX };
        while !is_draining && number < allowed.min(shape.total) {
            let Some(i) = free.pop() else { break };
            send(&mut conns[i], &next(number))?;
            number += 1;
        }
        let nanos = if shape.rate > 0.0 { 500_000 } else { 50_000_000 };
        let timeout = rustix::event::Timespec { tv_sec: 0, tv_nsec: nanos };
        events.clear();
        epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), Some(&timeout))?;
        for event in &events {
            let i = event.data.u64() as usize;
            let c = &mut conns[i];
            let n = match c.stream.read(&mut chunk) {
                Ok(0) => bail!("the server closed a connection"),
                Ok(n) => n,
                Err(e) if e.kind() == ErrorKind::WouldBlock => continue,
                Err(e) => return Err(e.into()),
            };
            bytes += n as u64;
            c.buf.extend_from_slice(&chunk[..n]);
            match parse(&c.buf) {
                Parsed::Partial => {}
                Parsed::Complete(status, start, stop) => {
                    if status != 200 && !tolerate_errors {
                        bail!("status {status}: {}", String::from_utf8_lossy(&c.buf[start..stop]));
                    }
                    failed += u64::from(status != 200);
                    let now = Instant::now();
                    latencies.push(u32::try_from((now - c.sent).as_micros()).unwrap_or(u32::MAX));
                    let second = clock.at(now).as_secs() as usize;
                    per_second.resize(per_second.len().max(second + 1), 0);
                    per_second[second] += 1;
                    done += 1;
                    c.buf.drain(..stop);
                    free.push(i);
                }
                Parsed::Bad => bail!("not an HTTP answer"),
            }
        }
    }
    // The last second is partial.
    per_second.pop();
    Ok(Measured { per_second, failed, ..measured(latencies, bytes, clock.elapsed()) })
}

fn send(c: &mut Conn, request: &[u8]) -> Result<()> {
    c.sent = Instant::now();
    // A blocking write cannot deadlock here: the connection has no other request in flight, so the server is ready to read this one.
    c.stream.write_all(request).context("send")
}
