//! The JWT requirements and `Access` lists of an API gateway's listeners and rules.
//!
//! HTTP access rules are part of the route configuration, so changes apply to open connections as long as the filters stay the same.

use super::Gateway;
use crate::{
    jwt::Providers,
    plan::access::{self, Issuers},
    resources::Resources,
};
use proxy_plan::{EscapedSlashes, Filter, Normalization, Route, RouteAccess, access::Access};
use service_config::permissions::jwts_of;
use types::entry::{ApiGatewayListener, IntentionJwt, IntentionPermission};

/// A rule's access requirements.
#[derive(PartialEq)]
pub(super) struct Required<'a> {
    pub(super) jwt: Option<IntentionJwt>,
    pub(super) access: &'a [IntentionPermission],
}

impl Required<'_> {
    fn jwts(&self) -> impl Iterator<Item = &IntentionJwt> {
        self.jwt.iter().chain(self.access.iter().flat_map(jwts_of))
    }
}

/// The access control of an HTTP listener.
pub(super) struct Guard<'a> {
    listener: &'a ApiGatewayListener,
    providers: Providers,
    has_tokens: bool,
    has_access: bool,
    /// Whether the listener's own rules depend on JWTs.
    always_verifies: bool,
    /// Whether the JWT and access requirements vary by request path or host.
    varies: bool,
}

pub(super) fn of_connections(listener: &ApiGatewayListener) -> Option<Box<proxy_plan::Guard>> {
    let rules = || access::of_gateway(&listener.access, None, None, &Issuers::new());
    (!listener.access.is_empty()).then(|| Box::new(proxy_plan::Guard { rules: rules(), dry_run: None }))
}

impl Gateway<'_> {
    /// Builds a listener's access control. Returns `None` until the JWT providers are loaded.
    pub(super) fn guard<'a>(
        &self,
        out: &mut Resources,
        listener: &'a ApiGatewayListener,
        rules: &[&Required<'_>],
    ) -> Option<Guard<'a>> {
        let own = || listener.access.iter().flat_map(jwts_of);
        let jwts = || own().chain(rules.iter().flat_map(|rule| rule.jwts()));
        let clusters = &self.clusters;
        let reads_path =
            |p: &IntentionPermission| p.http.is_some() || p.not.iter().any(|not| not.http.is_some());
        let mut permissions = listener.access.iter().chain(rules.iter().flat_map(|rule| rule.access));
        Some(Guard {
            listener,
            providers: Providers::load(clusters.agent, clusters.inputs, clusters.tenancy, jwts(), out)?,
            has_tokens: jwts().next().is_some(),
            has_access: !listener.access.is_empty() || rules.iter().any(|rule| !rule.access.is_empty()),
            always_verifies: own().next().is_some(),
            varies: rules.windows(2).any(|pair| pair[0] != pair[1]) || permissions.any(reads_path),
        })
    }
}

impl Guard<'_> {
    /// Whether the listener or its routes have any JWT requirement or access rule.
    fn is_active(&self) -> bool {
        self.has_tokens || self.has_access
    }

    /// Returns the route configuration's name. The name changes with the set of access filters, so that a draining listener never receives
    /// routes that rely on filters it lacks.
    pub(super) fn route_name(&self) -> String {
        let [jwt, access] = [(self.has_tokens, "-jwt"), (self.has_access, "-access")]
            .map(|(has, suffix)| if has { suffix } else { "" });
        format!("{}{jwt}{access}", self.listener.port)
    }

    pub(super) fn filters(&self) -> impl Iterator<Item = Filter> {
        let rules = [
            self.has_access.then_some(Filter::ListenerAccess),
            self.is_active().then_some(Filter::RouteAccess),
        ];
        self.providers.filter().into_iter().chain(rules.into_iter().flatten())
    }

    fn rules(&self, list: &[IntentionPermission], jwt: Option<&IntentionJwt>) -> Access {
        access::of_gateway(list, jwt, self.listener.trusted_hops, &self.providers.issuers)
    }

    pub(super) fn of_listener(&self) -> Option<Box<Access>> {
        (!self.listener.access.is_empty()).then(|| Box::new(self.rules(&self.listener.access, None)))
    }

    /// Applies a rule's access requirements to its route. The route skips JWT verification if nothing requires a token there.
    pub(super) fn protect(&self, route: &mut Route, required: &Required<'_>) {
        route.access = match (required.access, &required.jwt) {
            ([], None) => None,
            ([], Some(jwt)) => {
                Some(Box::new(RouteAccess::Tokens(access::token(&self.providers.issuers, jwt))))
            }
            (list, jwt) => Some(Box::new(RouteAccess::Rules(self.rules(list, jwt.as_ref())))),
        };
        route.skip_jwt = self.has_tokens && !self.always_verifies && required.jwts().next().is_none();
    }

    /// Enables normalization, so that an alternative spelling of a protected path or host cannot select a less restrictive rule.
    pub(super) fn normalize(&self, plan: &mut Normalization) {
        if !self.varies {
            return;
        }
        (plan.merge_slashes, plan.strip_host_port) = (true, true);
        if plan.escaped_slashes != Some(EscapedSlashes::RejectRequest) {
            plan.escaped_slashes = Some(EscapedSlashes::UnescapeAndRedirect);
        }
    }
}

#[cfg(test)]
mod tests;
