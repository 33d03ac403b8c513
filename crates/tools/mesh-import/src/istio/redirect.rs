//! Determines the target port of a VirtualService redirect that uses `derivePort`.

use super::route::{DerivedPort, Route};

/// The scheme and port on which requests arrive.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    /// Whether requests use TLS; `None` if unknown.
    pub tls: Option<bool>,
    /// The port; `None` if unknown.
    pub port: Option<u32>,
}

fn default_port(tls: bool) -> u32 {
    if tls { 443 } else { 80 }
}

/// Sets a redirect's port as Istio's `derivePort` would, unless the proxy's default is the same.
///
/// By default, the proxy keeps the port of the request's `Host`. It omits the port if the redirect replaces the host.
pub(super) fn derive_port(route: &mut Route<'_>, arrival: Arrival) {
    let (Some(derived), Some(redirect)) =
        (route.action.derived_port.take(), &mut route.action.settings.policy.redirect)
    else {
        return;
    };
    let keeps_host = redirect.host.is_empty();
    let is_implied = match derived {
        DerivedPort::ProtocolDefault => !keeps_host,
        DerivedPort::Request => keeps_host && redirect.scheme.is_empty(),
    };
    if is_implied || redirect.port != 0 {
        return;
    }
    let tls = if redirect.scheme.is_empty() { arrival.tls } else { Some(redirect.scheme == "https") };
    let default = tls.map(default_port);
    let wanted = if derived == DerivedPort::Request { arrival.port } else { default };
    let Some(wanted) = wanted else {
        let field = route.field.at("redirect.derivePort");
        return field.lost("the input does not show where requests arrive; set Port in the redirect");
    };
    let has_no_port =
        !keeps_host || arrival.port.is_some_and(|port| Some(port) == arrival.tls.map(default_port));
    if !(has_no_port && Some(wanted) == default) {
        redirect.port = wanted;
    }
}
