//! Converts a gateway's AuthorizationPolicies to the `Access` rules of its listeners.

use super::{
    permissions::Destination,
    rule::Policy,
    sources::{Decision, Rules},
};
use crate::{
    budget::size,
    gateway_api,
    istio::{Converter, request_authentication::Issuer},
};
use std::collections::BTreeMap;
use types::entry::{ApiGatewayPolicy, IntentionPermission};

/// The access control settings of an API gateway listener: its `Override` policy and its `Access` permissions.
type Guard = (Option<ApiGatewayPolicy>, Vec<IntentionPermission>);

/// Builds a gateway listener's access settings.
///
/// A listener verifies tokens only from the JWT providers that it references. Providers that no rule uses are therefore listed in an
/// unreachable permission.
fn guard(destination: &Destination<'_, '_>, decision: Decision) -> Guard {
    let (token, is_open) = (decision.required_token(), decision.allows_all());
    let mut access = decision.into_permissions();
    match (destination.unused_providers(&access), token) {
        (Some(idle), _) => access.push(idle),
        (None, Some(jwt)) => {
            return (Some(ApiGatewayPolicy { jwt: Some(jwt), ..Default::default() }), Vec::new());
        }
        (None, None) if is_open => access.clear(),
        (None, None) => {}
    }
    (None, access)
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn guard_gateway(
        &mut self,
        index: usize,
        policies: &[(&Policy<'a>, bool)],
        issuers: &[&Issuer<'a>],
    ) {
        let gateway = &mut self.gateways[index];
        if gateway.closed || (policies.is_empty() && issuers.is_empty()) {
            return;
        }
        // Listeners on one port share their protocol and client CA, so compute the access rules once per port.
        let mut by_port = BTreeMap::<u32, Guard>::new();
        for listener in &mut gateway.listeners {
            let (port, http) = (listener.port(), listener.entry.protocol == "http");
            let found = by_port.entry(port).or_insert_with(|| {
                // Match a listener on port 80 or 443 against 8080 or 8443 too. Policies refer to the gateway pod's port, which depends on
                // the chart that installed the gateway.
                let mapped = [(80, 8080), (443, 8443)]
                    .into_iter()
                    .filter(|_| gateway.origin.group != gateway_api::GROUP);
                let mapped = mapped.filter(|(outer, _)| *outer == port).map(|(_, inner)| inner);
                let destination = Destination {
                    http,
                    at_gateway: true,
                    ports: mapped.chain([port]).collect(),
                    issuers: if http { issuers.to_vec() } else { Vec::new() },
                    ..Destination::any(&gateway.name)
                };
                let has_certificates = !listener.entry.tls.client_ca.is_empty();
                guard(&destination, Rules::new(&destination, policies).for_external_clients(has_certificates))
            });
            if !listener.field.object.reserve(2, size(&found.0) + size(&found.1)) {
                return;
            }
            (listener.entry.overrides, listener.entry.access) = found.clone();
        }
    }
}
