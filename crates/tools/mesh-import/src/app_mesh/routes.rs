//! Reads the routes of a virtual router.

use super::{PROTOCOLS, duration, first_listener, matches, nodes::Nodes, spec};
use crate::{
    budget::{ITEM_BYTES, size},
    object::{Field, Object},
};
use std::{cmp::Reverse, collections::HashMap};
use types::{
    Str,
    entry::{RouteDestination, RouteHttpMatch, Span},
};

const GRPC_EVENTS: [&str; 5] =
    ["cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable"];
/// Disables a timeout. App Mesh uses 0 for this, which a config entry would treat as unset.
const NO_TIMEOUT: Span = Span(-1_000_000_000);

/// A virtual router's route that is not shadowed by earlier routes.
pub(super) struct Route<'a> {
    /// The protocol-specific spec, such as `httpRoute` or `tcpRoute`.
    pub field: Field<'a>,
    pub is_tcp: bool,
    pub conditions: RouteHttpMatch,
    /// The route's timeout and retry settings. The destination service is left unset.
    pub policy: RouteDestination,
    /// The index and weight of each target node. Empty if no target could be resolved.
    pub targets: Vec<(usize, u32)>,
}

/// The retries that App Mesh makes for a route without a retry policy.
pub(super) fn default_policy() -> RouteDestination {
    RouteDestination {
        num_retries: 2,
        retry_on: ["unavailable", "connect-failure", "refused-stream", "reset"].map(Str::from).into(),
        retry_on_status_codes: vec![503],
        ..Default::default()
    }
}

/// Whether a `port` field is absent or equals `port`. Reports any other value.
pub(super) fn check_port(field: &Field<'_>, port: Option<u32>, consequence: &str) -> bool {
    let given = field.u32();
    if given.is_some() && port.is_some() && given != port {
        field.lost(format!("only the first listener is converted, so {consequence}"));
    }
    field.is_converted()
}

/// Returns a virtual router's port, protocol and routes in match order. `documents` holds the router's AWS CLI route documents.
pub(super) fn read<'a>(
    router: &'a Object,
    documents: &[&'a Object],
    nodes: &Nodes<'a>,
) -> (Option<u32>, Str, Vec<Route<'a>>) {
    let spec = spec(router);
    let mapping = first_listener(&spec).map(|listener| listener.get("portMapping"));
    let port = mapping.as_ref().and_then(|mapping| mapping.get("port").u32());
    let protocol = mapping.and_then(|mapping| mapping.get("protocol").word(&PROTOCOLS)).unwrap_or("http");
    let fields = spec
        .get("routes")
        .items()
        .into_iter()
        .chain(documents.iter().take_while(|_| router.work(1, 1)).map(|route| route.spec()));
    let read = |field: Field<'a>| {
        field.get("name").skip();
        Some((field.get("priority").u32(), route(&field, port, nodes)?))
    };
    // Sort the routes by priority. Routes without a priority keep their order, except that a route moves ahead of an earlier route whose
    // shorter prefix would shadow it.
    let mut prefixes = HashMap::<Str, usize>::new();
    let mut keyed = Vec::new();
    for (i, (priority, route)) in fields.filter_map(read).enumerate() {
        let m = &route.conditions;
        let path = if m.path_exact.is_empty() { &m.path_prefix } else { &m.path_exact };
        // Charge the budget for copying the route into a router, and for looking up every prefix of its path.
        let bytes =
            size_of::<Route<'_>>() + size(m) + size(&route.policy) + 4 * ITEM_BYTES * route.targets.len();
        if !(router.reserve(2, bytes) && router.work(path.len(), 2 + path.len() / 32)) {
            break;
        }
        let mut key = (priority.unwrap_or(u32::MAX), i, Reverse((false, 0, 0)));
        if priority.is_none() {
            let rest = path.get(1..).unwrap_or_default();
            let ends = rest.char_indices().map(|(end, _)| end).chain([rest.len()]);
            key.1 = ends.filter_map(|end| prefixes.get(&rest[..end]).copied()).min().unwrap_or(i);
            let is_prefix = m.path_exact.is_empty() && m.path_regex.is_empty();
            key.2 = Reverse((!is_prefix, rest.len(), matches::conditions(m)));
            if is_prefix && matches::conditions(m) == 0 {
                prefixes.entry(rest.into()).or_insert(key.1);
            }
        }
        keyed.push((key, route));
    }
    keyed.sort_by_key(|(key, _)| *key);
    let mut routes: Vec<Route<'a>> = keyed.into_iter().map(|(_, route)| route).collect();
    let reachable = routes
        .iter()
        .position(|route| matches::matches_all(&route.conditions))
        .map_or(routes.len(), |last| last + 1);
    routes.drain(reachable..).for_each(|route| route.field.ignored("an earlier route takes all its traffic"));
    (port, protocol.into(), routes)
}

fn route<'a>(parent: &Field<'a>, port: Option<u32>, nodes: &Nodes<'a>) -> Option<Route<'a>> {
    let kinds = ["httpRoute", "http2Route", "grpcRoute", "tcpRoute"];
    let Some((kind, field)) = kinds.into_iter().find_map(|kind| Some((kind, parent.get(kind).present()?)))
    else {
        return parent.malformed(&format!("one of {}", kinds.join(", ")));
    };
    let (is_tcp, matched) = (kind == "tcpRoute", field.get("match"));
    let conditions =
        if is_tcp { RouteHttpMatch::default() } else { matches::read(&matched, kind == "grpcRoute") };
    let on_port = check_port(&matched.get("port"), port, "the route is left out");
    if !matched.is_converted() {
        ["action", "retryPolicy", "timeout"].iter().for_each(|key| field.get(key).skip());
        if on_port {
            matched.differs("a condition is lost, so the route is left out");
        }
        return None;
    }
    let mut policy = field
        .get("retryPolicy")
        .present()
        .filter(|_| !is_tcp)
        .map_or_else(default_policy, |field| retries(&field));
    if !is_tcp {
        let timeout = |key| {
            duration(&field.get("timeout").get(key)).map(|span| if span.0 == 0 { NO_TIMEOUT } else { span })
        };
        (policy.request_timeout, policy.idle_timeout) =
            (timeout("perRequest").unwrap_or_default(), timeout("idle").unwrap_or_default());
    } else if let Some(idle) = field.at("timeout.idle").present() {
        idle.lost("TCP connections keep the proxy's idle timeout of one hour");
    }
    let targets = targets(&field.at("action.weightedTargets"), nodes);
    Some(Route { field, is_tcp, conditions, policy, targets })
}

/// Returns the targets that receive traffic, merged by service and subset.
fn targets(field: &Field<'_>, nodes: &Nodes<'_>) -> Vec<(usize, u32)> {
    let items = field.items();
    let all_zero = items.iter().all(|item| item.get("weight").u32().unwrap_or(0) == 0);
    let (mut out, mut positions) = (Vec::<(usize, u32)>::new(), HashMap::new());
    for item in items {
        let weight = item.get("weight").u32().unwrap_or(0).max(all_zero.into());
        let Some(i) = nodes.directory.find(&item, "it gets no traffic") else { continue };
        let node = &nodes.all[i];
        if check_port(&item.get("port"), node.port, "the target gets no traffic") && weight > 0 {
            let position = *positions.entry((&node.service, &node.subset)).or_insert(out.len());
            match out.get_mut(position) {
                Some((_, sum)) => *sum = sum.saturating_add(weight),
                None => out.push((i, weight)),
            }
        }
    }
    out
}

fn retries(field: &Field<'_>) -> RouteDestination {
    let mut out =
        RouteDestination { num_retries: field.get("maxRetries").u32().unwrap_or(0), ..Default::default() };
    out.policy.retry.per_try_timeout = duration(&field.get("perRetryTimeout")).unwrap_or_default();
    let events = |key, words: &[&'static str]| {
        field.get(key).items().iter().filter_map(|item| item.word(words)).collect::<Vec<_>>()
    };
    let http = events("httpRetryEvents", &["server-error", "gateway-error", "client-error", "stream-error"]);
    let all =
        [http, events("tcpRetryEvents", &["connection-error"]), events("grpcRetryEvents", &GRPC_EVENTS)]
            .concat();
    // Omit retry conditions if retries are 0, or the proxy would apply its default of one retry.
    for event in all.iter().filter(|_| out.num_retries > 0) {
        let conditions = match *event {
            "server-error" => &["5xx"][..],
            "gateway-error" => &["gateway-error", "reset"],
            "stream-error" => &["refused-stream"],
            "connection-error" => &["connect-failure"],
            "client-error" => {
                out.retry_on_status_codes = vec![409];
                &[]
            }
            _ => std::slice::from_ref(event),
        };
        for condition in conditions {
            if !out.retry_on.iter().any(|known| known == condition) {
                out.retry_on.push((*condition).into());
            }
        }
    }
    out
}
