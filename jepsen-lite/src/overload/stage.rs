//! The agents and the mock of an overload run, on loopback addresses in a network namespace without a route out.

use super::{
    data::NAME,
    plan::{CONNECTIONS_PER_ADDRESS, Names, Plan, Target, Transport},
    request::Request,
};
use crate::{
    attack::DEFAULT_MULTIPLIER,
    client::{Client, Reply},
    cluster::{Cluster, MANAGEMENT, Server, Setup, TIMEOUT, eventually},
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::{
    process::Signal,
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};
use serde_json::Value;
use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, UdpSocket},
    thread,
};

pub(super) const SERVERS: usize = 3;
/// The client agent that is never flooded.
pub(super) const OTHER_HOST: usize = SERVERS + 1;
pub(super) const DNS_PORT: u16 = 8600;
pub(super) const GRPC_PORT: u16 = 8502;
pub(super) const HTTPS_PORT: u16 = 8501;
/// Takes connections and datagrams, and never answers. It is the only address that requests tell an agent to dial.
pub(super) const MOCK: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 9, 1), 5300);
/// Far above what the ordinary callers need, and far below a flood.
const RATE_LIMITS: &str = "request_limits { mode = \"enforcing\" read_rate = 500 write_rate = 100 }";
const WRITERS: usize = 16;

pub(super) struct Stage<'a> {
    pub(super) plan: &'a Plan,
    pub(super) cluster: Cluster,
    /// The index of the flooded agent.
    pub(super) target: usize,
    pub(super) stop: &'a (dyn Fn() -> bool + Sync),
    /// The self-signed certificate of the HTTPS port, for the name `flood`.
    pub(super) certificate: rcgen::Certificate,
    /// The settings of that port, if the plan uses it.
    https: String,
    /// A datacenter whose server has stopped answering.
    lost: Option<Cluster>,
    _mock: (TcpListener, UdpSocket),
}

impl<'a> Stage<'a> {
    /// Starts three servers and two client agents in the calling thread's network namespace.
    pub(super) fn start(setup: &Setup, plan: &'a Plan, stop: &'a (dyn Fn() -> bool + Sync)) -> Result<Self> {
        let setup = Setup {
            servers: SERVERS,
            clients: 2,
            spaces: false,
            subnet: Some([127, 0, 1]),
            raft_multiplier: DEFAULT_MULTIPLIER,
            ..setup.clone()
        };
        let cluster = Cluster::new(&setup, "")?;
        let issued = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
        let (cert_file, key_file) = (setup.dir.join("https.pem"), setup.dir.join("https-key.pem"));
        std::fs::write(&cert_file, issued.cert.pem())?;
        std::fs::write(&key_file, issued.signing_key.serialize_pem())?;
        let https = format!(
            "tls {{ https {{ cert_file = \"{}\" key_file = \"{}\" }} }}\n",
            cert_file.display(),
            key_file.display()
        );
        let mut stage = Self {
            plan,
            cluster,
            certificate: issued.cert,
            https: if plan.transport == Transport::Http { String::new() } else { https },
            target: if plan.target == Target::Client { SERVERS } else { 0 },
            stop,
            lost: None,
            _mock: (TcpListener::bind(MOCK)?, UdpSocket::bind(MOCK)?),
        };
        stage.start_agents()?;
        stage.cluster.wait_ready(stop)?;
        stage.cluster.wait_voters(0, stop)?;
        stage.place_leader()?;
        if plan.load.names() == Some(Names::LostDatacenter) {
            stage.lost = Some(stage.second_datacenter(&setup)?);
        }
        Ok(stage)
    }

    pub(super) fn flooded(&self) -> &Server {
        self.cluster.agent(self.target)
    }

    pub(super) fn address(&self, n: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.cluster.agent(n).http().ip(), port)
    }

    fn start_agents(&self) -> Result<()> {
        let all = sched_getaffinity(None)?;
        let mut one = CpuSet::new();
        one.set((0..CpuSet::MAX_CPU).find(|core| all.is_set(*core)).context("no core is available")?);
        for (n, agent) in self.cluster.agents().enumerate() {
            agent.set_settings(&self.settings(n, ""))?;
            // The agent inherits the affinity, and sizes its thread pools by it.
            sched_setaffinity(None, if self.plan.is_pinned && n == self.target { &one } else { &all })?;
            self.cluster.start(n)?;
        }
        Ok(sched_setaffinity(None, &all)?)
    }

    /// The settings of agent `n`. They restore the defaults that other runs change.
    fn settings(&self, n: usize, limits: &str) -> String {
        let is_server = n < SERVERS;
        let recursors = match self.plan.load.names() {
            Some(Names::SilentRecursor) => vec![MOCK.into()],
            Some(Names::LoopingRecursors) if n == self.target => {
                [1, 2].map(|n| self.address(n, DNS_PORT)).into()
            }
            Some(Names::LoopingRecursors) => vec![self.address(self.target, DNS_PORT)],
            _ => Vec::new(),
        };
        let recursors: Vec<_> = recursors.iter().map(SocketAddr::to_string).collect();
        let wan = if is_server { 8302 } else { -1 };
        let https = if self.https.is_empty() { -1 } else { i32::from(HTTPS_PORT) };
        let mut text = format!(
            "ports {{ dns = {DNS_PORT} grpc = {GRPC_PORT} serf_wan = {wan} https = {https} }}\nrecursors = {recursors:?}\n\
             limits {{ http_max_conns_per_client = {CONNECTIONS_PER_ADDRESS} {limits} }}\nconnect {{ enabled = true }}\n"
        );
        if is_server {
            text += "raft_snapshot_threshold = 16384\nraft_snapshot_interval = \"30s\"\nraft_trailing_logs = 10240\n";
        }
        if self.plan.has_acls {
            let token =
                if is_server { format!("initial_management = {MANAGEMENT:?}") } else { String::new() };
            text += &format!("acl {{ enabled = true default_policy = \"allow\" tokens {{ {token} }} }}\n");
        }
        text + &self.https
    }

    /// Makes the flooded server the leader or a follower, as planned.
    fn place_leader(&self) -> Result<()> {
        let wanted = usize::from(self.plan.target == Target::Follower);
        self.wait(|| {
            let leader = self.cluster.leader().context("there is no leader")?;
            if self.plan.target == Target::Client || (leader == 0) == (wanted == 0) {
                return Ok(());
            }
            let id = self.json(wanted, &Request::get("/v1/agent/self"))?["Config"]["NodeID"].clone();
            let path = format!("/v1/operator/raft/transfer-leader?id={}", id.as_str().unwrap_or_default());
            self.send(leader, &Request::new("POST", path, ""))?;
            bail!("server{} still leads", leader + 1)
        })
    }

    fn second_datacenter(&self, setup: &Setup) -> Result<Cluster> {
        let dir = setup.dir.join("dc2");
        let setup = Setup { servers: 1, clients: 0, subnet: Some([127, 0, 2]), dir, ..setup.clone() };
        let join: Vec<_> = (0..SERVERS).map(|n| self.address(n, 8302).to_string()).collect();
        let settings =
            format!("datacenter = \"dc2\"\nports {{ serf_wan = 8302 }}\nretry_join_wan = {join:?}\n");
        let cluster = Cluster::new(&setup, &settings)?;
        cluster.start_all()?;
        for n in 0..SERVERS {
            self.wait(|| self.send(n, &Request::get("/v1/catalog/nodes?dc=dc2")))?;
        }
        Ok(cluster)
    }

    /// Makes the changes that would hinder the preparation: enforces the rate limits, and silences the second datacenter.
    pub(super) fn arm(&self) -> Result<()> {
        if self.plan.has_rate_limits {
            for (n, server) in self.cluster.servers.iter().enumerate() {
                server.set_settings(&self.settings(n, RATE_LIMITS))?;
                self.send(n, &Request::new("PUT", "/v1/agent/reload".to_owned(), ""))?;
            }
        }
        self.lost.as_ref().map_or(Ok(()), |lost| lost.agent(0).signal(Signal::STOP))
    }

    /// Sends a request to agent `n` with all permissions, and returns the body of its 200 response.
    pub(super) fn send(&self, n: usize, request: &Request) -> Result<Vec<u8>> {
        self.send_on(&mut Client::new(self.cluster.agent(n).http(), TIMEOUT), request)
    }

    pub(super) fn send_on(&self, client: &mut Client, request: &Request) -> Result<Vec<u8>> {
        let mut request = request.clone();
        if self.plan.has_acls {
            request = request.with(&format!("token={MANAGEMENT}"));
        }
        match client.send(&request.method, &request.target, &request.body) {
            Reply::Response { status: 200, body, .. } => Ok(body),
            failed => {
                bail!("{} {:.80}: {:.300}", request.method, request.target, format!("{:?}", failed.done()))
            }
        }
    }

    pub(super) fn json(&self, n: usize, request: &Request) -> Result<Value> {
        Ok(serde_json::from_slice(&self.send(n, request)?)?)
    }

    /// Sends writes to the flooded agent, several at a time.
    pub(super) fn store(&self, writes: &[Request]) -> Result<()> {
        let write = |first: usize| {
            let mut client = Client::new(self.flooded().http(), TIMEOUT);
            writes.iter().skip(first).step_by(WRITERS).try_for_each(|request| {
                ensure!(!(self.stop)(), "interrupted");
                // An agent may refuse a part of so many writes.
                self.wait(|| self.send_on(&mut client, request).map(drop))
            })
        };
        thread::scope(|scope| {
            let writers: Vec<_> = (0..WRITERS).map(|first| scope.spawn(move || write(first))).collect();
            writers.into_iter().try_for_each(joined)
        })
    }

    pub(super) fn wait<T>(&self, step: impl FnMut() -> Result<T>) -> Result<T> {
        eventually(TIMEOUT, self.stop, step)
    }
}

/// Waits for a thread's result.
pub(super) fn joined<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_panic| anyhow!("a thread of the run panicked"))?
}
