//! Rules and routes that fail their requests. If they were left out instead, a broader route would serve those.

use super::keys::Kind;
use types::entry::{DirectResponse, EntryBody, ExternalService, HttpRule, IntentionPermission, TcpService};

/// The external service that takes the share of invalid backends. All others have dots in their names.
pub(super) const INVALID: &str = "invalid_backend";

/// The status for requests that have no valid backend. For 503, gRPC clients get the status `UNAVAILABLE`.
pub(super) fn status(route: Kind) -> u32 {
    if route == Kind::GRPCRoute { 503 } else { 500 }
}

/// A rule for the same requests as `original`, which the proxy answers with an error.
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

/// A stored route or gateway that denies all its requests and connections. `None` for other kinds of entries.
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
