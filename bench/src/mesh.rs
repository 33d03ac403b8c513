//! Simulates many Envoys on one agent. Each opens an xDS stream, and receives and ACKs clusters, endpoints and listeners.

use crate::{
    cluster::{Agent, Plan},
    cpu,
    figure::{Figure, less, median},
    http,
    options::Options,
    scenario::timed,
    turns,
    watchers::settle_below,
};
use ::http::Request;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{net::TcpStream, sync::Semaphore, task::JoinSet};

const LIMIT: Duration = Duration::from_secs(180);
/// The CPU time per 400 ms below which an agent with thousands of checks counts as idle.
const IDLE_CPU: Duration = Duration::from_millis(100);
/// Maximum concurrent connection attempts with 10,000 proxies. Without a limit, the listen backlog overflows and connections are reset.
const CONNECTING_MAX: usize = 100;
const PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const REQUEST: &str = "envoy.service.discovery.v3.DeltaDiscoveryRequest";
const CLUSTERS: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const LISTENERS: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
const ROUTES: &str = "type.googleapis.com/envoy.config.route.v3.RouteConfiguration";
const SECRETS: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";

/// The service that every proxy has as its upstream. The benchmark later adds an instance to it, at each address in `NEWCOMERS` in turn.
const UPSTREAM: &str = "db";
const NEWCOMERS: [&str; 5] = ["10.99.99.1", "10.99.99.2", "10.99.99.3", "10.99.99.4", "10.99.99.5"];

/// Counts of the updates that all proxies have received.
#[derive(Default)]
struct Received {
    /// Proxies that have received both endpoints and listeners.
    ready: AtomicUsize,
    /// How many times, over all proxies, an address from [`NEWCOMERS`] has arrived in an endpoint update.
    newcomers: AtomicUsize,
    /// The number of xDS responses that contained listeners.
    listeners: AtomicUsize,
    /// The number of xDS responses that contained routes, which carry the intentions of HTTP services.
    routes: AtomicUsize,
}

/// Parses the length-delimited fields of a protobuf message, with their field numbers.
fn fields(mut bytes: &[u8]) -> Vec<(u64, &[u8])> {
    fn number(bytes: &mut &[u8]) -> Option<u64> {
        let (mut out, mut shift) = (0, 0);
        loop {
            let (first, rest) = bytes.split_first()?;
            *bytes = rest;
            out |= u64::from(first & 0x7f) << shift;
            shift += 7;
            if first & 0x80 == 0 || shift > 63 {
                return Some(out);
            }
        }
    }
    let mut out = Vec::new();
    while let Some(tag) = number(&mut bytes) {
        let Some(length) = number(&mut bytes).and_then(|n| usize::try_from(n).ok()) else { break };
        if tag & 7 == 0 {
            continue;
        }
        let Some((field, rest)) = bytes.split_at_checked(length) else { break };
        out.push((tag >> 3, field));
        bytes = rest;
    }
    out
}

fn frame(request: &Value) -> Result<Bytes> {
    let message = envoy::encode(REQUEST, request).map_err(|e| anyhow::anyhow!("{e}"))?;
    let length = u32::try_from(message.len())?.to_be_bytes();
    Ok([&[0][..], &length, &message].concat().into())
}

/// The xDS state of one proxy.
#[derive(Default)]
struct ProxyState {
    clusters: BTreeSet<String>,
    endpoints: bool,
    listeners: bool,
    newcomers: usize,
}

impl ProxyState {
    /// Handles an xDS response. Returns the requests to send, starting with the ACK.
    fn on_response(&mut self, i: usize, message: &[u8], received: &Received) -> Vec<Value> {
        let has = |mark: &str| message.windows(mark.len()).any(|part| part == mark.as_bytes());
        let all = fields(message);
        let text = |number| {
            let field = all.iter().find(|(n, _)| *n == number).map(|(_, field)| *field);
            String::from_utf8_lossy(field.unwrap_or_default()).into_owned()
        };
        let (kind, was_ready) = (text(4), self.endpoints && self.listeners);
        let mut asks = vec![json!({ "type_url": kind, "response_nonce": text(5) })];
        match kind.as_str() {
            CLUSTERS => {
                let name = |resource: &[u8]| {
                    let (_, name) = *fields(resource).iter().find(|(n, _)| *n == 3)?;
                    Some(String::from_utf8_lossy(name).into_owned())
                };
                let names = all.iter().filter(|(n, _)| *n == 2).filter_map(|(_, resource)| name(resource));
                let new: Vec<String> =
                    names.filter(|name| name != "local_app" && self.clusters.insert(name.clone())).collect();
                let is_first = !self.listeners;
                if !new.is_empty() {
                    asks.push(json!({ "type_url": ENDPOINTS, "resource_names_subscribe": new }));
                }
                if is_first && has("leaf:") {
                    let secrets = ["roots".to_owned(), format!("leaf:svc-{i}")];
                    asks.push(json!({ "type_url": SECRETS, "resource_names_subscribe": secrets }));
                }
                if is_first {
                    asks.push(json!({ "type_url": LISTENERS }));
                }
            }
            ENDPOINTS => {
                self.endpoints = true;
                if NEWCOMERS.get(self.newcomers).is_some_and(|address| has(address)) {
                    self.newcomers += 1;
                    received.newcomers.fetch_add(1, Relaxed);
                }
            }
            ROUTES => {
                received.routes.fetch_add(1, Relaxed);
            }
            LISTENERS => {
                if !self.listeners && has("http_connection_manager") {
                    asks.push(json!({ "type_url": ROUTES }));
                }
                self.listeners = true;
                received.listeners.fetch_add(1, Relaxed);
            }
            _ => {}
        }
        if self.endpoints && self.listeners && !was_ready {
            received.ready.fetch_add(1, Relaxed);
        }
        asks
    }
}

/// Runs one proxy until the benchmark ends. Holds a permit of `connecting` until the agent has accepted the stream.
async fn proxy(at: SocketAddr, i: usize, received: Arc<Received>, connecting: Arc<Semaphore>) -> Result<()> {
    let permit = connecting.acquire().await?;
    let stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    let (client, connection) = h2::client::handshake(stream).await?;
    let driver = async { connection.await.context("the connection ended") };
    let talk = async {
        let mut client = client.ready().await?;
        let request = Request::post(format!("http://{at}{PATH}")).header("content-type", "application/grpc");
        let (answer, mut out) = client.send_request(request.body(())?, false)?;
        let version = json!({ "version": { "major_number": 1, "minor_number": 34, "patch": 1 } });
        let node = json!({ "id": format!("svc-{i}-sidecar-proxy"), "cluster": format!("svc-{i}"), "user_agent_name": "envoy",
            "user_agent_build_version": version, "metadata": { "namespace": "default", "partition": "default" } });
        out.send_data(frame(&json!({ "node": node, "type_url": CLUSTERS }))?, false)?;
        let mut body = answer.await?.into_body();
        drop(permit);
        let (mut buffer, mut known) = (Vec::new(), ProxyState::default());
        while let Some(data) = body.data().await {
            let data = data?;
            body.flow_control().release_capacity(data.len())?;
            buffer.extend_from_slice(&data);
            while let Some((head, rest)) = buffer.split_first_chunk::<5>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                let Some(message) = rest.get(..length) else { break };
                for ask in known.on_response(i, message, &received) {
                    out.send_data(frame(&ask)?, false)?;
                }
                buffer.drain(..5 + length);
            }
        }
        let end = body.trailers().await?.unwrap_or_default();
        bail!("the stream of proxy {i} ended: {end:?}")
    };
    tokio::select! {
        ended = driver => ended,
        ended = talk => ended,
    }
}

/// Sends a write that must succeed.
pub fn put(agent: &Agent, path: &str, body: &Value) -> Result<()> {
    let (status, text) = http::once(agent.http, "PUT", path, body.to_string().as_bytes())?;
    ensure!(status == 200, "{path}: {status} {}", String::from_utf8_lossy(&text));
    Ok(())
}

/// Waits until `count` reaches `wanted`, and returns the elapsed milliseconds.
fn until(what: &str, count: &AtomicUsize, wanted: usize, failures: &mut JoinSet<Result<()>>) -> Result<f64> {
    let mut clock = turns::Clock::start();
    while count.load(Relaxed) < wanted {
        if let Some(ended) = failures.try_join_next() {
            ended??;
        }
        ensure!(clock.elapsed() < LIMIT, "{what}: {} of {wanted}", count.load(Relaxed));
        clock.idle()?;
    }
    Ok(clock.elapsed().as_secs_f64() * 1e3)
}

/// Connects the sidecar of `svc-0`, then makes each change and waits until the sidecar has received new routes.
pub fn push_routes(agent: &Agent, changes: usize, change: impl Fn(usize) -> Result<()>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (received, mut proxies) = (Arc::new(Received::default()), JoinSet::new());
    proxies.spawn_on(proxy(agent.grpc, 0, received.clone(), Arc::new(Semaphore::new(1))), runtime.handle());
    until("the first routes", &received.routes, 1, &mut proxies)?;
    for round in 0..changes {
        let before = received.routes.load(Relaxed);
        change(round)?;
        until("new routes", &received.routes, before + 1, &mut proxies)?;
    }
    Ok(())
}

/// Runs [`streams`] with 10,000 proxies. Consul is skipped, because it would take minutes. The CA's signing rate limit is disabled, because
/// it would add 20 s.
///
/// This process and the agent each need one file descriptor per proxy (`ulimit -n`).
pub fn many_streams(program: &Path, options: &Options) -> Result<Vec<Figure>> {
    if program != options.ours {
        return Ok(Vec::new());
    }
    turns::exclusive(|| measure(program, 10_000, CONNECTING_MAX, &without_rate_limit()))
}

fn without_rate_limit() -> Value {
    json!({ "enabled": true, "ca_config": { "csr_max_per_second": 0 } })
}

/// Measures `n` proxies, one per service, that all have the same upstream.
pub fn streams(program: &Path, options: &Options, n: usize) -> Result<Vec<Figure>> {
    // When two builds are benchmarked alternately, disable the CA's rate limit: its token bucket would refill while the other build runs.
    let connect = if options.is_interleaved() { without_rate_limit() } else { json!({ "enabled": true }) };
    measure(program, n, n, &connect)
}

/// Runs the measurement. `connect` is the `connect` section of the agent's configuration.
fn measure(program: &Path, n: usize, connecting_max: usize, connect: &Value) -> Result<Vec<Figure>> {
    let ttl = |name: &str| json!({ "name": name, "ttl": "10h", "status": "passing" });
    let upstreams = json!([{ "destination_name": UPSTREAM, "local_bind_port": 9000 }]);
    let service = |i: usize| {
        let sidecar =
            json!({ "port": 20000 + i, "checks": [ttl("sidecar")], "proxy": { "upstreams": upstreams } });
        json!({ "name": format!("svc-{i}"), "port": 8080, "connect": { "sidecar_service": sidecar } })
    };
    let services: Vec<Value> = (0..n).map(service).collect();
    let start = |services: &[Value]| -> Result<Agent> {
        let extra = json!({ "connect": connect, "services": services });
        let agent = Agent::spawn(program, &Plan { extra, grpc: true, ..Plan::default() })?;
        agent.ready(LIMIT)?;
        Ok(agent)
    };
    // Measure the baseline memory on an agent without services, because Consul allocates a proxy's state as soon as it is registered.
    let empty = {
        let agent = start(&[])?;
        settle_below(&agent, IDLE_CPU)?;
        cpu::rss_mib(agent.pid())?
    };
    let agent = start(&services)?;
    let instance = |node: &str, address: &str| -> Result<()> {
        let proxy = json!({ "DestinationServiceName": UPSTREAM, "DestinationServiceID": UPSTREAM });
        let service = json!({ "ID": "db-proxy", "Service": "db-proxy", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy });
        put(&agent, "/v1/catalog/register", &json!({ "Node": node, "Address": address, "Service": service }))
    };
    instance("first", "10.0.0.1")?;
    settle_below(&agent, IDLE_CPU)?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (received, connecting) = (Arc::new(Received::default()), Arc::new(Semaphore::new(connecting_max)));
    let (before, busy) = (cpu::rss_mib(agent.pid())?, cpu::cpu_time(agent.pid())?);
    let _inside = runtime.enter();
    let mut proxies = JoinSet::new();
    let all = turns::timed(vec![agent.pid()], || {
        for i in 0..n {
            proxies.spawn(proxy(agent.grpc, i, received.clone(), connecting.clone()));
        }
        until("proxies with a configuration", &received.ready, n, &mut proxies)
    })?;
    settle_below(&agent, IDLE_CPU)?;
    let start = cpu::cpu_time(agent.pid())? - busy;
    let connected = cpu::rss_mib(agent.pid())?;
    let per_proxy = |since: f64| (connected - since) * 1024.0 / n as f64;

    let mut pushes = Vec::new();
    for (count, address) in (1..).zip(NEWCOMERS) {
        pushes.push(timed(std::slice::from_ref(&agent), || {
            instance("second", address)?;
            let took = until("received addresses", &received.newcomers, count * n, &mut proxies)?;
            settle_below(&agent, IDLE_CPU).map(|()| took)
        })?);
    }

    // An intention for one service affects only that service's proxy.
    let (busy, listeners) = (cpu::cpu_time(agent.pid())?, received.listeners.load(Relaxed));
    let intention = "/v1/connect/intentions/exact?source=nobody&destination=svc-7";
    put(&agent, intention, &json!({ "Action": "deny" }))?;
    let one = until("a proxy with new rules", &received.listeners, listeners + 1, &mut proxies)?;
    settle_below(&agent, IDLE_CPU)?;
    let single = cpu::cpu_time(agent.pid())? - busy;
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    Ok(vec![
        less("ms until all are configured", all),
        less("CPU ms to configure all", ms(start)),
        less("RSS KiB per proxy", per_proxy(before)),
        less("RSS KiB per proxy with its registration", per_proxy(empty)),
        less("ms from a registration to the last proxy", median(pushes.iter().map(|(took, _)| *took))),
        less("CPU ms of the registration", median(pushes.iter().map(|(_, cpu)| ms(*cpu)))),
        less("ms from rules for one proxy to it", one),
        less("CPU ms of the rules", ms(single)),
    ])
}
