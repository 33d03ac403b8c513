//! Derives a flood from a seed: what is sent, to which agent, and by whom.

use super::{data::Data, routes::Route};
use anyhow::{Context, Result};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::fmt;

/// Reads whose cost grows with the state, with their weights.
const COSTLY_READS: [(&str, u32); 21] = [
    ("health_state", 6),
    ("kv_get", 6),
    ("health_service", 4),
    ("health_connect", 1),
    ("health_node", 1),
    ("catalog_service", 2),
    ("catalog_services", 1),
    ("catalog_nodes", 1),
    ("catalog_node_services", 1),
    ("changes_service", 1),
    ("changes_kv", 1),
    ("query_execute", 1),
    ("intentions_list", 1),
    ("config_list", 1),
    ("config_check", 1),
    ("mesh_discovery_chain", 1),
    ("mesh_proxy_configuration", 1),
    ("services_list", 1),
    ("session_list", 1),
    ("acl_list_tokens", 1),
    ("operator_save_snapshot", 1),
];
/// Requests whose cost grows with their body, with their weights.
const COSTLY_WRITES: [(&str, u32); 10] = [
    ("kv_put", 4),
    ("txn_apply", 4),
    ("catalog_register", 3),
    ("services_register", 1),
    ("checks_update", 1),
    ("config_put", 2),
    ("config_plan", 1),
    ("acl_update_policy", 1),
    ("session_create", 1),
    ("event_fire", 1),
];
/// The default of `limits.http_max_conns_per_client`.
pub(super) const CONNECTIONS_PER_ADDRESS: usize = 200;
/// More connections than one address may have.
const LEAKED: usize = 250;

/// Everything that a seed decides.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    pub(super) load: Load,
    pub(super) target: Target,
    pub(super) sources: Sources,
    pub(super) connections: usize,
    pub(super) reader: Reader,
    /// Whether the servers enforce `limits.request_limits`.
    pub(super) has_rate_limits: bool,
    /// Whether the flooded agent runs on one core.
    pub(super) is_pinned: bool,
    pub(super) has_acls: bool,
    /// Applies to the routes of the HTTP API.
    pub(super) transport: Transport,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Transport {
    Http,
    Https,
    /// Over TLS, with several of the plan's connections as the streams of one.
    Http2,
}

#[derive(Clone, Debug)]
pub(super) enum Load {
    Http(Route, Options),
    /// Queries over UDP, at a rate per second.
    Datagrams(Names, u32),
    DnsOverTcp(Names),
    Grpc(Call),
}

/// What makes an HTTP request costly.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Options {
    pub(super) filter: Option<Filter>,
    /// `stale`, `consistent` or `cached`.
    pub(super) consistency: Option<&'static str>,
    pub(super) wait: Wait,
    pub(super) is_pretty: bool,
    pub(super) is_compressed: bool,
    pub(super) body: Size,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Filter {
    /// 500 comparisons that match nothing.
    Comparisons,
    /// As many comparisons as fit, of which the last matches every row.
    Longest,
    /// As many regular expressions as are allowed.
    Patterns,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Wait {
    #[default]
    Never,
    /// Blocking queries, which each change wakes.
    Blocking,
    /// Server-sent events.
    Events,
    /// Blocking queries on data that does not change.
    Leaked,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Size {
    #[default]
    Small,
    /// Near the limit on bytes.
    Large,
    /// Small for the work that it causes.
    Amplifying,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Names {
    LargeService,
    MissingServices,
    SilentRecursor,
    LoopingRecursors,
    LostDatacenter,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    XdsClusters,
    XdsEndpoints,
    DnsQuery,
    BootstrapParams,
    WatchRoots,
    WatchServers,
    /// For many identities.
    Sign,
    /// With a valid JWT, so that each call creates a token.
    Login,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Target {
    Leader,
    Follower,
    Client,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sources {
    One,
    Many,
    /// The address of the ordinary callers, as for the programs on a client agent's host.
    Shared,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reader {
    Fast,
    Slow,
    /// Reads the head of a response, and nothing more.
    Stalled,
    /// Gives up on a response that takes long, and asks again.
    Impatient,
}

struct Dice(SmallRng);

impl Dice {
    fn pick<T: Copy>(&mut self, choices: &[(T, u32)]) -> T {
        let mut left = self.0.random_range(0..choices.iter().map(|choice| choice.1).sum::<u32>());
        let mut index = 0;
        while left >= choices[index].1 {
            left -= choices[index].1;
            index += 1;
        }
        choices[index].0
    }

    fn percent(&mut self, chance: u32) -> bool {
        self.0.random_ratio(chance, 100)
    }
}

impl Plan {
    /// Derives the plan of `seed`. With `only`, it floods the route of that ID.
    ///
    /// # Errors
    /// `routes` lacks the chosen route.
    pub fn new(seed: u64, routes: &[Route], only: Option<&str>) -> Result<Self> {
        let dice = &mut Dice(SmallRng::seed_from_u64(seed));
        let target = dice.pick(&[(Target::Leader, 5), (Target::Follower, 2), (Target::Client, 3)]);
        let named = |id: &str| {
            routes.iter().find(|route| route.id == id).with_context(|| format!("no route has the ID {id:?}"))
        };
        // Only one arm depends on the number of routes, so that a new route leaves most seeds as they are.
        let load = match (only, dice.0.random_range(0..100)) {
            (Some(id), _) => http(dice, named(id)?),
            (_, 0..36) => named(dice.pick(&COSTLY_READS)).map(|route| http(dice, route))?,
            (_, 36..52) => named(dice.pick(&COSTLY_WRITES)).map(|route| http(dice, route))?,
            (_, 52..70) => {
                let route = routes.get(dice.0.random_range(0..routes.len().max(1)));
                http(dice, route.context("there are no routes")?)
            }
            (_, 70..86) => dns(dice),
            (_, 86..96) => grpc(dice, target),
            _ => return Ok(Self::leak(seed, named("kv_get")?)),
        };
        let shared = if target == Target::Client { 3 } else { 0 };
        let sources = dice.pick(&[(Sources::One, 4), (Sources::Many, 5), (Sources::Shared, shared)]);
        let most = if sources == Sources::Many { 400 } else { LEAKED };
        let connections = dice.pick(&[(40, 3), (100, 3), (most, 2)]);
        let is_write = load.is_write();
        let fast = if is_write { 16 } else { 4 };
        let reader = dice.pick(&[
            (Reader::Fast, fast),
            (Reader::Slow, 2),
            (Reader::Stalled, 2),
            (Reader::Impatient, 1),
        ]);
        let has_acls = match &load {
            Load::Http(route, _) if route.path.starts_with("/v1/acl/") => true,
            Load::Grpc(Call::Login) => true,
            load => load.names() != Some(Names::LostDatacenter) && dice.percent(25),
        };
        let has_rate_limits = dice.percent(if is_write { 35 } else { 15 });
        let is_pinned = dice.percent(25);
        let transport = match load {
            Load::Http(_, options) => {
                // The client's library limits a target to 64 KiB.
                let fits = u32::from(options.filter != Some(Filter::Longest));
                dice.pick(&[(Transport::Https, 1), (Transport::Http, 4), (Transport::Http2, fits)])
            }
            _ => Transport::Http,
        };
        Ok(Self {
            seed,
            load,
            target,
            sources,
            connections,
            reader,
            has_rate_limits,
            is_pinned,
            has_acls,
            transport,
        })
    }

    /// A program on a client agent's host that has leaked its watches.
    fn leak(seed: u64, route: &Route) -> Self {
        Self {
            seed,
            load: Load::Http(route.clone(), Options { wait: Wait::Leaked, ..Options::default() }),
            target: Target::Client,
            sources: Sources::Shared,
            connections: LEAKED,
            reader: Reader::Fast,
            has_rate_limits: false,
            is_pinned: false,
            has_acls: false,
            transport: Transport::Http,
        }
    }

    /// Whether the flood takes all connections of the address from which some ordinary callers come.
    pub(super) fn fills_shared_address(&self) -> bool {
        let is_http = matches!(self.load, Load::Http(..));
        is_http && self.sources == Sources::Shared && self.connections >= CONNECTIONS_PER_ADDRESS
    }
}

fn http(dice: &mut Dice, route: &Route) -> Load {
    let filters =
        [(None, 3), (Some(Filter::Comparisons), 2), (Some(Filter::Longest), 2), (Some(Filter::Patterns), 2)];
    let modes = [(None, 3), (Some("stale"), 4), (Some("consistent"), 1), (Some("cached"), 1)];
    let blocking = if route.takes("index") { 3 } else { 0 };
    let events = u32::from(route.takes("watch"));
    let sizes = [(Size::Small, 1), (Size::Large, 1), (Size::Amplifying, 1)];
    let options = Options {
        filter: dice.pick(&filters).filter(|_| route.takes("filter")),
        consistency: dice.pick(&modes).filter(|mode| route.is_read() && route.takes(mode)),
        wait: dice.pick(&[(Wait::Never, 5), (Wait::Blocking, blocking), (Wait::Events, events)]),
        is_pretty: dice.percent(30),
        is_compressed: dice.percent(30),
        body: if route.is_read() { Size::Small } else { dice.pick(&sizes) },
    };
    // A stream of events cannot come from the cache.
    let consistency = options.consistency.filter(|mode| *mode != "cached" || options.wait != Wait::Events);
    Load::Http(route.clone(), Options { consistency, ..options })
}

fn dns(dice: &mut Dice) -> Load {
    let names = dice.pick(&[
        (Names::LargeService, 3),
        (Names::MissingServices, 1),
        (Names::SilentRecursor, 3),
        (Names::LoopingRecursors, 2),
        (Names::LostDatacenter, 2),
    ]);
    let trickle = if names == Names::LoopingRecursors { 3 } else { 0 };
    let rate = dice.pick(&[(10, trickle), (3000, 2), (10_000, 1)]);
    if dice.percent(25) { Load::DnsOverTcp(names) } else { Load::Datagrams(names, rate) }
}

fn grpc(dice: &mut Dice, target: Target) -> Load {
    let on_servers = u32::from(target != Target::Client);
    Load::Grpc(dice.pick(&[
        (Call::XdsClusters, 3),
        (Call::XdsEndpoints, 3),
        (Call::DnsQuery, 2),
        (Call::BootstrapParams, on_servers),
        (Call::WatchRoots, on_servers),
        (Call::WatchServers, on_servers),
        (Call::Sign, 3 * on_servers),
        (Call::Login, 3 * on_servers),
    ]))
}

impl Load {
    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Grpc(Call::Login)) || matches!(self, Self::Http(route, _) if !route.is_read())
    }

    pub(super) fn names(&self) -> Option<Names> {
        match self {
            Self::Datagrams(names, _) | Self::DnsOverTcp(names) => Some(*names),
            Self::Http(..) | Self::Grpc(_) => None,
        }
    }

    /// The state that makes the load costly. The last part changes during the flood.
    pub(super) fn data(&self) -> &'static [Data] {
        match self {
            Self::Http(_, Options { wait: Wait::Leaked, .. }) => &[],
            Self::Http(route, _) => Data::behind(&route.path),
            Self::Grpc(Call::XdsClusters | Call::XdsEndpoints | Call::BootstrapParams) => {
                &[Data::Mesh, Data::Catalog]
            }
            Self::Grpc(Call::DnsQuery) => &[Data::Catalog],
            _ if self.names() == Some(Names::LargeService) => &[Data::Catalog],
            _ => &[],
        }
    }

    /// Whether the requests are known to be valid. Those for other routes are derived from the description, and may be rejected.
    pub(super) fn is_valid(&self) -> bool {
        let Self::Http(route, _) = self else { return true };
        COSTLY_READS.iter().chain(&COSTLY_WRITES).any(|(id, _)| *id == route.id)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let callers = format!("{} connections, {:?} readers", self.connections, self.reader);
        let mut parts = match &self.load {
            Load::Http(route, options) => {
                let head = format!("{} {} ({})", route.method, route.path, route.id);
                let details = [
                    options.filter.map(|filter| format!("{filter:?} filter")),
                    options.consistency.map(str::to_owned),
                    (options.wait != Wait::Never).then(|| format!("{:?} watches", options.wait)),
                    options.is_pretty.then(|| "pretty".to_owned()),
                    options.is_compressed.then(|| "gzip".to_owned()),
                    (!route.is_read()).then(|| format!("{:?} body", options.body)),
                    (self.transport != Transport::Http).then(|| format!("{:?}", self.transport)),
                ];
                [head].into_iter().chain(details.into_iter().flatten()).chain([callers]).collect()
            }
            Load::Datagrams(names, rate) => vec![format!("DNS {names:?}, {rate} datagrams per second")],
            Load::DnsOverTcp(names) => vec![format!("DNS {names:?} over TCP"), callers],
            Load::Grpc(call) => vec![format!("gRPC {call:?}"), callers],
        };
        let sources = match self.sources {
            Sources::One => "one address",
            Sources::Many => "many addresses",
            Sources::Shared => "the callers' address",
        };
        parts.push(format!("from {sources} to the {}", format!("{:?}", self.target).to_lowercase()));
        let settings =
            [(self.is_pinned, "one core"), (self.has_rate_limits, "request_limits"), (self.has_acls, "ACLs")];
        parts.extend(settings.iter().filter(|setting| setting.0).map(|setting| setting.1.to_owned()));
        f.write_str(&parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn seeds_reach_every_route() -> Result<()> {
        let routes = Route::all()?;
        let mut missing: BTreeSet<_> = routes.iter().map(|route| route.id.clone()).collect();
        for seed in 0..20_000 {
            if let Load::Http(route, _) = Plan::new(seed, &routes, None)?.load {
                missing.remove(&route.id);
            }
        }
        assert_eq!(missing, BTreeSet::new());
        Ok(())
    }
}
