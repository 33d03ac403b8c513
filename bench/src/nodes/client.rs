//! Simulates the RPC requests of one client agent and its applications.

use super::server::Server;
use anyhow::{Context, Result, bail};
use rpc::{
    Pool,
    message::{DeskRequest, Request, Response},
};
use runtime::{Tasks, TokioNet};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::watch;
use types::{
    SecretToken, Str, Tenancy,
    acl::AclQuery,
    command::{Command, CommandResponse, KvOp, Register},
    coordinate::CoordinateRow,
    query::{Consistency, Query, QueryOptions, QueryResponse, QueryResult},
    record::{HealthCheck, NodeService, Weights},
};

/// A description of the load, printed with the results.
pub const DESCRIPTION: &str = "\
One process stands in for all client agents. Each has its own TLS connection, its own ACL token, and a node with 10 services and 11 checks.
A service has 20 instances. Each node holds 12 blocking queries: on 10 services with 20 watchers each, and on one service and one key that all watch.
It also sends keepalive pings, coordinates and anti-entropy reads at an agent's rates, resolves its token every 30 s, and updates a check every 5 minutes.
There is no gossip and no Raft replication.
";

/// Number of nodes in a group. All nodes of a group run the same services.
pub const INSTANCES: usize = 20;
/// The key that all nodes watch.
pub const KEY: &str = "settings";
/// Number of services per node.
const SERVICES: usize = 10;
/// The default wait time of a blocking query.
const WAIT: Duration = Duration::from_secs(300);

/// The name of node `i`.
pub fn node_name(i: usize) -> String {
    format!("node-{i}")
}

/// The token of node `i`.
pub fn token(i: usize) -> String {
    format!("0de50000-0000-4000-8001-{i:012}")
}

/// The service names of node `i`.
pub fn services(i: usize) -> impl Iterator<Item = String> {
    (0..SERVICES).map(move |slot| service_name(i / INSTANCES, slot))
}

fn service_name(group: usize, slot: usize) -> String {
    format!("app-{group}-{slot}")
}

/// The data that a blocking query watches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The health of service number `slot` in the node group `group`.
    Service { group: usize, slot: usize },
    /// The key that all nodes watch, [`KEY`].
    Key,
}

impl Subject {
    /// The service that all nodes watch.
    pub const POPULAR: Self = Self::Service { group: 0, slot: 0 };

    /// Returns a node that is allowed to change this subject.
    pub fn writer(self) -> usize {
        match self {
            Self::Service { group, .. } => group * INSTANCES,
            Self::Key => 0,
        }
    }

    /// The number of blocking queries on this subject.
    pub fn watchers(self, nodes: usize) -> usize {
        match self {
            Self::POPULAR => nodes + INSTANCES,
            Self::Service { .. } => INSTANCES,
            Self::Key => nodes,
        }
    }

    fn query(self) -> Query {
        let tenancy = Tenancy::default();
        match self {
            Self::Service { group, slot } => Query::ServiceHealth {
                tenancy,
                peer: Default::default(),
                service: service_name(group, slot).as_str().into(),
                lookup: Default::default(),
                tags: Vec::new(),
                passing_only: false,
            },
            Self::Key => Query::KvGet { tenancy, key: KEY.into() },
        }
    }
}

/// A request that every client agent sends periodically.
#[derive(Clone, Copy)]
pub enum Chore {
    /// Anti-entropy's comparison with the catalog.
    Compare,
    /// A network coordinate update.
    Coordinate,
    /// Resolving the token, when the agent's cached permissions expire.
    ResolveToken,
    /// Syncing a check's new output, which an agent does every `check_update_interval`.
    CheckOutput,
}

/// Counts the blocking queries that have seen the benchmark's latest change. Each change has a sequence number, called its round.
#[derive(Default)]
pub struct Progress {
    round: AtomicU64,
    count: watch::Sender<usize>,
}

impl Progress {
    /// Resets the count of notified queries for the next change, and returns the new round number.
    pub fn next_round(&self) -> u64 {
        self.count.send_replace(0);
        self.round.fetch_add(1, Relaxed) + 1
    }

    /// Waits until `wanted` queries have reported their first response or the current change.
    pub async fn reached(&self, wanted: usize, limit: Duration) -> Result<()> {
        let mut count = self.count.subscribe();
        let waited = tokio::time::timeout(limit, count.wait_for(|count| *count >= wanted)).await;
        waited.with_context(|| format!("{} of {wanted} queries have returned", *self.count.borrow()))??;
        Ok(())
    }

    fn report(&self) {
        self.count.send_modify(|count| *count += 1);
    }
}

/// One simulated client agent.
pub struct Client {
    index: usize,
    nodes: usize,
    address: Ipv4Addr,
    token: SecretToken,
    server: SocketAddr,
    pool: Pool,
}

impl Client {
    /// Creates node `index` of `nodes`. It connects on its first request, from its own loopback address.
    pub fn new(index: usize, nodes: usize, server: &Server, tasks: &Tasks) -> Self {
        let address = Ipv4Addr::new(127, 1, (index / 250) as u8, (index % 250) as u8 + 1);
        let pool =
            Pool::new(Arc::new(TokioNet), server.client_tls.clone(), Some(address.into()), tasks.clone());
        Self { index, nodes, address, token: SecretToken::new(token(index)), server: server.rpc, pool }
    }

    /// Registers the node and its services, like an agent's first anti-entropy sync.
    pub async fn register(&self) -> Result<()> {
        self.perform(Chore::Compare).await?;
        // Register a stand-in for `serfHealth`. With the real check ID, the leader would remove this node for not being a gossip member.
        let alive = HealthCheck {
            node: node_name(self.index).as_str().into(),
            check_id: "agent".into(),
            name: "Agent".into(),
            status: "passing".into(),
            output: "Agent alive and reachable".into(),
            ..HealthCheck::default()
        };
        let instances = services(self.index).enumerate().map(|(slot, name)| {
            let service = NodeService {
                id: name.as_str().into(),
                service: name.as_str().into(),
                tags: Some(vec!["v1".into()]),
                port: 8000 + slot as i64,
                weights: Weights { passing: 1, warning: 1 },
                ..NodeService::default()
            };
            self.registration(Some(service), self.check(slot, "passing", "TCP connect: Success".into()))
        });
        self.write(Command::Batch([self.registration(None, alive)].into_iter().chain(instances).collect()))
            .await
    }

    /// Returns the services and keys that the node's applications watch. Each application calls a service of another node group.
    pub fn subjects(&self) -> impl Iterator<Item = Subject> {
        let (own, groups) = (self.index / INSTANCES, self.nodes / INSTANCES);
        let upstreams =
            (0..SERVICES).map(move |slot| Subject::Service { group: (own + 1 + slot) % groups, slot });
        upstreams.chain([Subject::POPULAR, Subject::Key])
    }

    /// Repeats a blocking query until it fails. Notifies `progress` of the first response, and of each benchmark write that the query sees.
    pub async fn watch(self: Arc<Self>, subject: Subject, progress: Arc<Progress>) -> Result<()> {
        let mut min_index = self.read(subject.query(), QueryOptions::default()).await?.meta.index;
        progress.report();
        // Randomize the first wait, so that the queries time out at a steady rate.
        let (mut wait, mut seen) = (WAIT.mul_f64(rand::random()).max(Duration::from_millis(1)), 0);
        loop {
            let options = QueryOptions { min_index, max_wait: Some(wait), ..QueryOptions::default() };
            let response = self.read(subject.query(), options).await?;
            (min_index, wait) = (response.meta.index, WAIT);
            let round = match &response.result {
                QueryResult::Kv(entry) => entry.as_ref().map(|entry| entry.flags),
                QueryResult::ServiceHealth(rows) if rows.len() == INSTANCES => rows
                    .iter()
                    .flat_map(|row| &row.checks)
                    .filter_map(|check| check.output.parse().ok())
                    .max(),
                _ => bail!("{}: a response lacks instances", node_name(self.index)),
            };
            if let Some(round) = round.filter(|round| *round > seen) {
                seen = round;
                progress.report();
            }
        }
    }

    /// Changes the subject by failing a check or writing the key. The written data includes `round`.
    pub async fn change(&self, subject: Subject, round: u64) -> Result<()> {
        self.write(match subject {
            Subject::Service { slot, .. } => {
                self.registration(None, self.check(slot, "critical", round.to_string().into()))
            }
            Subject::Key => {
                let op = KvOp::Set { key: KEY.into(), value: vec![b'x'; 256].into(), flags: round };
                Command::Kv { tenancy: Tenancy::default(), op }
            }
        })
        .await
    }

    /// Returns the node's periodic requests and their mean intervals. As on a real agent, the intervals scale with the datacenter's size.
    pub fn chores(&self) -> [(Chore, Duration); 4] {
        let coordinates = Duration::from_secs(15).max(Duration::from_secs_f64(self.nodes as f64 / 64.0));
        [
            (Chore::Compare, local::full_sync_delay(self.nodes, 0.5)),
            (Chore::Coordinate, coordinates.mul_f64(1.5)),
            (Chore::ResolveToken, Duration::from_secs(30)),
            (Chore::CheckOutput, Duration::from_secs(300)),
        ]
    }

    /// Sends a periodic request at its interval, after a random initial delay, until it fails.
    pub async fn repeat(self: Arc<Self>, (chore, interval): (Chore, Duration)) -> Result<()> {
        tokio::time::sleep(interval.mul_f64(rand::random())).await;
        loop {
            self.perform(chore).await?;
            tokio::time::sleep(interval).await;
        }
    }

    async fn perform(&self, chore: Chore) -> Result<()> {
        let (tenancy, node) = (Tenancy::default(), node_name(self.index).as_str().into());
        match chore {
            Chore::Compare => {
                self.read(Query::NodeState { tenancy, node }, QueryOptions::default()).await.map(drop)
            }
            Chore::Coordinate => {
                let mut row = CoordinateRow { node, ..CoordinateRow::default() };
                row.coordinate.vec[0] = rand::random::<f64>() / 1e3;
                let request = DeskRequest::Coordinate(row);
                self.call(&Request::Desk { datacenter: None, token: self.token.clone(), request })
                    .await
                    .map(drop)
            }
            Chore::ResolveToken => {
                let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
                self.read(Query::Acl(AclQuery::Resolve), options).await.map(drop)
            }
            Chore::CheckOutput => {
                // Skip the node's first service, because the latency measurement changes that service's check.
                let output = format!("HTTP GET /health: 200 OK in {} us", rand::random::<u16>());
                let check = self.check(rand::random_range(1..SERVICES), "passing", output.into());
                self.write(self.registration(None, check)).await
            }
        }
    }

    fn check(&self, slot: usize, status: &str, output: Str) -> HealthCheck {
        let service = service_name(self.index / INSTANCES, slot);
        HealthCheck {
            node: node_name(self.index).as_str().into(),
            check_id: format!("service:{service}").as_str().into(),
            name: format!("Service '{service}' check").into(),
            status: status.into(),
            output,
            service_id: service.as_str().into(),
            service_name: service.as_str().into(),
            kind: "http".into(),
            ..HealthCheck::default()
        }
    }

    fn registration(&self, service: Option<NodeService>, check: HealthCheck) -> Command {
        let address = Str::from(self.address.to_string());
        let tagged = ["lan", "lan_ipv4", "wan", "wan_ipv4"].map(|tag| (Str::from(tag), address.clone()));
        Command::Register(Box::new(Register {
            datacenter: "dc1".into(),
            id: format!("0de50000-0000-4000-8002-{:012}", self.index).into(),
            node: node_name(self.index).as_str().into(),
            address,
            tagged_addresses: Some(tagged.into_iter().collect()),
            service: service.map(Box::new),
            checks: vec![check],
            ..Register::default()
        }))
    }

    async fn call(&self, request: &Request) -> Result<Response> {
        self.pool.call(self.server, None, request).await.with_context(|| node_name(self.index))
    }

    async fn read(&self, query: Query, options: QueryOptions) -> Result<QueryResponse> {
        let options = QueryOptions { token: self.token.clone(), ..options };
        match self.call(&Request::Query { query, options }).await? {
            Response::Query(response) => Ok(response),
            other => bail!("unexpected response {other:?}"),
        }
    }

    async fn write(&self, command: Command) -> Result<()> {
        match self
            .call(&Request::Submit { datacenter: None, token: self.token.clone(), command, hops: 0 })
            .await?
        {
            Response::Submit(_, CommandResponse::Refused(why)) => bail!("a write was refused: {why}"),
            Response::Submit(..) => Ok(()),
            other => bail!("unexpected response {other:?}"),
        }
    }
}
