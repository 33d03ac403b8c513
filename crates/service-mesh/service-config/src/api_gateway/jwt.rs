//! The JWT requirements of an API gateway. A `JWT` block without providers counts as unset.

use crate::permissions::jwts_of;
use types::{
    Str,
    entry::{ApiGatewayListener, ApiGatewayPolicy, ConfigEntry, EntryBody, HttpFilters, IntentionJwt},
};

fn of(policy: Option<&ApiGatewayPolicy>) -> Option<&IntentionJwt> {
    policy?.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty())
}

/// Returns the JWT requirement that a listener imposes on all its routes.
pub fn override_jwt(listener: &ApiGatewayListener) -> Option<&IntentionJwt> {
    of(listener.overrides.as_ref())
}

/// Returns a listener's default JWT requirement, for rules that have none.
pub fn default_jwt(listener: &ApiGatewayListener) -> Option<&IntentionJwt> {
    of(listener.defaults.as_ref())
}

/// Returns the JWT requirement in a rule's filters.
pub fn route_jwt(filters: &HttpFilters) -> Option<IntentionJwt> {
    let providers = &filters.jwt.as_ref()?.providers;
    (!providers.is_empty())
        .then(|| IntentionJwt { providers: providers.clone(), unknown: Default::default() })
}

/// Returns a route rule's effective JWT requirement at a listener.
///
/// The rule's requirement, if any, replaces the listener's default. If the listener also has an override, only the override's providers are
/// accepted, and the override's claims take precedence. Any other claims of the same provider stay required, so that an override cannot
/// widen access by omitting them.
pub fn effective_jwt(listener: &ApiGatewayListener, filters: &HttpFilters) -> Option<IntentionJwt> {
    let base = route_jwt(filters).or_else(|| default_jwt(listener).cloned());
    let Some(overriding) = override_jwt(listener) else { return base };
    let mut providers = Vec::new();
    for provider in &overriding.providers {
        let before = providers.len();
        let same = base.iter().flat_map(|jwt| &jwt.providers);
        for other in same.filter(|other| other.name.eq_ignore_ascii_case(&provider.name)) {
            let mut merged = provider.clone();
            let kept = other.verify_claims.iter();
            let kept = kept.filter(|claim| provider.verify_claims.iter().all(|own| own.path != claim.path));
            merged.verify_claims.extend(kept.cloned());
            providers.push(merged);
        }
        if providers.len() == before {
            providers.push(provider.clone());
        }
    }
    Some(IntentionJwt { providers, unknown: Default::default() })
}

pub(super) fn of_listener(listener: &ApiGatewayListener) -> impl Iterator<Item = &Str> {
    let both = override_jwt(listener).into_iter().chain(default_jwt(listener));
    both.chain(listener.access.iter().flat_map(jwts_of)).flat_map(|jwt| &jwt.providers).map(|p| &p.name)
}

/// The names of the JWT providers that an `api-gateway` or `http-route` entry refers to.
pub fn providers(entry: &ConfigEntry) -> Vec<&Str> {
    match &entry.body {
        EntryBody::ApiGateway(b) => b.listeners.iter().flat_map(of_listener).collect(),
        EntryBody::HttpRoute(b) => {
            let filters = b.rules.iter().flat_map(|rule| &rule.filters.jwt);
            let access = b.rules.iter().flat_map(|rule| &rule.filters.access).flat_map(jwts_of);
            let all = filters.flat_map(|jwt| &jwt.providers).chain(access.flat_map(|jwt| &jwt.providers));
            all.map(|p| &p.name).collect()
        }
        _ => Vec::new(),
    }
}
