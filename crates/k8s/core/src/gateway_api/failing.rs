//! Builds rules and routes that fail closed. Omitting an invalid rule instead would let a broader route serve its requests.

use super::keys::Kind;
use types::entry::{DirectResponse, EntryBody, ExternalService, HttpRule, IntentionPermission, TcpService};

/// The name of the placeholder external service that stands in for invalid backends. It cannot collide with real external service names,
/// which all contain dots.
pub(super) const INVALID: &str = "invalid_backend";

/// The status for requests that have no valid backend. For 503, gRPC clients get the status `UNAVAILABLE`.
pub(super) fn status(route: Kind) -> u32 {
    if route == Kind::GRPCRoute { 503 } else { 500 }
}

/// Builds a rule that matches the same requests as `original` and responds with an error.
pub(super) fn rule(route: Kind, original: &HttpRule) -> HttpRule {
    let mut out =
        HttpRule { matches: original.matches.clone(), priority: original.priority, ..HttpRule::default() };
    out.filters.policy.direct_response =
        Some(DirectResponse { status: status(route), ..DirectResponse::default() });
    out
}

pub(super) fn unresolved(name: &str) -> ExternalService {
    ExternalService { name: name.into(), unresolved: true, ..ExternalService::default() }
}

/// Returns a copy of a stored route or gateway that denies all requests and connections. `None` for other entry kinds.
pub(super) fn entry(stored: &EntryBody) -> Option<EntryBody> {
    let mut body = stored.clone();
    match &mut body {
        EntryBody::HttpRoute(route) => {
            route.rules = route.rules.iter().map(|original| rule(Kind::HTTPRoute, original)).collect();
            route.external_services.clear();
        }
        EntryBody::TcpRoute(route) => {
            route.services = vec![TcpService { name: INVALID.into(), ..TcpService::default() }];
            route.external_services = vec![unresolved(INVALID)];
        }
        EntryBody::ApiGateway(gateway) => {
            let deny = IntentionPermission { action: "deny".into(), ..IntentionPermission::default() };
            for listener in &mut gateway.listeners {
                listener.access = vec![deny.clone()];
            }
        }
        _ => return None,
    }
    Some(body)
}
