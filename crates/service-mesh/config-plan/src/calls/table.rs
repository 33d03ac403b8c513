//! A discovery chain as a flat list of rules.

use super::version::Version;
use crate::{cluster::ServiceId, report::Access};
use mesh::predict::{self, Route, Share};
use service_config::{
    View,
    chain::{self, Chain, Node, Overrides, Request, Target},
    is_http,
};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    entry::{self, RouteCaller, RouteHttpMatch, Split},
};

/// 100%, in hundredths of a percent.
pub(super) const WHOLE: i64 = 10_000;

/// An ordered list of rules. The first match wins.
pub(super) type Table = Vec<Rule>;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Rule {
    /// The route as proxies get it.
    pub(super) route: Arc<Route>,
    /// Its conditions as they were written, for classes of requests and for descriptions.
    pub(super) http: RouteHttpMatch,
    /// The callers to which the rule applies. Empty means all callers.
    pub(super) callers: Vec<RouteCaller>,
    /// The tenancy of the router.
    pub(super) owner: Tenancy,
    pub(super) prefix_rewrite: Str,
    /// The rule's path and header rewrites, as an opaque string for comparison.
    pub(super) edits: Str,
    /// A gateway's access requirements, as an opaque string for comparison.
    pub(super) guard: Str,
    pub(super) ends: Arc<[End]>,
}

/// A target that receives a share of a routing rule's requests, after all splits and redirects.
#[derive(Clone, PartialEq)]
pub(super) struct End {
    pub(super) name: Str,
    pub(super) share: i64,
    /// The position among the failover targets, or 0 for the primary target.
    pub(super) failover: usize,
    /// The splits that lead to this target, if they modify headers.
    pub(super) splits: Vec<Share>,
    pub(super) receiver: Receiver,
}

#[derive(Clone, PartialEq)]
pub(super) enum Receiver {
    /// A mesh service, protected by its intentions.
    Service { id: ServiceId, is_http: bool, exported_to: Vec<Str> },
    /// The request ends at a peer, a backend outside the mesh, or the caller's own proxy.
    Other(Access),
}

impl End {
    pub(super) fn new(name: impl Into<Str>, receiver: Receiver) -> Self {
        Self { name: name.into(), share: WHOLE, failover: 0, splits: Vec::new(), receiver }
    }

    pub(super) fn status(status: u16) -> Self {
        Self::new(
            format!("status {status}"),
            Receiver::Other(if status < 400 { Access::Allowed } else { Access::Denied }),
        )
    }

    pub(super) fn service(&self) -> Option<&ServiceId> {
        if let Receiver::Service { id, .. } = &self.receiver { Some(id) } else { None }
    }
}

impl Rule {
    /// Builds a catch-all rule.
    pub(super) fn to(ends: Vec<End>) -> Self {
        Self { ends: ends.into(), ..Self::default() }
    }

    /// Builds the rule for a route that forwards to `ends`, unless it answers itself. `None` if proxies do not get the route.
    pub(super) fn of_route(given: &entry::Route, ends: Vec<End>) -> Option<Self> {
        let route = Arc::new(predict::route(given)?);
        let (matches, to) =
            (given.matches.clone().unwrap_or_default(), &given.destination.clone().unwrap_or_default());
        let ends = match (predict::status(&route), &to.policy.redirect) {
            (Some(status), _) => vec![End::status(status)],
            (None, Some(url)) => {
                let slashes = if url.scheme.is_empty() { "" } else { "://" };
                let port = if url.port == 0 { String::new() } else { format!(":{}", url.port) };
                let name = format!(
                    "redirect {}{slashes}{}{port}{}{}",
                    url.scheme, url.host, url.path, url.prefix_rewrite
                );
                vec![End::new(name.trim_end(), Receiver::Other(Access::Allowed))]
            }
            (None, None) => ends,
        };
        let edits =
            (&to.prefix_rewrite, &to.policy.path_regex_rewrite, &to.policy.host_rewrite, &to.request_headers);
        let has_edits = edits != (&Str::default(), &None, &Str::default(), &None);
        Some(Self {
            route,
            http: matches.http.unwrap_or_default(),
            callers: matches.callers,
            edits: if has_edits { format!("{edits:?}").into() } else { Str::default() },
            prefix_rewrite: to.prefix_rewrite.clone(),
            ..Self::to(ends)
        })
    }
}

pub(super) fn services(rules: &[Rule]) -> impl Iterator<Item = &ServiceId> {
    rules.iter().flat_map(|rule| rule.ends.iter()).filter_map(End::service)
}

pub(super) fn size(rules: &[Rule]) -> usize {
    rules.iter().map(|rule| 1 + rule.ends.len() + rule.callers.len()).sum()
}

/// Builds the routing table for a Connect-native caller, which has no proxy and connects directly to the service's instances.
pub(super) fn direct(version: &Version<'_>, service: &ServiceId) -> Table {
    vec![Rule::to(vec![End::new(service.to_string(), receiver(version, service.clone()))])]
}

/// Builds a deny-all table, for a transparent proxy that intentions do not allow to call `service`.
pub(super) fn closed(service: &ServiceId) -> Table {
    vec![Rule::to(vec![End::new(service.to_string(), Receiver::Other(Access::Denied))])]
}

/// Builds the table of a discovery chain. `datacenter` defaults to the local one, and `protocol` to the service's protocol.
pub(super) fn of_chain(
    version: &Version<'_>,
    service: &ServiceId,
    datacenter: &str,
    protocol: &str,
) -> Table {
    of_view(version, &version.view(&service.tenancy), service, datacenter, protocol)
}

/// Like [`of_chain`], but compiles the chain from the entries in `view`.
pub(super) fn of_view(
    version: &Version<'_>,
    view: &View<'_>,
    service: &ServiceId,
    datacenter: &str,
    protocol: &str,
) -> Table {
    let datacenter = if datacenter.is_empty() { &version.cluster.datacenter } else { datacenter };
    let overrides = Overrides { protocol: protocol.into(), ..Overrides::default() };
    let request = Request { service: &service.name, datacenter, trust_domain: "", overrides: &overrides };
    let chain = match chain::compile(view, &request) {
        Ok(chain) => chain,
        Err(why) => {
            return vec![Rule::to(vec![End::new(
                format!("{service} ({why})"),
                Receiver::Other(Access::Unknown),
            )])];
        }
    };
    let Some(Node::Router(routes)) = chain.nodes.get(&chain.start) else {
        return vec![Rule::to(ends(version, &chain, &chain.start))];
    };
    let rule = |routed: &chain::Routed| {
        let rule = Rule::of_route(&routed.route, ends(version, &chain, &routed.next))?;
        Some(Rule { owner: service.tenancy.clone(), ..rule })
    };
    routes.iter().filter_map(rule).collect()
}

/// Collects the final targets of a splitter or resolver.
fn ends(version: &Version<'_>, chain: &Chain, node: &str) -> Vec<End> {
    let mut out = Vec::new();
    for (split, resolver) in chain.branches(node) {
        let share = split.map_or(WHOLE, |split| split.weight.0);
        let targets = [&resolver.target].into_iter().chain(&resolver.failover).filter(|_| share > 0);
        let targets = targets.filter_map(|id| chain.targets.get(id)).enumerate();
        let ends =
            targets.map(|(failover, target)| End { share, failover, ..end(version, target) }).collect();
        out.extend(match split {
            Some(split) => with_split_headers(&split.split, ends),
            None => ends,
        });
    }
    out
}

pub(super) fn with_split_headers(split: &Split, mut ends: Vec<End>) -> Vec<End> {
    let share = split.request_headers.is_some().then(|| predict::share(split));
    for end in &mut ends {
        end.splits.extend(share.clone());
    }
    ends
}

fn end(version: &Version<'_>, target: &Target) -> End {
    let service = ServiceId::new(&target.tenancy, &target.service);
    if !target.peer.is_empty() {
        return End::new(format!("peer:{}/{service}", target.peer), Receiver::Other(Access::Unknown));
    }
    let mut words = vec![service.to_string()];
    if !target.subset.is_empty() {
        words.push(format!("subset {} [{}]", target.subset, target.instances.filter));
    }
    if target.datacenter == version.cluster.datacenter {
        words.extend(version.gateways_to(&service).iter().map(|gateway| format!("via {gateway}")));
    } else {
        words.push(format!("in {}", target.datacenter));
    }
    let defaults = version.view(&service.tenancy).defaults(&service.name);
    let destination = defaults.and_then(|defaults| defaults.destination.as_ref());
    words.extend(destination.map(|to| format!("[{} port {}]", to.addresses.join(", "), to.port)));

    // A terminating gateway selects the service by the SNI, and knows only the mesh's own.
    if target.external
        && version.endpoints.is_only_outside(&service)
        && !version.gateways_to(&service).is_empty()
    {
        return End::new(
            format!("{}, which ExternalSNI hides it from", words.join(" ")),
            Receiver::Other(Access::Denied),
        );
    }
    let is_lambda =
        defaults.iter().flat_map(|d| &d.envoy_extensions).any(|one| one.name == "builtin/aws/lambda");
    let has_endpoint = match destination {
        Some(to) => to.direct || !version.gateways_to(&service).is_empty(),
        None => target.external || is_lambda || version.endpoints.has(&service, &target.instances.filter),
    };
    if !has_endpoint && target.datacenter == version.cluster.datacenter && !version.cluster.is_filtered {
        return End::new(format!("{}, no instance", words.join(" ")), Receiver::Other(Access::Denied));
    }
    End::new(words.join(" "), receiver(version, service))
}

fn receiver(version: &Version<'_>, id: ServiceId) -> Receiver {
    let view = version.view(&id.tenancy);
    Receiver::Service {
        is_http: is_http(view.upstream_protocol(&id.name)),
        exported_to: view.exported_to(&id.name),
        id,
    }
}
