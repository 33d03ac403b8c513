//! The KV scenarios against etcd, over its gRPC API: the same keys, values, connections and cores as for the agents.

use crate::{
    changes,
    cluster::ports,
    cpu,
    figure::Figure,
    load::{self, Measured, figures},
    options::Options,
};
use ::http::{Request, Response};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use prost::Message;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    fs::File,
    net::SocketAddr,
    path::Path,
    process::{Child, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::{net::TcpStream, task::JoinSet};

const KEYS: u32 = 10_000;
const STARTUP: Duration = Duration::from_secs(60);

/// The parameters of a KV benchmark against etcd.
#[derive(Clone, Copy)]
pub struct Scenario {
    members: usize,
    connections: u32,
    writes: bool,
    /// For a watch scenario, the number of keys under the watched prefix.
    watched: Option<u32>,
}

/// Returns the etcd equivalent of the named benchmark target, if any. Reads are linearizable, etcd's default.
pub fn scenario(target: &str) -> Option<Scenario> {
    let (members, connections, writes) = match target.split_once(' ')? {
        ("T1", "default") => (1, 64, false),
        ("T2", "default" | "consistent") => (3, 64, false),
        ("T3", connections) => (1, connections.parse().ok()?, true),
        ("T4", connections) => (3, connections.parse().ok()?, true),
        ("CHANGE", keys) => {
            return Some(Scenario {
                members: 1,
                connections: 1,
                writes: true,
                watched: Some(keys.parse().ok()?),
            });
        }
        _ => return None,
    };
    Some(Scenario { members, connections, writes, watched: None })
}

/// Encodes a `PutRequest`, or a `RangeRequest` if the value is empty.
#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create_request: Option<KeyRange>,
}

#[derive(Message)]
struct KeyRange {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// One etcd process, killed on drop.
struct Member {
    child: Child,
    client: SocketAddr,
    dir: TempDir,
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn start(program: &Path, members: usize) -> Result<Vec<Member>> {
    let ports = ports("127.0.0.1", 2 * members)?;
    let (clients, peers) = ports.split_at(members);
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let cluster: Vec<String> = peers.iter().map(|port| format!("m{port}={}", url(*port))).collect();
    let member = |(client, peer): (&u16, &u16)| {
        let dir = tempfile::tempdir()?;
        let child = cpu::pinned(0, program)
            .args(["--name", &format!("m{peer}"), "--log-level", "error"])
            .args(["--listen-client-urls", &url(*client), "--advertise-client-urls", &url(*client)])
            .args(["--listen-peer-urls", &url(*peer), "--initial-advertise-peer-urls", &url(*peer)])
            .args(["--initial-cluster", &cluster.join(","), "--data-dir"])
            .arg(dir.path().join("data"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(dir.path().join("log"))?)
            .spawn()?;
        Ok(Member { child, client: ([127, 0, 0, 1], *client).into(), dir })
    };
    clients.iter().zip(peers).map(member).collect()
}

/// A gRPC connection with one call in flight.
struct Client {
    sender: h2::client::SendRequest<Bytes>,
    _connection: JoinSet<Result<(), h2::Error>>,
}

impl Client {
    async fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        Ok(Self { sender, _connection: JoinSet::from_iter([connection]) })
    }

    async fn send(&self, method: &str, message: &impl Message) -> Result<Response<h2::RecvStream>> {
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.encoded_len())?.to_be_bytes());
        message.encode(&mut frame)?;
        let request = Request::post(format!("http://etcd/etcdserverpb.{method}"))
            .header("content-type", "application/grpc");
        let (response, mut out) =
            self.sender.clone().ready().await?.send_request(request.body(())?, false)?;
        out.send_data(frame.into(), true)?;
        Ok(response.await?)
    }

    async fn call<R: Message + Default>(&self, method: &str, message: &impl Message) -> Result<R> {
        let (head, mut body) = self.send(method, message).await?.into_parts();
        let mut received = Vec::new();
        while let Some(data) = body.data().await {
            let data = data?;
            body.flow_control().release_capacity(data.len())?;
            received.extend_from_slice(&data);
        }
        let status = body.trailers().await?.unwrap_or(head.headers);
        ensure!(status.get("grpc-status").is_some_and(|code| code == "0"), "{method}: {status:?}");
        Ok(R::decode(received.get(5..).context("a response without a message")?)?)
    }

    async fn put(&self, key: u32, value: u64) -> Result<()> {
        self.call("KV/Put", &KeyValue { key: format!("bench/{key}"), value: format!("{value:036}") }).await
    }

    async fn get(&self, key: u32) -> Result<()> {
        let request = KeyValue { key: format!("bench/{key}"), value: String::new() };
        let found: RangeResponse = self.call("KV/Range", &request).await?;
        ensure!(found.count == 1, "key {key} is missing");
        Ok(())
    }
}

/// Waits for an election, and returns the leader's client address.
async fn leader(members: &[Member]) -> Result<SocketAddr> {
    let leads = async |address| -> Result<bool> {
        let status: StatusResponse = Client::connect(address).await?.call("Maintenance/Status", &()).await?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    };
    let deadline = Instant::now() + STARTUP;
    while Instant::now() < deadline {
        for member in members {
            if let Ok(Ok(true)) = tokio::time::timeout(Duration::from_secs(1), leads(member.client)).await {
                return Ok(member.client);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    bail!("etcd elected no leader: {}", std::fs::read_to_string(members[0].dir.path().join("log"))?)
}

async fn fill(leader: SocketAddr, keys: u32) -> Result<()> {
    const WRITERS: usize = 64;
    let writers: JoinSet<Result<()>> = (0..WRITERS)
        .map(|first| async move {
            let client = Client::connect(leader).await?;
            for key in (0..keys).skip(first).step_by(WRITERS) {
                client.put(key, 0).await?;
            }
            Ok(())
        })
        .collect();
    writers.join_all().await.into_iter().collect()
}

async fn drive(leader: SocketAddr, scenario: Scenario, length: Duration) -> Result<Measured> {
    let mut clients = Vec::new();
    for _ in 0..scenario.connections {
        clients.push(Client::connect(leader).await?);
    }
    let begin = Instant::now();
    let loops: JoinSet<Result<Vec<u32>>> = (clients.into_iter().zip(0..))
        .map(|(client, seed)| async move {
            let (mut rng, mut latencies) = (SmallRng::seed_from_u64(seed), Vec::new());
            while begin.elapsed() < length {
                let (key, sent) = (rng.random_range(0..KEYS), Instant::now());
                match scenario.writes {
                    true => client.put(key, rng.random()).await?,
                    false => client.get(key).await?,
                }
                latencies.push(u32::try_from(sent.elapsed().as_micros())?);
            }
            Ok(latencies)
        })
        .collect();
    let latencies = loops.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(load::measured(latencies.concat(), 0, begin.elapsed()))
}

/// Runs the [`changes::run`] benchmark against etcd's watch stream. Assumes that each gRPC message fits in one HTTP/2 frame.
async fn watch(leader: SocketAddr, keys: u32, length: Duration) -> Result<Measured> {
    let (watcher, writer) = (Client::connect(leader).await?, Client::connect(leader).await?);
    let create_request = Some(KeyRange { key: "bench/".into(), range_end: "bench0".into() });
    let mut events = watcher.send("Watch/Watch", &WatchRequest { create_request }).await?.into_body();
    let mut next = async || -> Result<u64> {
        let size = events.data().await.context("the watch has ended")??.len();
        events.flow_control().release_capacity(size)?;
        Ok(size as u64)
    };
    let _created = next().await?;
    let (mut latencies, mut bytes, begin) = (Vec::new(), 0, Instant::now());
    for n in (1..u64::MAX).take_while(|_| begin.elapsed() < length) {
        let sent = Instant::now();
        writer.put(u32::try_from(n * changes::STRIDE % u64::from(keys))?, n).await?;
        bytes += next().await?;
        latencies.push(u32::try_from(sent.elapsed().as_micros())?);
    }
    Ok(load::measured(latencies, bytes, begin.elapsed()))
}

/// Runs a scenario against etcd. The results have the same names as those of the equivalent Praetor benchmark.
pub fn run(program: &Path, scenario: Scenario, options: &Options) -> Result<Vec<Figure>> {
    let members = start(program, scenario.members)?;
    let cpu = || members.iter().map(|member| cpu::cpu_time(member.child.id())).sum::<Result<Duration>>();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let leader = leader(&members).await?;
        if let Some(keys) = scenario.watched.or((!scenario.writes).then_some(KEYS)) {
            fill(leader, keys).await?;
        }
        let (before, length) = (cpu()?, Duration::from_secs(options.seconds));
        if let Some(keys) = scenario.watched {
            return Ok(changes::figures(&watch(leader, keys, length).await?, cpu()? - before));
        }
        let measured = drive(leader, scenario, length).await?;
        Ok(figures(&measured, cpu()? - before))
    })
}
