//! Plans the catalog writes that reconcile a node with its gossip member.

use std::net::IpAddr;
use types::{
    CheckId, DatacenterName, NodeName, ServiceId, ServiceName, Str,
    command::Command,
    member::{Member, MemberStatus, ServerInfo},
    names::SERVER_SERVICE,
    query::NodeState,
    record::{HealthCheck, Map, Node, NodeService, RaftIndex, SERF_HEALTH, Weights, status},
    txn::{RowVerb, TxnOp},
};

const CHECK_NAME: &str = "Serf Health Status";
const ALIVE: &str = "Agent alive and reachable";
const FAILED: &str = "Agent not live or unreachable";

/// Plans the write that reconciles a member's node, or returns `None` if it is up to date.
///
/// For a live member, the node gets the member's ID and address, a passing `serfHealth` check and, for a server, the `consul`
/// service. For a failed member, the check turns critical. A member that left is deregistered, unless it is `own_node`.
///
/// Data that the agent registered is preserved. The write is a check-and-set against `rows`, because agents write the node
/// concurrently. If it is rejected, plan again.
pub fn plan_member(
    member: &Member,
    rows: &NodeState,
    datacenter: &DatacenterName,
    own_node: &str,
) -> Option<Command> {
    let ops = match member.status {
        MemberStatus::Alive | MemberStatus::Leaving => alive(member, rows, datacenter),
        MemberStatus::Left if rows.node.as_ref().is_some_and(|n| is_node_of(n, member)) => {
            return deregister(rows, own_node);
        }
        // A member that left gets here only if the catalog node with its name has another node ID. That node belongs to another machine, so
        // it is not deregistered.
        MemberStatus::Failed | MemberStatus::Left => failed(member, rows),
        MemberStatus::None => Vec::new(),
    };
    let datacenter = rows.node.as_ref().map_or(datacenter, |n| &n.datacenter).clone();
    (!ops.is_empty()).then_some(Command::Txn { datacenter, ops })
}

/// Returns the log message for a write from [`plan_member`], or `None` if the member's health is unchanged.
pub(crate) fn change(write: &Command) -> Option<&'static str> {
    let Command::Txn { ops, .. } = write else { return None };
    ops.iter().rev().find_map(|op| match op {
        TxnOp::Check { verb: RowVerb::Set, check } if check.check_id.as_str() == SERF_HEALTH => {
            Some(match check.status.as_str() {
                _ if api::awaited::is_output(&check.output) => {
                    "node has no member, keeping it for the grace period"
                }
                status::PASSING => "member joined, marking health alive",
                _ => "member failed, marking health critical",
            })
        }
        TxnOp::Node { verb: RowVerb::DeleteCas, .. } if ops.len() == 1 => Some("deregistering member"),
        _ => None,
    })
}

/// Builds the command after which a node without a member no longer claims that its agent is alive. Its status stays, and so do its locks.
pub(crate) fn announce(rows: &NodeState, deadline_ms: u64) -> Option<Command> {
    let (node, output) = (rows.node.as_deref()?, api::awaited::output(deadline_ms));
    let serf = rows.checks.iter().find(|check| check.check_id.as_str() == SERF_HEALTH)?;
    (serf.status == status::PASSING && serf.output != output).then(|| Command::Txn {
        datacenter: node.datacenter.clone(),
        ops: vec![write(node.clone()), write_check(node, status::PASSING, &output)],
    })
}

/// Builds the command that deregisters a node whose gossip member left or was reaped. Never removes `own_node`.
pub(crate) fn deregister(rows: &NodeState, own_node: &str) -> Option<Command> {
    let node = rows.node.as_ref().filter(|n| !n.name.eq_ignore_ascii_case(own_node))?;
    let remove = TxnOp::Node { verb: RowVerb::DeleteCas, node: Box::new(Node::clone(node)) };
    Some(Command::Txn { datacenter: node.datacenter.clone(), ops: vec![remove] })
}

/// Whether the node's ID is compatible with the member's. Manually registered nodes may have no ID.
pub(crate) fn is_node_of(node: &Node, member: &Member) -> bool {
    has_id(node, member.tag("id"))
}

/// Whether the node's ID matches `id`. An empty ID matches any.
pub(crate) fn has_id(node: &Node, id: &str) -> bool {
    node.id.is_empty() || id.is_empty() || node.id.eq_ignore_ascii_case(id)
}

fn alive(member: &Member, rows: &NodeState, datacenter: &DatacenterName) -> Vec<TxnOp> {
    let service = member.server().filter(|s| s.datacenter == *datacenter).map(|s| server_service(member, &s));
    let Some(node) = rows.node.as_deref() else {
        let node = new_node(member);
        let passing = write_check(&node, status::PASSING, ALIVE);
        let mut ops = vec![write(node)];
        ops.extend(service.map(|s| write_service(&member.name, s)));
        ops.push(passing);
        return ops;
    };
    let ip = member.addr.ip();
    let moved = node.address.parse::<IpAddr>().ok() != Some(ip);
    let (mut ops, mut passes) = (Vec::new(), false);
    let mut services = rows.services.as_slice();
    if is_node_of(node, member) {
        ops.push(write(if moved { at_address(node, ip) } else { node.clone() }));
        passes = has_status(rows, status::PASSING);
    } else if moved {
        // A different machine took over the name. Recreate the node, to drop the old machine's services and release its locks.
        ops.push(TxnOp::Node { verb: RowVerb::DeleteCas, node: Box::new(node.clone()) });
        ops.push(write(new_node(member)));
        services = &[];
    } else {
        // A new node ID at the same address means that the machine lost its disk. Keep the node's services until the agent syncs, since
        // they may still be running.
        ops.push(write(node.clone()));
        // Delete the `serfHealth` check first, because the catalog does not let a new node ID take over the name of a node whose check is
        // passing.
        ops.push(TxnOp::Check { verb: RowVerb::Delete, check: Box::new(check(node, "", "")) });
        let node = Node { id: Str::new(member.tag("id")), ..node.clone() };
        ops.push(TxnOp::Node { verb: RowVerb::Set, node: Box::new(node) });
    }
    if member.server().is_none() {
        // Remove a former server's `consul` service.
        // It is recognized by its `raft_version` metadata, so a user's service with that ID is kept.
        let is_server_service = |s: &NodeService| {
            s.id.as_str() == SERVER_SERVICE
                && s.meta.as_ref().is_some_and(|meta| meta.contains_key("raft_version"))
        };
        ops.extend(services.iter().filter(|s| is_server_service(s)).map(|s| TxnOp::Service {
            verb: RowVerb::Delete,
            node: node.name.clone(),
            service: Box::new(NodeService::clone(s)),
        }));
    }
    let service = service.filter(|wanted| {
        !services.iter().any(|s| {
            s.id == wanted.id
                && s.service == wanted.service
                && s.port == wanted.port
                && s.meta == wanted.meta
                && s.address == wanted.address
                && s.tags.as_deref().unwrap_or_default().is_empty()
        })
    });
    ops.extend(service.map(|s| write_service(&node.name, s)));
    if !passes {
        ops.push(write_check(node, status::PASSING, ALIVE));
    }
    // The first operation rewrites the node, which changes nothing unless its address moved. If that is the only operation, no write is
    // needed.
    if ops.len() == 1 && !moved { Vec::new() } else { ops }
}

fn failed(member: &Member, rows: &NodeState) -> Vec<TxnOp> {
    let Some(node) = rows.node.as_deref() else { return Vec::new() };
    let checked = rows.checks.iter().any(|c| c.check_id.as_str() == SERF_HEALTH);
    if has_status(rows, status::CRITICAL) || (!checked && !is_node_of(node, member)) {
        return Vec::new();
    }
    vec![write(node.clone()), write_check(node, status::CRITICAL, FAILED)]
}

fn has_status(rows: &NodeState, wanted: &str) -> bool {
    let mut serf = rows.checks.iter().filter(|c| c.check_id.as_str() == SERF_HEALTH);
    serf.any(|c| c.status == wanted && !api::awaited::is_output(&c.output))
}

/// Builds a check-and-set write of a node. If the node is unchanged, the operation only makes the transaction fail on a concurrent change.
fn write(node: Node) -> TxnOp {
    TxnOp::Node { verb: RowVerb::Cas, node: Box::new(node) }
}

fn write_service(node: &str, service: NodeService) -> TxnOp {
    TxnOp::Service { verb: RowVerb::Set, node: NodeName::new(node), service: Box::new(service) }
}

fn write_check(node: &Node, status: &str, output: &str) -> TxnOp {
    TxnOp::Check { verb: RowVerb::Set, check: Box::new(check(node, status, output)) }
}

/// Returns the tagged addresses that can be derived from the gossip address.
fn lan_addresses(ip: IpAddr) -> [(Str, Str); 2] {
    let family = if ip.is_ipv4() { "lan_ipv4" } else { "lan_ipv6" };
    ["lan", family].map(|tag| (tag.into(), Str::from(ip.to_string())))
}

/// Builds the node for a member whose agent has not registered yet.
fn new_node(member: &Member) -> Node {
    let ip = member.addr.ip();
    let meta = Map::from([
        ("consul-network-segment".into(), Str::default()),
        ("consul-version".into(), version(member.tag("build"))),
    ]);
    Node {
        id: Str::new(member.tag("id")),
        name: NodeName(member.name.clone()),
        address: Str::from(ip.to_string()),
        tenancy: member.tenancy(),
        tagged_addresses: Some(Map::from(lan_addresses(ip))),
        meta: Some(meta),
        // Index 0 makes the check-and-set require that the node does not exist.
        index: RaftIndex::default(),
        ..Node::default()
    }
}

/// Returns the node at a new address, without its stale tagged addresses. The agent's next sync fills in the missing addresses.
fn at_address(node: &Node, ip: IpAddr) -> Node {
    let mut tagged = node.tagged_addresses.clone().unwrap_or_default();
    tagged.retain(|tag, address| !tag.starts_with("lan") && *address != node.address);
    tagged.extend(lan_addresses(ip));
    Node { address: Str::from(ip.to_string()), tagged_addresses: Some(tagged), ..node.clone() }
}

/// Extracts the version from a member's `build` tag, which has the form `version:revision`.
fn version(build: &str) -> Str {
    Str::new(build.split(':').next().unwrap_or_default())
}

fn check(node: &Node, status: &str, output: &str) -> HealthCheck {
    HealthCheck {
        node: node.name.clone(),
        tenancy: node.tenancy.clone(),
        check_id: CheckId::new(SERF_HEALTH),
        name: CHECK_NAME.into(),
        status: status.into(),
        output: output.into(),
        ..HealthCheck::default()
    }
}

fn server_service(member: &Member, server: &ServerInfo) -> NodeService {
    let or_zero = |tag: &str| Str::new(if member.tag(tag).is_empty() { "0" } else { member.tag(tag) });
    let flag = |on: bool| Str::new(if on { "true" } else { "false" });
    let meta = Map::from([
        ("raft_version".into(), "3".into()),
        ("serf_protocol_current".into(), "2".into()),
        ("serf_protocol_min".into(), "1".into()),
        ("serf_protocol_max".into(), "5".into()),
        ("version".into(), version(&server.build)),
        ("non_voter".into(), flag(member.tag("nonvoter") == "1")),
        ("read_replica".into(), flag(server.read_replica)),
        ("grpc_port".into(), or_zero("grpc_port")),
        ("grpc_tls_port".into(), or_zero("grpc_tls_port")),
    ]);
    NodeService {
        id: ServiceId::new(SERVER_SERVICE),
        service: ServiceName::new(SERVER_SERVICE),
        tags: Some(Vec::new()),
        meta: Some(meta),
        port: i64::from(server.rpc_addr.port()),
        weights: Weights::default(),
        ..NodeService::default()
    }
}
