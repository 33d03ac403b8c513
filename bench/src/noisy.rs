//! Measures the latency of well-behaved clients, with and without a rate limit, while another client floods the server and ignores 429.

use crate::{
    access::{create_tokens, manage, secret, servers, with},
    cluster::Agent,
    figure::{Figure, less},
    http::{Parsed, parse},
    load::{self, Shape},
    options::Options,
};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
    task::JoinSet,
};

const KEY: &str = "/v1/kv/bench/key";
/// Number of well-behaved clients, each with its own token. The flooder uses the next token.
const CLIENTS: u64 = 4;
/// Total requests per second of the well-behaved clients.
const RATE: f64 = 2000.0;
/// The rate limit: reads per second per token or address.
const LIMIT: u32 = 2500;
const FLOOD_CONNECTIONS: usize = 64;
/// Warm-up period in which the flooding client exhausts the burst allowance of its rate limit.
const WARM_UP: Duration = Duration::from_millis(500);
/// Longest measurement of one case, in seconds.
const SECONDS_MAX: u64 = 4;

/// Counts how many requests of the flooding client were served and refused.
#[derive(Default)]
struct Responses {
    served: AtomicU64,
    refused: AtomicU64,
}

/// Sends the next request as soon as a response arrives, regardless of its status.
async fn flood_connection(from: Ipv4Addr, to: SocketAddr, responses: Arc<Responses>) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    let mut stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    let (request, mut buf) = (with("GET", KEY, b"", &secret(CLIENTS)), Vec::with_capacity(4096));
    loop {
        stream.write_all(&request).await?;
        buf.clear();
        let count = loop {
            ensure!(stream.read_buf(&mut buf).await? > 0, "the server closed a connection");
            match parse(&buf) {
                Parsed::Partial => {}
                Parsed::Complete(200, ..) => break &responses.served,
                Parsed::Complete(429, ..) => break &responses.refused,
                Parsed::Complete(..) | Parsed::Bad => bail!("{}", String::from_utf8_lossy(&buf)),
            }
        };
        count.fetch_add(1, Relaxed);
    }
}

/// The p99 of the well-behaved clients, in microseconds.
fn p99(agent: &Agent, length: Duration) -> Result<f64> {
    let shape = Shape { connections: CLIENTS as usize, length, total: u64::MAX, rate: RATE };
    Ok(load::shaped(agent.http, shape, |i| with("GET", KEY, b"", &secret(i % CLIENTS)), || true)?.p99_us)
}

/// Measures the well-behaved clients' p99 during a flood, and the flooder's served and rejected requests per second.
fn beside_flood(agent: &Agent, from: Ipv4Addr, length: Duration) -> Result<[f64; 3]> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (responses, mut flood) = (Arc::<Responses>::default(), JoinSet::new());
    for _ in 0..FLOOD_CONNECTIONS {
        flood.spawn_on(flood_connection(from, agent.http, responses.clone()), runtime.handle());
    }
    p99(agent, WARM_UP)?;
    let (counts, begin) = ([&responses.served, &responses.refused], Instant::now());
    counts.iter().for_each(|count| count.store(0, Relaxed));
    let latency = p99(agent, length)?;
    let [served, refused] = counts.map(|count| count.load(Relaxed) as f64 / begin.elapsed().as_secs_f64());
    if let Some(ended) = flood.try_join_next() {
        ended?.context("the flooder")?;
    }
    Ok([latency, served, refused])
}

/// Measures one server with ACLs. Consul is skipped, because its Community Edition has no per-client rate limits.
pub fn run(program: &Path, o: &Options) -> Result<Vec<Figure>> {
    if program != o.ours {
        return Ok(Vec::new());
    }
    let agent = servers(program, 1, true)?.remove(0);
    create_tokens(&agent, CLIENTS + 1)?;
    manage(&agent, KEY, &json!("value"))?;
    let length = Duration::from_secs(o.seconds.min(SECONDS_MAX));
    let limited = |field: &str, value: Value, from| {
        let entry = json!({"Kind": "control-plane-request-limit", "Name": "bench", "Mode": "enforcing", field: value});
        manage(&agent, "/v1/config", &entry)?;
        let [latency, served, refused] = beside_flood(&agent, from, length)?;
        ensure!(refused > 0.0, "the limit on {field} refused nothing");
        Ok([latency, served])
    };
    p99(&agent, WARM_UP)?;
    let alone = p99(&agent, length)?;
    let [unlimited, flood, _] = beside_flood(&agent, Ipv4Addr::LOCALHOST, length)?;
    let [by_token, token_served] = limited("Tokens", json!({"ReadRate": LIMIT}), Ipv4Addr::LOCALHOST)?;
    let [by_address, address_served] = limited("ReadRate", json!(LIMIT), Ipv4Addr::new(127, 0, 0, 9))?;
    Ok(vec![
        less("p99 µs alone", alone),
        less("p99 µs, no limit", unlimited),
        less("p99 µs, limit per token", by_token),
        less("p99 µs, limit per address", by_address),
        less("times the p99 alone, limit per token", by_token / alone),
        less("times the p99 alone, limit per address", by_address / alone),
        less("flooder served per s, no limit", flood),
        less("flooder served per s, limit per token", token_served),
        less("flooder served per s, limit per address", address_served),
    ])
}
