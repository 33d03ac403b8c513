//! Rows of the catalog, digested once so that answers can be made from them many times.

use crate::{
    address,
    address::Target,
    config::{DnsConfig, Zone},
    name::Name,
    plan::{Lookup, LookupKind},
    reverse::address_hex,
    text::meta_txt,
};
use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};
use types::{
    Denial, RequestError, Str, Tenancy,
    minimum::{self, Share},
    names::fold,
    query::QueryResult,
    record::{CheckServiceNode, Node, status},
    service_ports,
};

/// What the catalog said to a lookup.
#[derive(Debug)]
pub enum View {
    /// No such thing: `NXDOMAIN`.
    NotFound,
    /// An empty non-terminal: `NOERROR` without records.
    NonTerminal,
    /// It could not be asked: `SERVFAIL`.
    Failed,
    /// An instance may be returned despite its checks, depending on the whole service and on the sameness group.
    Undecided {
        /// The service's partition and namespace.
        owner: Tenancy,
        /// Whether a healthy instance was found too.
        has_healthy: bool,
    },
    /// A node.
    Node(Box<NodeView>),
    /// At least one instance that is healthy, or that a minimum keeps.
    Service(ServiceView),
    /// Virtual IP, if the service has one.
    Virtual(Option<Ipv4Addr>),
    /// Name of the address, if it has one.
    Reverse(Option<Name>),
    /// Healthy servers.
    Servers(Vec<ServerView>),
}

/// A node.
#[derive(Debug)]
pub struct NodeView {
    pub(crate) choice: address::Choice,
    pub(crate) txt: Vec<Box<[u8]>>,
}

/// A server for NS answers.
#[derive(Debug)]
pub struct ServerView {
    /// Lower-cased labels left of the domain.
    pub(crate) prefix: Box<[u8]>,
    pub(crate) address: Option<IpAddr>,
}

/// Addresses of one family, an entry for each instance that has one.
#[derive(Debug)]
pub(crate) struct Addresses<A> {
    pub all: Vec<A>,
    /// Number of different ones.
    pub distinct: usize,
}

impl<A: Copy + Eq + std::hash::Hash> Addresses<A> {
    fn new(all: Vec<A>) -> Self {
        let distinct = all.iter().collect::<HashSet<_>>().len();
        Self { all, distinct }
    }
}

/// Instances of a service.
#[derive(Debug)]
pub struct ServiceView {
    pub(crate) v4: Addresses<Ipv4Addr>,
    pub(crate) v6: Addresses<Ipv6Addr>,
    pub(crate) any: Addresses<IpAddr>,
    /// Host names of instances that have one, for each group of types those without an address there.
    pub(crate) hosts: Vec<Name>,
    pub(crate) instances: Vec<Instance>,
    /// Number of different SRV records.
    pub(crate) distinct_srv: usize,
    pub(crate) ttl: u32,
    /// The order means something.
    pub(crate) sorted: bool,
    /// Found by a prepared query, which may depend on who asks.
    pub(crate) prepared: bool,
}

/// One instance as SRV needs it.
#[derive(Debug)]
pub(crate) struct Instance {
    pub target: SrvTarget,
    /// Instances with the same number give the same record.
    pub identity: u32,
    pub port: u16,
    pub weight: u16,
    /// `<node>.node.<dc>`: owner of the node's metadata.
    pub node: Arc<[u8]>,
    pub txt: Arc<[Box<[u8]>]>,
}

#[derive(Debug)]
pub(crate) enum SrvTarget {
    /// The node's own name, with its address.
    Node(IpAddr),
    /// `<hex>.addr.<dc>`
    Hex(Box<[u8]>, IpAddr),
    Host(Name),
}

/// The address of a named port; [`View::NotFound`] if the service has sidecars and none of them has named ports.
fn virtual_port(sidecars: &[CheckServiceNode], port: &Str) -> View {
    let names = service_ports::selectable_names(sidecars);
    if names.is_empty() && !sidecars.is_empty() {
        return View::NotFound;
    }
    let service = sidecars
        .iter()
        .find_map(|row| row.service.tagged_addresses.as_ref()?.get("consul-virtual")?.address.parse().ok());
    View::Virtual(service.and_then(|service| service_ports::virtual_addresses(service, names).remove(port)))
}

impl View {
    /// Digests the answer to `lookup`.
    pub fn new(
        lookup: &Lookup,
        result: Result<QueryResult, RequestError>,
        zone: &Zone,
        config: &DnsConfig,
    ) -> Self {
        match Self::of_rows(lookup, result, zone, config) {
            Self::NotFound if lookup.ends_in_non_terminal(config) => Self::NonTerminal,
            view => view,
        }
    }

    fn non_terminal_if(exists: bool) -> Self {
        if exists { Self::NonTerminal } else { Self::NotFound }
    }

    fn of_rows(
        lookup: &Lookup,
        result: Result<QueryResult, RequestError>,
        zone: &Zone,
        config: &DnsConfig,
    ) -> Self {
        let result = match result {
            Ok(result) => result,
            Err(RequestError::NoPathToDatacenter) => return Self::NotFound,
            // A token that nobody knows says nothing of what there is.
            Err(error @ RequestError::PermissionDenied(_))
                if lookup.kind != LookupKind::Virtual
                    && !Denial::of(&error).is_some_and(Denial::is_unauthenticated) =>
            {
                return Self::NotFound;
            }
            Err(_) => return Self::Failed,
        };
        match (&lookup.kind, result) {
            (LookupKind::Node, QueryResult::NodeServices(None)) => Self::NotFound,
            (LookupKind::Node, QueryResult::NodeServices(Some((node, _)))) => {
                let choice = address::of_node(&node, foreign(zone, &node));
                Self::Node(Box::new(NodeView { choice, txt: node_txt(&node) }))
            }
            (LookupKind::Service(name), QueryResult::ServiceHealth(rows)) => {
                Self::service(lookup, name, None, &rows, zone, config)
            }
            (LookupKind::ServicePort { service, port }, QueryResult::ServiceHealth(rows)) => {
                Self::service(lookup, service, Some(port), &rows, zone, config)
            }
            (LookupKind::Prepared, QueryResult::Executed(found)) => match &found.query {
                _ if !found.error.is_empty() => Self::Failed,
                Some(query) if !found.nodes.is_empty() => {
                    // The query has chosen them; here only their weight matters.
                    let port = |row: &CheckServiceNode| address::port(&row.service, foreign(zone, &row.node));
                    let rows: Vec<_> =
                        found.nodes.iter().map(|row| (row, weight_of_any(row), port(row))).collect();
                    let ttl = match query.dns_ttl.as_str() {
                        "" => config.service_ttl.seconds(&query.service.service.to_lowercase()),
                        _ => u32::try_from(query.dns_ttl_ns.max(0) / 1_000_000_000).unwrap_or(u32::MAX),
                    };
                    let view = ServiceView::new(&rows, zone, ttl);
                    Self::Service(ServiceView { sorted: found.sorted, prepared: true, ..view })
                }
                _ => Self::NotFound,
            },
            (LookupKind::NonTerminal, QueryResult::NodeServices(_)) => Self::NonTerminal,
            (LookupKind::NonTerminal, QueryResult::Nodes(imported)) => {
                Self::non_terminal_if(!imported.is_empty())
            }
            (LookupKind::TagSuffix(tag), QueryResult::ServiceHealth(rows)) => {
                let suffix = format!(".{tag}");
                let healthy = rows.iter().filter(|row| weight(row, config.only_passing).is_some());
                let mut tags = healthy.flat_map(|row| row.service.tags.iter().flatten());
                Self::non_terminal_if(tags.any(|tag| fold(tag).ends_with(&suffix)))
            }
            (LookupKind::Servers, QueryResult::ServiceHealth(rows)) => {
                let rows = rows.iter().filter(|row| weight(row, config.only_passing).is_some());
                Self::Servers(rows.filter_map(|row| server(row, zone)).collect())
            }
            (LookupKind::Virtual, QueryResult::VirtualIp(ip)) => {
                Self::Virtual(ip.and_then(|ip| ip.parse().ok()))
            }
            (LookupKind::VirtualPort(port), QueryResult::ServiceHealth(rows)) => virtual_port(&rows, port),
            (LookupKind::Reverse, QueryResult::ByAddress { nodes, services }) => {
                let dc = |own: &Str| {
                    if own.is_empty() { zone.datacenter.as_str().to_owned() } else { own.to_string() }
                };
                let found = match (nodes.first(), services.first()) {
                    (Some(node), _) => node_prefix(node, zone),
                    (None, Some(row)) => {
                        let dc = dc(&row.node.datacenter.0);
                        let name = row.service.service.split('.').chain(["service"]);
                        let (namespace, partition) =
                            (row.service.tenancy.namespace(), row.service.tenancy.partition());
                        match row.service.tenancy.is_default() {
                            true => prefix(name.chain([dc.as_str()])),
                            false => prefix(name.chain([namespace, "ns", partition, "ap", &dc, "dc"])),
                        }
                    }
                    (None, None) => return Self::Reverse(None),
                };
                let name = found.and_then(|p| {
                    let wire = [&p[..], zone.domain.wire()].concat();
                    (wire.len() <= crate::name::NAME_BYTES_MAX).then(|| Name::from_wire(&wire))
                });
                Self::Reverse(name)
            }
            // The rows do not fit the question: a defect of the answering side.
            _ => Self::Failed,
        }
    }

    /// The instances of a service that are healthy, or that a minimum keeps; with `port_name`, only those that have that port.
    fn service(
        lookup: &Lookup,
        name: &str,
        port_name: Option<&str>,
        rows: &[CheckServiceNode],
        zone: &Zone,
        config: &DnsConfig,
    ) -> Self {
        let has_tag = |row: &&CheckServiceNode| {
            let mut tags = row.service.tags.iter().flatten();
            lookup.only_tag.as_ref().is_none_or(|wanted| tags.any(|tag| fold(tag) == fold(wanted)))
        };
        let (mut returned, mut failing) = (Vec::new(), Vec::new());
        for row in rows.iter().filter(has_tag) {
            let wan = foreign(zone, &row.node);
            let port = match port_name {
                Some(port_name) => address::named_port(&row.service, port_name, wan),
                None => Some(address::port(&row.service, wan)),
            };
            match (weight(row, config.only_passing), port) {
                (Some(weight), Some(port)) => returned.push((row, weight, port)),
                (None, Some(port)) if minimum::applies_to(row) => {
                    failing.push((row, weight_of_any(row), port));
                }
                _ => {}
            }
        }
        if let Some((row, ..)) = failing.first() {
            // A healthy member of the sameness group comes first.
            if lookup.reads_by_tag() || (returned.is_empty() && lookup.fails_over) {
                return Self::Undecided {
                    owner: row.service.tenancy.clone(),
                    has_healthy: !returned.is_empty(),
                };
            }
            let share = Share::of(rows);
            returned.extend(failing.into_iter().filter(|(row, ..)| share.keeps(row)));
        }
        if returned.is_empty() {
            return Self::NotFound;
        }
        Self::Service(ServiceView::new(&returned, zone, config.service_ttl.seconds(name)))
    }

    /// A rough size, for the bound of caches.
    pub fn weight(&self) -> usize {
        match self {
            Self::Service(s) => 1 + s.instances.len(),
            Self::Servers(s) => 1 + s.len(),
            _ => 1,
        }
    }
}

fn foreign(zone: &Zone, node: &Node) -> bool {
    zone.translate_wan_addrs
        && (!node.peer.is_local() || node.datacenter.as_str() != zone.datacenter.as_str())
}

fn node_txt(node: &Node) -> Vec<Box<[u8]>> {
    node.meta.iter().flatten().map(|(k, v)| meta_txt(k, v)).collect()
}

/// Weight of an instance; `None`: it is left out.
fn weight(row: &CheckServiceNode, only_passing: bool) -> Option<u16> {
    let mut warning = false;
    for check in &row.checks {
        match check.status.as_str() {
            status::CRITICAL => return None,
            status::PASSING => {}
            // A peer reports maintenance as a status of its own.
            other if other != status::WARNING && !row.service.peer.is_local() => return None,
            other => {
                if only_passing {
                    return None;
                }
                warning |= other == status::WARNING;
            }
        }
    }
    let weights = row.service.weights;
    let weight = if warning { weights.warning } else { weights.passing };
    Some(u16::try_from(weight.max(0)).unwrap_or(u16::MAX))
}

/// Weight of an instance whatever its checks say.
fn weight_of_any(row: &CheckServiceNode) -> u16 {
    let warning = row.checks.iter().any(|c| c.status.as_str() != status::PASSING);
    let weights = row.service.weights;
    u16::try_from(if warning { weights.warning } else { weights.passing }.max(0)).unwrap_or(u16::MAX)
}

/// Labels as a wire prefix, `None` if one cannot be written.
fn prefix<'a>(labels: impl Iterator<Item = &'a str>) -> Option<Box<[u8]>> {
    let mut out = Vec::with_capacity(32);
    for label in labels {
        if label.is_empty() || label.len() > crate::name::LABEL_BYTES_MAX {
            return None;
        }
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    (out.len() < 200).then(|| out.into_boxed_slice())
}

/// `<node>.node.<where>` as a wire prefix.
fn node_prefix(node: &Node, zone: &Zone) -> Option<Box<[u8]>> {
    let dc = if node.datacenter.is_empty() { zone.datacenter.as_str() } else { node.datacenter.as_str() };
    let head = node.name.split('.').chain(["node"]);
    let partition = node.tenancy.partition();
    match (node.peer.is_local(), partition == "default") {
        (false, true) => prefix(head.chain([node.peer.as_str(), "peer"])),
        (false, false) => prefix(head.chain([node.peer.as_str(), "peer", partition, "ap"])),
        (true, true) => prefix(head.chain([dc])),
        (true, false) => prefix(head.chain([partition, "ap", dc, "dc"])),
    }
}

fn hex_prefix(ip: IpAddr, node: &Node, zone: &Zone) -> Option<Box<[u8]>> {
    let hex = address_hex(ip);
    let dc = if node.datacenter.is_empty() { zone.datacenter.as_str() } else { node.datacenter.as_str() };
    if node.peer.is_local() {
        prefix([hex.as_str(), "addr", dc].into_iter())
    } else {
        prefix([hex.as_str(), "addr"].into_iter())
    }
}

fn server(row: &CheckServiceNode, zone: &Zone) -> Option<ServerView> {
    let safe = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
    if !row.node.name.bytes().all(safe) {
        return None;
    }
    let mut prefix = node_prefix(&row.node, zone)?;
    prefix.make_ascii_lowercase();
    let choice = address::of_service(&row.service, foreign(zone, &row.node))
        .unwrap_or_else(|| address::of_node(&row.node, foreign(zone, &row.node)));
    let address = match choice.any {
        Some(Target::Ip(ip)) => Some(ip),
        _ => None,
    };
    Some(ServerView { prefix, address })
}

impl ServiceView {
    /// Takes each instance with its weight and port.
    fn new(rows: &[(&CheckServiceNode, u16, u16)], zone: &Zone, ttl: u32) -> Self {
        let (mut v4, mut v6, mut any) = (Vec::new(), Vec::new(), Vec::new());
        let mut hosts = Vec::new();
        let mut instances = Vec::with_capacity(rows.len());
        let mut identities = std::collections::HashMap::new();
        for &(row, weight, port) in rows {
            let wan = foreign(zone, &row.node);
            let own = address::of_service(&row.service, wan);
            let by_node = address::of_node(&row.node, wan);
            let choice = own.as_ref().unwrap_or(&by_node);
            // An instance that has only a tagged address uses its node's for the other family.
            let fallback =
                if row.service.address.is_empty() && choice.host.is_none() { &by_node } else { choice };
            v4.extend(choice.v4.or(fallback.v4));
            v6.extend(choice.v6.or(fallback.v6));
            if let Some(Target::Ip(ip)) = &choice.any {
                any.push(*ip);
            }
            hosts.extend(choice.host.clone());
            let Some(node) = node_prefix(&row.node, zone) else { continue };
            let target = match (&own, &choice.any) {
                (_, None) => continue,
                (None, Some(Target::Ip(ip))) if choice.any_text == row.node.address => SrvTarget::Node(*ip),
                (_, Some(Target::Ip(ip))) => match hex_prefix(*ip, &row.node, zone) {
                    Some(prefix) => SrvTarget::Hex(prefix, *ip),
                    None => continue,
                },
                (_, Some(Target::Host(name))) => SrvTarget::Host(name.clone()),
            };
            let key = (row.node.name.clone(), own.as_ref().map(|own| own.any_text.clone()), port);
            let next = identities.len() as u32;
            let identity = *identities.entry(key).or_insert(next);
            let txt = node_txt(&row.node).into();
            instances.push(Instance { target, identity, port, weight, node: node.into(), txt });
        }
        let distinct_srv = identities.len();
        Self {
            v4: Addresses::new(v4),
            v6: Addresses::new(v6),
            any: Addresses::new(any),
            hosts,
            instances,
            distinct_srv,
            ttl,
            sorted: false,
            prepared: false,
        }
    }
}
