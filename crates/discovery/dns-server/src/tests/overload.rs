//! Floods, merged lookups, failing recursors and forwarding loops. Recursors are reached through an in-memory network.

use super::{Mock, framed, question};
use crate::{Deps, DnsConfig, DnsServer, Relayed, Sockets, Zone, bind};
use arc_swap::ArcSwap;
use dns::{Transport, rcode};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use rpc::Reader;
use runtime::{BoxFuture, Datagram, Listener, Net, RngSeed, Shutdown, Stream, Tasks, TestClock};
use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};
use types::{
    DatacenterName, RequestError, SecretToken,
    query::{Query, QueryOptions, QueryResponse},
};

const LATENCY: Duration = Duration::from_millis(10);

fn address(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 53).into()
}

/// A host of the network. All other addresses are silent.
#[derive(Clone)]
enum Host {
    /// Returns each query as a response.
    Echo,
    Agent(Arc<DnsServer>),
}

#[derive(Clone)]
struct Network {
    hosts: Arc<Mutex<HashMap<SocketAddr, Host>>>,
    /// The destination of each query.
    sent: Arc<Mutex<Vec<SocketAddr>>>,
    servers: Arc<Servers>,
    tasks: Tasks,
}

type Reply = (Vec<u8>, SocketAddr);

struct Socket(Network, mpsc::Sender<Reply>, tokio::sync::Mutex<mpsc::Receiver<Reply>>);

impl Datagram for Socket {
    fn send_to<'a>(&'a self, packet: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        self.0.sent.lock().push(to);
        if let Some(host) = self.0.hosts.lock().get(&to).cloned() {
            let (mut packet, replies) = (packet.to_vec(), self.1.clone());
            self.0.tasks.spawn("delivery", async move {
                sleep(LATENCY).await;
                match host {
                    Host::Echo => packet[2] |= 0x80,
                    Host::Agent(agent) => packet = relay(&agent, &packet, 0, "").await,
                }
                drop(replies.send((packet, to)).await);
            });
        }
        Box::pin(async { Ok(packet.len()) })
    }

    fn recv_from<'a>(&'a self, buf: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async {
            let (reply, from) = self.2.lock().await.recv().await.unwrap();
            buf[..reply.len()].copy_from_slice(&reply);
            Ok((reply.len(), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(0))
    }
}

impl Net for Network {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect(
        &self,
        _: Option<std::net::IpAddr>,
        to: SocketAddr,
        _: Duration,
    ) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        self.sent.lock().push(to);
        Box::pin(std::future::pending())
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagram>>> {
        let (sender, replies) = mpsc::channel(1);
        let socket: Box<dyn Datagram> = Box::new(Socket(self.clone(), sender, replies.into()));
        Box::pin(async { Ok(socket) })
    }
}

/// The servers of a client agent. They read when a request arrives, and the datacenter `silent` never answers.
#[derive(Default)]
struct Servers {
    catalog: Mock,
    sheds_next: AtomicBool,
}

impl Reader for Servers {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        if options.datacenter.is_some_and(|name| name.as_str() == "silent") {
            return Box::pin(std::future::pending());
        }
        let is_shed = self.sheds_next.swap(false, SeqCst);
        let result =
            if is_shed { Err(RequestError::RateLimited("shed".into())) } else { self.catalog.rows(&query) };
        Box::pin(async {
            sleep(LATENCY).await;
            result
        })
    }

    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }

    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<rpc::Version> {
        None
    }
}

impl Network {
    fn new() -> Self {
        let servers = Arc::<Servers>::default();
        servers.catalog.instances.store(1, SeqCst);
        Self { hosts: Arc::default(), sent: Arc::default(), servers, tasks: Tasks::new(Shutdown::new()) }
    }

    fn start(&self, sockets: Sockets, config: DnsConfig) -> Arc<DnsServer> {
        let deps = Deps {
            governor: ::overload::Governor::new(Default::default(), [0; 4]),
            config: Arc::new(ArcSwap::from_pointee(config)),
            query: self.servers.clone(),
            limits: None,
            net: Arc::new(self.clone()),
            tasks: self.tasks.clone(),
            seed: RngSeed::fixed(1),
            clock: Arc::new(TestClock::at(77_000)),
        };
        let zone = Zone::new("consul.", "", DatacenterName::new("dc1"), false).unwrap();
        Arc::new(DnsServer::start(sockets, zone, deps).unwrap())
    }

    fn agent(&self, recursors: &[u8]) -> Arc<DnsServer> {
        let recursors = recursors.iter().copied().map(address).collect();
        self.start(Sockets::default(), DnsConfig { recursors, ..DnsConfig::default() })
    }

    /// The destinations of the queries since the last call.
    fn take_sent(&self) -> Vec<SocketAddr> {
        std::mem::take(&mut self.sent.lock())
    }
}

async fn relay(agent: &DnsServer, packet: &[u8], from: u8, token: &str) -> Vec<u8> {
    let (source, token) = (Some(address(from).ip()), SecretToken::new(token));
    let query = Relayed { packet, transport: Transport::Udp, source, token, partition: "", namespace: "" };
    agent.answer_relayed(query).await.unwrap()
}

/// The response code and the number of answers.
async fn ask(agent: &DnsServer, name: &str, from: u8) -> (u8, u8) {
    let response = relay(agent, &question(name), from, "").await;
    (response[3] & 0x0f, response[7])
}

#[tokio::test(start_paused = true)]
async fn a_flood_fails_only_its_own_class_and_address() {
    for (domain, admitted) in [("example", 2048), ("service.silent.consul", 1366)] {
        let network = Network::new();
        let (agent, mut flood) = (network.agent(&[1]), JoinSet::new());
        for number in 0..5000 {
            let agent = agent.clone();
            flood.spawn(async move { ask(&agent, &format!("host{number}.{domain}"), 1).await });
        }
        let begun = Instant::now();
        for _ in admitted..5000 {
            assert_eq!(flood.join_next().await.unwrap().unwrap(), (rcode::SERVFAIL, 0));
        }
        assert_eq!(begun.elapsed(), Duration::ZERO, "{domain}");
        network.hosts.lock().insert(address(1), Host::Echo);
        assert_eq!(ask(&agent, "web.service.consul", 1).await, (rcode::NOERROR, 1));
        assert_eq!(ask(&agent, "web.service.dc2.consul", 1).await, (rcode::NOERROR, 1));
        assert_eq!(ask(&agent, "other.example", 2).await, (rcode::NOERROR, 0));
        assert_eq!(agent.counters().read().refused_overload, 5000 - admitted);
        flood.join_all().await;
        assert_eq!(ask(&agent, "other.example", 1).await, (rcode::NOERROR, 0));
    }
}

#[tokio::test]
async fn services_resolve_over_udp_and_tcp_while_the_recursor_is_silent() {
    let network = Network::new();
    let config = DnsConfig {
        recursors: vec![address(1)],
        recursor_timeout: Duration::from_secs(3600),
        ..DnsConfig::default()
    };
    let agent = network.start(bind(&["127.0.0.1:0".parse().unwrap()], 1).unwrap(), config);
    let (udp, mut response) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), [0; 512]);
    udp.connect(agent.addrs()[0]).await.unwrap();
    let mut service = question("web.service.consul");
    service[0] = 0xff;
    for round in 0..100 {
        for number in 0..50 {
            udp.send(&question(&format!("host{round}-{number}.example"))).await.unwrap();
        }
        udp.send(&service).await.unwrap();
        while udp.recv(&mut response).await.is_ok() && response[0] != 0xff {
            assert_eq!(response[3] & 0x0f, rcode::SERVFAIL);
        }
        assert_eq!((response[3] & 0x0f, response[7]), (rcode::NOERROR, 1), "round {round}");
    }
    let mut tcp = TcpStream::connect(agent.addrs()[0]).await.unwrap();
    for (name, code) in [
        ("tcp.example", rcode::SERVFAIL),
        ("1.0.0.10.in-addr.arpa", rcode::SERVFAIL),
        ("web.service.consul", rcode::NOERROR),
    ] {
        tcp.write_all(&framed(&question(name))).await.unwrap();
        let length = usize::from(tcp.read_u16().await.unwrap());
        tcp.read_exact(&mut response[..length]).await.unwrap();
        assert_eq!(response[3] & 0x0f, code, "{name}");
    }
    assert_eq!(network.take_sent().len(), 2048);
}

#[tokio::test(start_paused = true)]
async fn forwarded_queries_merge_only_if_they_differ_in_id_and_case() {
    let network = Network::new();
    network.hosts.lock().insert(address(1), Host::Echo);
    let agent = network.agent(&[1]);
    let edns = |name| {
        let mut packet =
            [question(name), vec![0, 0, 41, 4, 0, 0, 0, 0, 0, 0, 8, 0, 8, 0, 4, 0, 1, 0, 0]].concat();
        (packet[11], packet[24]) = (1, b'A');
        packet
    };
    let first = edns("a.example");
    let changed = |at: usize, byte| {
        let mut packet = edns("A.exAMple");
        packet[at] = byte;
        packet
    };
    for (what, second, queries) in [
        ("ID", changed(0, 7), 1),
        ("RD", changed(2, 0), 2),
        ("CD", changed(3, 0x10), 2),
        ("type", changed(24, b'a'), 2),
        ("buffer size", changed(30, 8), 2),
        ("DO", changed(34, 0x80), 2),
        ("client subnet", changed(43, 2), 2),
    ] {
        let responses = tokio::join!(relay(&agent, &first, 1, ""), relay(&agent, &second, 2, ""));
        assert_eq!(network.take_sent().len(), queries, "{what}");
        for (mut response, query) in [(responses.0, &first), (responses.1, &second)] {
            response[2] ^= 0x80;
            assert_eq!(&response, query, "{what}");
        }
    }
    let tcp = Relayed {
        packet: &first,
        transport: Transport::Tcp,
        source: None,
        token: SecretToken::default(),
        partition: "",
        namespace: "",
    };
    drop(tokio::join!(relay(&agent, &first, 1, ""), agent.answer_relayed(tcp)));
    assert_eq!(network.take_sent().len(), 2, "transport");
    tokio::join!(ask(&agent, "ext.service.consul", 1), ask(&agent, "ext.service.consul", 2));
    assert_eq!(network.take_sent().len(), 1, "host name");
}

#[tokio::test(start_paused = true)]
async fn reads_merge_within_a_token() {
    let network = Network::new();
    let (agent, lower, upper) =
        (network.agent(&[]), question("web.service.consul"), question("WEB.service.consul"));
    let (a, b, _) = tokio::join!(
        relay(&agent, &lower, 1, "a"),
        relay(&agent, &upper, 2, "a"),
        relay(&agent, &lower, 3, "b")
    );
    assert_eq!((&a[12..lower.len()], &b[12..upper.len()]), (&lower[12..], &upper[12..]));
    assert_eq!((a[7], b[7], network.servers.catalog.asked.load(SeqCst)), (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_consistent_lookup_never_gets_an_earlier_read() {
    let network = Network::new();
    let agent = network.start(Sockets::default(), DnsConfig { allow_stale: false, ..DnsConfig::default() });
    let after_a_write = || async {
        sleep(LATENCY / 2).await;
        network.servers.catalog.instances.store(2, SeqCst);
        ask(&agent, "web.service.consul", 2).await.1
    };
    let answers = tokio::join!(ask(&agent, "web.service.consul", 1), after_a_write(), after_a_write());
    assert_eq!((answers, network.servers.catalog.asked.load(SeqCst)), (((rcode::NOERROR, 1), 2, 2), 2));
}

#[tokio::test(start_paused = true)]
async fn a_shed_read_fails_only_the_address_that_caused_it() {
    let network = Network::new();
    let agent = network.agent(&[]);
    network.servers.sheds_next.store(true, SeqCst);
    let from = |host| ask(&agent, "web.service.consul", host);
    let answers = tokio::join!(from(1), from(1), from(2));
    assert_eq!(answers, ((rcode::SERVFAIL, 0), (rcode::SERVFAIL, 0), (rcode::NOERROR, 1)));
}

#[tokio::test(start_paused = true)]
async fn a_silent_recursor_delays_three_queries_and_returns_after_a_probe() {
    let network = Network::new();
    network.hosts.lock().insert(address(2), Host::Echo);
    let (agent, mut delayed) = (network.agent(&[1, 2]), 0);
    for _ in 0..20 {
        let begun = Instant::now();
        assert_eq!(ask(&agent, "a.example", 1).await.0, rcode::NOERROR);
        delayed += u32::from(begun.elapsed() > 2 * LATENCY);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(delayed, 3);
    network.hosts.lock().insert(address(1), Host::Echo);
    for _ in 0..6 {
        ask(&agent, "a.example", 1).await;
        sleep(Duration::from_secs(1)).await;
    }
    network.take_sent();
    ask(&agent, "a.example", 1).await;
    assert_eq!(network.take_sent(), [address(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_remembered_only_with_several_recursors_and_until_one_is_back() {
    for (recursors, retried) in [(&[1][..], rcode::NOERROR), (&[1, 2], rcode::SERVFAIL)] {
        let network = Network::new();
        let agent = network.agent(recursors);
        assert_eq!(ask(&agent, "a.example", 1).await.0, rcode::SERVFAIL);
        network.hosts.lock().insert(address(1), Host::Echo);
        assert_eq!(ask(&agent, "a.example", 1).await.0, retried);
        assert_eq!(ask(&agent, "b.example", 1).await.0, rcode::NOERROR);
        assert_eq!(ask(&agent, "a.example", 1).await.0, rcode::NOERROR);
    }
}

/// Looks up one name at the first of agents with these recursors, and asserts that the traffic is small and ends.
async fn assert_loop_ends(recursors: &[Vec<u8>]) {
    let network = Network::new();
    let agents: Vec<_> = recursors.iter().map(|recursors| network.agent(recursors)).collect();
    network.hosts.lock().extend((0..).map(address).zip(agents.iter().cloned().map(Host::Agent)));
    assert_eq!(ask(&agents[0], "a.example", 9).await.0, rcode::SERVFAIL);
    sleep(Duration::from_secs(120)).await;
    assert!(network.take_sent().len() < 100, "{recursors:?}");
    sleep(Duration::from_secs(60)).await;
    assert!(network.take_sent().is_empty(), "{recursors:?}");
}

#[tokio::test(start_paused = true)]
async fn forwarding_loops_end() {
    assert_loop_ends(&[vec![0]]).await;
    assert_loop_ends(&[vec![1, 2], vec![0], vec![0]]).await;
    for seed in 0..1000 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let agents = rng.random_range(2..=8);
        // The address after those of the agents is silent.
        let choose = |_| {
            let mut hosts: Vec<u8> = (0..=agents).collect();
            hosts.shuffle(&mut rng);
            hosts.truncate(rng.random_range(1..=3));
            hosts
        };
        assert_loop_ends(&(0..agents).map(choose).collect::<Vec<_>>()).await;
    }
}
