//! The active configuration with its runtime state. An update replaces the whole snapshot.

use crate::{
    key_sets::{KeyRegistry, KeySource},
    shared::Shared,
    stats::{Gauge, HttpStats, ListenerStats, TcpStats},
    throttle::Throttle,
    tls::{self, Cached},
    upstream::Cluster,
};
use ahash::AHashMap;
use proxy_core::{format::LogLine, routing::Router};
use proxy_plan::{self as plan, Filter, Handler, Resource, RouteTable, Routes, Str, Update};
use std::{
    collections::BTreeMap,
    fmt::Display,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    /// Listeners by name.
    pub(crate) listeners: Arc<BTreeMap<Str, Arc<Listener>>>,
    /// Listeners by address. Open connections use this index, because a listener's name changes with its protocol.
    pub(crate) by_address: Arc<AHashMap<Str, Arc<Listener>>>,
    /// Changes whenever the listeners change.
    pub(crate) generation: u64,
    pub(crate) tables: AHashMap<Str, Arc<Table>>,
    pub(crate) clusters: AHashMap<Str, Arc<Cluster>>,
}

pub(crate) struct Table {
    pub(crate) plan: Box<RouteTable>,
    pub(crate) router: Router,
}

pub(crate) struct Listener {
    pub(crate) plan: Box<plan::Listener>,
    pub(crate) address: Str,
    pub(crate) stats: Arc<ListenerStats>,
    refusals: Throttle,
    /// The state of each chain, in the order of [`plan::Listener::all_chains`].
    chains: Box<[ChainState]>,
}

pub(crate) struct ChainState {
    pub(crate) stats: ChainStats,
    /// The chain's open connections, including those accepted before an update.
    pub(crate) open: Arc<Gauge>,
    pub(crate) tls: Cached<tls::Server>,
    pub(crate) keys: Box<[Arc<KeySource>]>,
    router: OnceLock<Box<Router>>,
    log: OnceLock<LogLine>,
}

pub(crate) enum ChainStats {
    None,
    Tcp(Arc<TcpStats>),
    Http(Arc<HttpStats>),
}

#[derive(Clone)]
pub(crate) struct Chain {
    pub(crate) listener: Arc<Listener>,
    at: usize,
}

impl Listener {
    fn new(
        plan: Box<plan::Listener>,
        previous: Option<&Arc<Self>>,
        shared: &Arc<Shared>,
        keys: &mut KeyRegistry,
    ) -> Self {
        let earlier: Vec<_> =
            previous.iter().flat_map(|old| old.plan.all_chains().zip(&old.chains)).collect();
        let chain = |chain: &plan::Chain| {
            let is_limited = chain.max_connections.is_some() || plan.edge.is_some();
            let same =
                is_limited.then(|| earlier.iter().find(|(old, _)| old.matches == chain.matches)).flatten();
            let filters = chain.http().into_iter().flat_map(|http| &http.filters);
            let providers = filters
                .flat_map(|filter| if let Filter::Jwt(jwt) = filter { &jwt.providers[..] } else { &[] });
            ChainState {
                stats: match &chain.handler {
                    Handler::Close => ChainStats::None,
                    Handler::Tcp(tcp) => ChainStats::Tcp(shared.common.stats.tcp(&tcp.stat_prefix)),
                    Handler::Http(http) => ChainStats::Http(shared.common.stats.http(&http.stat_prefix)),
                },
                open: same.map(|(_, state)| state.open.clone()).unwrap_or_default(),
                tls: Cached::default(),
                keys: providers.map(|provider| keys.source(&provider.keys)).collect(),
                router: OnceLock::new(),
                log: OnceLock::new(),
            }
        };
        Self {
            chains: plan.all_chains().map(chain).collect(),
            address: plan.address.to_string().into(),
            stats: previous.map(|old| old.stats.clone()).unwrap_or_default(),
            refusals: Throttle::default(),
            plan,
        }
    }

    /// Logs, with throttling, why a connection was refused before it reached a TCP or HTTP handler.
    pub(crate) fn log_refusal(&self, now: Duration, client: Option<SocketAddr>, why: &dyn Display) {
        let client = client.map(tracing::field::display);
        if self.refusals.admits(now) {
            tracing::warn!(listener = %self.plan.name, client, "a connection was refused: {why}");
        } else {
            tracing::debug!(listener = %self.plan.name, client, "a connection was refused: {why}");
        }
    }

    pub(crate) fn select(self: &Arc<Self>, connection: &proxy_core::connection::Connection) -> Option<Chain> {
        connection.select(&self.plan).map(|at| Chain { listener: self.clone(), at })
    }
}

impl Chain {
    pub(crate) fn plan(&self) -> &plan::Chain {
        let plan = &self.listener.plan;
        plan.default_chain
            .as_deref()
            .filter(|_| self.at == plan.chains.len())
            .unwrap_or_else(|| &plan.chains[self.at])
    }

    pub(crate) fn state(&self) -> &ChainState {
        &self.listener.chains[self.at]
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.listener, &other.listener) && self.at == other.at
    }

    /// Returns the chain's routes, or `None` if it has none or its named table is missing.
    pub(crate) fn routes<'a>(&'a self, named: Option<&'a Table>) -> Option<(&'a RouteTable, &'a Router)> {
        match &self.plan().http()?.routes {
            Routes::Inline(table) => {
                Some((table, self.state().router.get_or_init(|| Router::new(table).into())))
            }
            Routes::Named(_) => named.map(|table| (&*table.plan, &table.router)),
        }
    }

    /// Looks up the chain's named route table, to pass to [`Self::routes`].
    pub(crate) fn table(&self, snapshot: &Snapshot) -> Option<Arc<Table>> {
        let Routes::Named(name) = &self.plan().http()?.routes else { return None };
        snapshot.tables.get(name).cloned()
    }

    pub(crate) fn log(&self) -> Option<(&plan::LogSink, &LogLine)> {
        let log = match &self.plan().handler {
            Handler::Close => None,
            Handler::Tcp(tcp) => tcp.access_log.as_ref(),
            Handler::Http(http) => http.access_log.as_ref(),
        }?;
        Some((&log.sink, self.state().log.get_or_init(|| LogLine::new(&log.format))))
    }
}

/// Applies an update. Returns whether listeners or routes have changed.
pub(crate) fn update(shared: &Arc<Shared>, update: Update, keys: &mut KeyRegistry) -> bool {
    let previous = shared.snapshot.load_full();
    let (mut next, mut endpoints, mut routes_changed) = (Snapshot::clone(&previous), Vec::new(), false);
    let removed = || update.removed.iter().filter_map(|key| key.split_once('/'));
    // Ignore the removal of an endpoints resource, because the agent also omits endpoints that are merely still loading. Endpoints are
    // dropped when their cluster is removed.
    for (kind, name) in removed() {
        match kind {
            "listener" => drop(Arc::make_mut(&mut next.listeners).remove(name)),
            "route" => routes_changed |= next.tables.remove(name).is_some(),
            "cluster" => drop(next.clusters.remove(name)),
            _ => {}
        }
    }
    for resource in update.changed {
        match resource {
            Resource::Secret(secret) => shared.common.secrets.set(secret),
            Resource::Endpoints(found) => endpoints.push(found),
            Resource::Cluster(plan) => {
                let old = previous.clusters.get(&plan.name);
                if old.is_none_or(|old| old.plan != plan) {
                    next.clusters
                        .insert(plan.name.clone(), Cluster::new(&shared.common, plan, old.map(|old| &**old)));
                }
            }
            Resource::Routes(plan) => {
                if next.tables.get(&plan.name).is_none_or(|old| old.plan != plan) {
                    next.tables
                        .insert(plan.name.clone(), Arc::new(Table { router: Router::new(&plan), plan }));
                    routes_changed = true;
                }
            }
            Resource::Listener(plan) => {
                if next.listeners.get(&plan.name).is_none_or(|old| old.plan != plan) {
                    let old = previous.by_address.get(plan.address.to_string().as_str());
                    let listener = Listener::new(plan, old, shared, keys);
                    Arc::make_mut(&mut next.listeners).insert(listener.plan.name.clone(), Arc::new(listener));
                }
            }
        }
    }
    for found in endpoints {
        if let Some(cluster) = next.clusters.get(&found.cluster) {
            cluster.set_endpoints(found.groups, shared.common.now());
        }
    }
    let listeners_changed = !Arc::ptr_eq(&next.listeners, &previous.listeners);
    if listeners_changed {
        next.by_address =
            Arc::new(next.listeners.values().map(|one| (one.address.clone(), one.clone())).collect());
        next.generation += 1;
    }
    shared.snapshot.store(Arc::new(next));
    removed().filter(|(kind, _)| *kind == "secret").for_each(|(_, name)| shared.common.secrets.remove(name));
    keys.start(shared);
    listeners_changed || routes_changed
}
