//! The name grammar: from a question to what has to be looked up.

use crate::{
    config::{DnsConfig, Zone},
    name::{Labels, Name},
    request::{Edns, Request, rtype},
    reverse,
    view::View,
};
use smallvec::SmallVec;
use std::net::IpAddr;
use types::{
    DatacenterName, NodeName, PeerName, ServiceName, Str, Tenancy,
    names::SERVER_SERVICE,
    prepared::{Execute, ExecuteTarget},
    query::{Consistency, GroupLookup, Query, QueryOptions, ServiceLookup},
};

const API_GATEWAY: &str = "api-gateway";

/// What a question leads to.
#[derive(Clone, PartialEq, Debug)]
pub enum Plan {
    /// `NOTIMP`, with AA.
    NotImplemented,
    /// Not ours, and nobody to ask.
    Refused,
    /// Not ours: ask the recursors.
    Forward,
    /// Ours, and certainly nothing there.
    NxDomain,
    /// Ours, and certainly no record of the type there.
    Empty,
    /// An empty non-terminal: it has no records, but names below it may. `NXDOMAIN` would deny those too (RFC 8020).
    NonTerminal,
    /// An address written in the name.
    Address(IpAddr),
    /// Ask the catalog.
    Lookup(Box<Lookup>),
}

/// One question to the catalog.
#[derive(Clone, PartialEq, Debug)]
pub struct Lookup {
    /// How the rows become records.
    pub kind: LookupKind,
    /// The question.
    pub query: Query,
    /// Where and how fresh.
    pub options: QueryOptions,
    /// The name does not say where to look, so the partition's default sameness group applies.
    pub(crate) fails_over: bool,
    /// Names below this one may exist even if it is not found.
    is_non_terminal: bool,
    /// The tag that instances must have, if the query reads those without it too.
    pub(crate) only_tag: Option<Str>,
    minimum: MinimumStage,
}

/// How a lookup in a sameness group relates to the minimum of healthy instances.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MinimumStage {
    Unrelated,
    /// If the group has no healthy instance, the minimum of the local service decides.
    Pending,
    /// The group has chosen this service, so the response also depends on its other members.
    AfterGroup,
}

impl Lookup {
    /// What to look up next, if `view` is not the last word.
    pub fn next(&self, view: &View, config: &DnsConfig) -> Option<Self> {
        match (view, &self.query) {
            (View::NotFound, Query::GroupHealth(group)) if self.minimum == MinimumStage::Pending => {
                self.whole_service(&group.tenancy)
            }
            (View::NotFound, Query::GroupHealth(group)) if group.passing_only && !group.group.is_empty() => {
                // A minimum may keep instances that the servers have left out.
                let query = Query::GroupHealth(Box::new(GroupLookup {
                    passing_only: false,
                    ..GroupLookup::clone(group)
                }));
                Some(Self { query, minimum: MinimumStage::AfterGroup, ..self.clone() })
            }
            (View::NotFound, _) => self.failover(config),
            (View::Undecided { has_healthy: false, .. }, _) if self.fails_over => {
                Some(Self { minimum: MinimumStage::Pending, ..self.failover(config)? })
            }
            (View::Undecided { owner, .. }, _) => self.whole_service(owner),
            _ => None,
        }
    }

    /// Whether the query leaves out the instances that lack a tag.
    pub(crate) fn reads_by_tag(&self) -> bool {
        match &self.query {
            Query::ServiceHealth { tags, .. } => !tags.is_empty(),
            Query::GroupHealth(group) => !group.tags.is_empty(),
            _ => false,
        }
    }

    fn whole_service(&self, owner: &Tenancy) -> Option<Self> {
        let (mut query, minimum) = match &self.query {
            Query::GroupHealth(group) => {
                (group.at(owner.clone(), PeerName::default()), MinimumStage::AfterGroup)
            }
            other => (other.clone(), self.minimum),
        };
        let Query::ServiceHealth { tags, passing_only, .. } = &mut query else { return None };
        *passing_only = false;
        Some(Self { only_tag: tags.pop(), query, fails_over: false, minimum, ..self.clone() })
    }

    /// What to look up when this finds no healthy instance.
    pub(crate) fn failover(&self, config: &DnsConfig) -> Option<Self> {
        if let (LookupKind::VirtualPort(_), Query::ServiceHealth { tenancy, peer, service, .. }) =
            (&self.kind, &self.query)
        {
            // For a service without named ports, the labels before its name are ignored.
            let query =
                Query::VirtualIp { tenancy: tenancy.clone(), peer: peer.clone(), service: service.clone() };
            return Some(Self { kind: LookupKind::Virtual, query, ..self.clone() });
        }
        if let (LookupKind::NonTerminal, Some(label)) = (&self.kind, &self.options.datacenter) {
            // No datacenter has the name. In `virtual` names, it can be a peer's.
            let query = Query::Nodes { tenancy: config.tenancy.node_scope(), peer: PeerName::new(label) };
            let options = QueryOptions { datacenter: None, ..self.options.clone() };
            return Some(Self { query, options, ..self.clone() });
        }
        if let Some(query) = self.fails_over.then(|| in_group(&self.query, "", config)).flatten() {
            return Some(Self { query, fails_over: false, ..self.clone() });
        }
        self.longer_tags()
    }

    /// For the tag `b`, the search for tags such as `a.b`.
    fn longer_tags(&self) -> Option<Self> {
        let mut query = match &self.query {
            Query::GroupHealth(group) if group.group.is_empty() => {
                group.at(group.tenancy.clone(), PeerName::default())
            }
            other => other.clone(),
        };
        let tag = match &mut query {
            Query::ServiceHealth { tags, .. } => tags.pop(),
            Query::GroupHealth(group) => group.tags.pop(),
            _ => None,
        };
        let kind = LookupKind::TagSuffix(tag.or_else(|| self.only_tag.clone())?);
        Some(Self { kind, query, only_tag: None, ..self.clone() })
    }

    /// Whether the response depends only on this lookup's rows, and not on those of the lookups before it.
    pub fn is_conclusive(&self) -> bool {
        !matches!(self.kind, LookupKind::NonTerminal | LookupKind::TagSuffix(_))
            && self.minimum != MinimumStage::AfterGroup
    }

    /// Whether the name is an empty non-terminal if this finds nothing.
    pub(crate) fn ends_in_non_terminal(&self, config: &DnsConfig) -> bool {
        self.is_non_terminal && self.next(&View::NotFound, config).is_none()
    }
}

/// A service lookup among the members of a sameness group; `""` is the default group.
fn in_group(query: &Query, group: &str, config: &DnsConfig) -> Option<Query> {
    let Query::ServiceHealth { tenancy, service, lookup, tags, .. } = query.clone() else { return None };
    // The servers choose the member, so they must know what counts as healthy.
    let (group, passing_only) = (Str::new(group), config.only_passing);
    Some(Query::GroupHealth(Box::new(GroupLookup { tenancy, group, service, lookup, tags, passing_only })))
}

/// How rows become records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LookupKind {
    /// Address and metadata of a node.
    Node,
    /// Instances of this service.
    Service(Str),
    /// Instances of a service that have a named port.
    ServicePort {
        /// Service name.
        service: Str,
        /// Port name.
        port: Str,
    },
    /// Virtual IP.
    Virtual,
    /// Virtual IP of the port of this name.
    VirtualPort(Str),
    /// Name of an address.
    Reverse,
    /// The servers, for NS and SOA questions.
    Servers,
    /// Instances that a prepared query finds.
    Prepared,
    /// Whether the datacenter or peer in an empty non-terminal exists.
    NonTerminal,
    /// Whether an instance has a tag that ends in a dot and this text.
    TagSuffix(Str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Keyword {
    Service,
    Connect,
    Virtual,
    Ingress,
    Node,
    Query,
    Addr,
}

fn keyword(label: &str) -> Option<Keyword> {
    Some(match label {
        "service" => Keyword::Service,
        "connect" => Keyword::Connect,
        "virtual" => Keyword::Virtual,
        "ingress" => Keyword::Ingress,
        "node" => Keyword::Node,
        "query" => Keyword::Query,
        "addr" => Keyword::Addr,
        _ => return None,
    })
}

#[derive(Default)]
struct Locality {
    datacenter: Option<Str>,
    peer: Option<Str>,
    namespace: Option<Str>,
    partition: Option<Str>,
    group: Option<Str>,
}

impl Locality {
    /// Reads the labels right of the keyword. `None`: they mean nothing.
    fn parse(labels: &[Str], keyword: Keyword) -> Option<Self> {
        let bare_is_peer = keyword == Keyword::Virtual;
        let mut loc = Self::default();
        match labels {
            [] => {}
            [bare] if bare_is_peer => loc.peer = Some(bare.clone()),
            [namespace, peer]
                if bare_is_peer && !matches!(peer.as_str(), "dc" | "peer" | "ns" | "ap" | "sg") =>
            {
                (loc.namespace, loc.peer) = (Some(namespace.clone()), Some(peer.clone()));
            }
            [bare] => loc.datacenter = Some(bare.clone()),
            pairs => {
                for pair in pairs.chunks(2) {
                    let [value, word] = pair else { return None };
                    let slot = match word.as_str() {
                        "dc" => &mut loc.datacenter,
                        "peer" => &mut loc.peer,
                        "ns" => &mut loc.namespace,
                        "ap" => &mut loc.partition,
                        "sg" if keyword == Keyword::Service => &mut loc.group,
                        _ => return None,
                    };
                    if slot.replace(value.clone()).is_some() {
                        return None;
                    }
                }
                if [&loc.datacenter, &loc.peer, &loc.group].into_iter().flatten().count() > 1 {
                    return None;
                }
            }
        }
        Some(loc)
    }

    fn tenancy(&self, config: &DnsConfig) -> Tenancy {
        let (partition, namespace) = (self.partition.as_deref(), self.namespace.as_deref());
        // Of another datacenter, the default one is meant.
        let own = if self.datacenter.is_none() { config.tenancy.clone() } else { Tenancy::default() };
        own.named(partition.unwrap_or(""), namespace.unwrap_or(""))
    }

    fn peer(&self) -> PeerName {
        PeerName::new(self.peer.as_deref().unwrap_or(""))
    }
}

impl Zone {
    /// Where the domain part of `name` begins, if the name lies in one of our domains; the longer domain wins.
    pub fn domain_start(&self, name: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            let rest = name.get(at..)?;
            let ours = |d: &[u8]| d.eq_ignore_ascii_case(rest);
            if ours(self.domain.wire()) || self.alt_domain.as_ref().is_some_and(|d| ours(d.wire())) {
                return Some(at);
            }
            match *rest.first()? {
                0 => return None,
                len => at += 1 + usize::from(len),
            }
        }
    }
}

/// Decides what a question leads to.
pub fn plan(request: &Request<'_>, zone: &Zone, config: &DnsConfig) -> Plan {
    let mut plan = plan_name(request.name, request.qtype, zone, config);
    if let Plan::Lookup(lookup) = &mut plan
        && let Query::Execute(asked) = &mut lookup.query
    {
        asked.source = request.edns.as_ref().and_then(Edns::client_address);
    }
    plan
}

/// As [`plan`], for a name that came from elsewhere (the target of an alias).
pub fn plan_name(name: &[u8], qtype: u16, zone: &Zone, config: &DnsConfig) -> Plan {
    if qtype == rtype::AXFR {
        return Plan::NotImplemented;
    }
    let reverse = reverse::under_arpa(name);
    let start = zone.domain_start(name);
    if reverse && start.is_none_or(|at| name.len() - at <= 6) {
        return match reverse::parse(name) {
            Some(address) => lookup(LookupKind::Reverse, Query::ByAddress { address }, None, zone, config),
            None if !config.recursors.is_empty() => Plan::Forward,
            None if reverse::is_reverse_prefix(name) => Plan::NonTerminal,
            None => Plan::NxDomain,
        };
    }
    let Some(start) = start else {
        return if config.recursors.is_empty() { Plan::Refused } else { Plan::Forward };
    };
    if qtype == rtype::SOA || qtype == rtype::NS {
        return servers(zone, config);
    }
    let mut labels: SmallVec<Str, 8> = SmallVec::new();
    for label in Labels(&name[..start]) {
        match std::str::from_utf8(label) {
            Ok(text) if !text.contains('.') => labels.push(lower(text)),
            _ => return Plan::NxDomain,
        }
    }
    let is_above = |domain: &Name| domain.wire().len() > name.len() && ends_with(domain.wire(), name);
    if is_above(&zone.domain) || zone.alt_domain.as_ref().is_some_and(is_above) {
        return Plan::NonTerminal;
    }
    let Some(mut plan) = complete_name(&labels, qtype, zone, config) else {
        return non_terminal(&labels, zone, config);
    };
    // `_tcp.service` is also the parent of `_web._tcp.service`.
    if let (Plan::Lookup(lookup), [first, second, ..]) = (&mut plan, &labels[..]) {
        lookup.is_non_terminal |= first.starts_with('_') && matches!(second.as_str(), "service" | "query");
    }
    plan
}

/// Whether a wire name ends in the labels of another.
fn ends_with(name: &[u8], suffix: &[u8]) -> bool {
    let mut rest = Labels(name);
    while rest.0.len() > suffix.len() && rest.next().is_some() {}
    rest.0.eq_ignore_ascii_case(suffix)
}

fn complete_name(labels: &[Str], qtype: u16, zone: &Zone, config: &DnsConfig) -> Option<Plan> {
    in_domain(labels, qtype, zone, config)
        .or_else(|| named_port(labels, qtype, zone, config))
        .or_else(|| api_gateway(labels, zone, config))
}

fn is_syntax(label: &str) -> bool {
    keyword(label).is_some()
        || label.starts_with('_')
        || matches!(label, "dc" | "peer" | "ns" | "ap" | "sg" | "port" | API_GATEWAY)
}

/// Plans a name that the grammar does not accept. It is an empty non-terminal if further labels on its left complete it.
fn non_terminal(labels: &[Str], zone: &Zone, config: &DnsConfig) -> Plan {
    // `00000000` is valid as an address and as any name. An SRV query needs no keyword.
    const COMPLETIONS: [&[&str]; 6] =
        [&[], &["00000000"], &["_x"], &["x", "service"], &["x", "service", "x"], &["x", "virtual"]];
    let completes = |start: &&[&'static str]| {
        let name: Vec<Str> =
            start.iter().copied().map(Str::new_static).chain(labels.iter().cloned()).collect();
        complete_name(&name, rtype::SRV, zone, config).is_some()
    };
    if !COMPLETIONS.iter().any(completes) {
        return Plan::NxDomain;
    }
    match labels.last().filter(|last| !is_syntax(last) && last.as_str() != zone.datacenter.as_str()) {
        // Any cheap read shows whether a datacenter exists.
        Some(datacenter) => {
            let query = Query::NodeServices {
                tenancy: Tenancy::default(),
                peer: PeerName::default(),
                node: NodeName::default(),
            };
            lookup(LookupKind::NonTerminal, query, Some(datacenter), zone, config)
        }
        None => Plan::NonTerminal,
    }
}

fn lower(text: &str) -> Str {
    if text.bytes().any(|b| b.is_ascii_uppercase()) {
        Str::from(text.to_ascii_lowercase())
    } else {
        Str::new(text)
    }
}

fn in_domain(labels: &[Str], qtype: u16, zone: &Zone, config: &DnsConfig) -> Option<Plan> {
    let Some((at, word)) = labels.iter().enumerate().rev().find_map(|(i, l)| Some((i, keyword(l)?))) else {
        // Without a keyword only `_service._tag` has a meaning, and only for SRV.
        let (service, tag) = rfc2782(labels.get(..2)?)?;
        return match qtype {
            rtype::SRV => service_plan(
                service,
                tag,
                ServiceLookup::Plain,
                &Locality::parse(&labels[2..], Keyword::Service)?,
                zone,
                config,
            ),
            _ => None,
        };
    };
    let (subject, rest) = (&labels[..at], &labels[at + 1..]);
    let last = subject.last()?;
    match word {
        Keyword::Service => {
            let loc = Locality::parse(rest, word)?;
            if let Some((service, tag)) = rfc2782(subject) {
                return service_plan(service, tag, ServiceLookup::Plain, &loc, zone, config);
            }
            let tag = join(&subject[..subject.len() - 1]);
            service_plan(last, &tag, ServiceLookup::Plain, &loc, zone, config)
        }
        Keyword::Connect | Keyword::Ingress => {
            let kind = if word == Keyword::Connect { ServiceLookup::Connect } else { ServiceLookup::Ingress };
            // A peer is accepted and means nothing here.
            let loc = Locality { peer: None, ..Locality::parse(rest, word)? };
            service_plan(last, "", kind, &loc, zone, config)
        }
        Keyword::Virtual => {
            let loc = Locality::parse(rest, word)?;
            let (tenancy, peer, service) = (loc.tenancy(config), loc.peer(), ServiceName(last.clone()));
            let (kind, query) = match subject {
                [port, _] if peer.is_local() => {
                    let (lookup, tags) = (ServiceLookup::Connect, Vec::new());
                    let query =
                        Query::ServiceHealth { tenancy, peer, service, lookup, tags, passing_only: false };
                    (LookupKind::VirtualPort(port.clone()), query)
                }
                _ => (LookupKind::Virtual, Query::VirtualIp { tenancy, peer, service }),
            };
            Some(lookup(kind, query, None, zone, config))
        }
        Keyword::Node => {
            let loc = Locality::parse(rest, word)?;
            let query = Query::NodeServices {
                tenancy: loc.tenancy(config).node_scope(),
                peer: loc.peer(),
                node: NodeName(join(subject)),
            };
            Some(match qtype {
                rtype::A | rtype::AAAA | rtype::ANY | rtype::TXT => {
                    lookup(LookupKind::Node, query, loc.datacenter.as_ref(), zone, config)
                }
                // Answered empty without a look, even for nodes that do not exist.
                _ => Plan::Empty,
            })
        }
        Keyword::Query => {
            let datacenter = match rest {
                [] => None,
                [datacenter] => Some(datacenter),
                _ => return None,
            };
            // `_name._anything` is the name.
            let name = match subject {
                [name, protocol] if protocol.starts_with('_') && name.len() > 1 && name.starts_with('_') => {
                    Str::new(&name[1..])
                }
                labels => join(labels),
            };
            let asked = Execute { agent: config.node.clone(), ..Execute::new(ExecuteTarget::Named(name)) };
            Some(lookup(LookupKind::Prepared, Query::Execute(Box::new(asked)), datacenter, zone, config))
        }
        Keyword::Addr => match subject {
            [hex] => reverse::hex_address(hex).map(Plan::Address),
            _ => None,
        },
    }
}

/// A service lookup with `<port>.port` after `.service` or `_service._tag`. It is tried last, because `port` can also be the name of a
/// tag, service or datacenter.
fn named_port(labels: &[Str], qtype: u16, zone: &Zone, config: &DnsConfig) -> Option<Plan> {
    let follows_service = |at: usize| labels[at - 1] == "service" || rfc2782(&labels[..at]).is_some();
    let at =
        (2..labels.len().checked_sub(1)?).rfind(|&at| labels[at + 1] == "port" && follows_service(at))?;
    let without_port = [&labels[..at], &labels[at + 2..]].concat();
    let Plan::Lookup(mut lookup) = in_domain(&without_port, qtype, zone, config)? else { return None };
    let LookupKind::Service(service) = &lookup.kind else { return None };
    lookup.kind = LookupKind::ServicePort { service: service.clone(), port: labels[at].clone() };
    Some(Plan::Lookup(lookup))
}

/// `<service>.api-gateway`, without a tag or peer. It is tried last, because `api-gateway` can also be the name of a service, node,
/// query, namespace or datacenter.
fn api_gateway(labels: &[Str], zone: &Zone, config: &DnsConfig) -> Option<Plan> {
    let [service, word, rest @ ..] = labels else { return None };
    if word.as_str() != API_GATEWAY {
        return None;
    }
    let loc = Locality::parse(rest, Keyword::Ingress).filter(|loc| loc.peer.is_none())?;
    let mut plan = service_plan(service, "", ServiceLookup::ApiGateway, &loc, zone, config)?;
    // `service.api-gateway` is also the parent of `web.service.api-gateway`, in a datacenter of that name.
    if let Plan::Lookup(lookup) = &mut plan {
        lookup.is_non_terminal = is_syntax(service);
    }
    Some(plan)
}

/// `_service._tag`, where `_tcp` stands for no tag.
fn rfc2782(labels: &[Str]) -> Option<(&str, &str)> {
    let [service, tag] = labels else { return None };
    let (service, tag) = (service.strip_prefix('_')?, tag.strip_prefix('_')?);
    (!service.is_empty()).then_some((service, if tag == "tcp" { "" } else { tag }))
}

fn join(labels: &[Str]) -> Str {
    match labels {
        [one] => one.clone(),
        many => Str::from(many.iter().map(Str::as_str).collect::<Vec<_>>().join(".")),
    }
}

fn service_plan(
    service: &str,
    tag: &str,
    kind: ServiceLookup,
    loc: &Locality,
    zone: &Zone,
    config: &DnsConfig,
) -> Option<Plan> {
    let query = Query::ServiceHealth {
        tenancy: loc.tenancy(config),
        peer: loc.peer(),
        service: ServiceName::new(service),
        lookup: kind,
        tags: if tag.is_empty() { Vec::new() } else { vec![Str::new(tag)] },
        // Instances with warnings are sorted out here, which keeps one answer valid for both settings.
        passing_only: false,
    };
    let query = match &loc.group {
        Some(group) => in_group(&query, group, config)?,
        None => query,
    };
    let mut plan =
        lookup(LookupKind::Service(Str::new(service)), query, loc.datacenter.as_ref(), zone, config);
    if let Plan::Lookup(lookup) = &mut plan {
        let is_located = loc.datacenter.is_some() || loc.peer.is_some() || loc.group.is_some();
        lookup.fails_over = kind == ServiceLookup::Plain && !is_located;
    }
    Some(plan)
}

fn servers(zone: &Zone, config: &DnsConfig) -> Plan {
    let query = Query::ServiceHealth {
        tenancy: Tenancy::default(),
        peer: PeerName::default(),
        service: ServiceName::new(SERVER_SERVICE),
        lookup: ServiceLookup::Plain,
        tags: Vec::new(),
        passing_only: false,
    };
    lookup(LookupKind::Servers, query, None, zone, config)
}

fn lookup(kind: LookupKind, query: Query, datacenter: Option<&Str>, zone: &Zone, config: &DnsConfig) -> Plan {
    let datacenter = datacenter.filter(|dc| dc.as_str() != zone.datacenter.as_str());
    let (consistency, max_stale) = if config.allow_stale {
        (Consistency::Stale, Some(config.max_stale))
    } else {
        (Consistency::Default, None)
    };
    let options = QueryOptions {
        datacenter: datacenter.map(|dc| DatacenterName(dc.clone())),
        consistency,
        max_stale,
        token: config.token.clone(),
        ..QueryOptions::default()
    };
    Plan::Lookup(Box::new(Lookup {
        kind,
        query,
        options,
        fails_over: false,
        is_non_terminal: false,
        only_tag: None,
        minimum: MinimumStage::Unrelated,
    }))
}
