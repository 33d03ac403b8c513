//! Access and traffic policy of API gateways and their routes.

use super::access;
use crate::{
    fields::is_hostname,
    intentions::admission,
    pem,
    proxy::{
        headers::is_host_rewrite,
        route_policy::{Context, check_policy},
    },
    refusal::{Checked, ensure, quote},
    rules::patterns,
};
use pattern::Budget;
use service_config::api_gateway::{default_jwt, destination, override_jwt, route_jwt};
use std::{collections::BTreeSet, net::IpAddr};
use types::{
    Str,
    entry::{ApiGatewayListener, ApiGatewayTls, HttpFilters, HttpRule, IntentionJwt, RoutePolicy},
};

/// Maximum number of trusted proxies in front of a listener.
const LISTENER_HOPS_MAX: u32 = 16;
const SERVER_NAMES_MAX: usize = 256;

pub(super) fn check_listeners(listeners: &[ApiGatewayListener]) -> Checked {
    let mut budget = patterns::entry_budget();
    for (i, l) in listeners.iter().enumerate() {
        let all = check_listener(l)
            .and_then(|()| access::check("Access", &l.access, l.is_http(), &mut budget))
            .and_then(|()| listeners.iter().try_for_each(|other| check_pair(l, other)));
        all.map_err(|why| format!("Listeners[{i}].{why}"))?;
    }
    Ok(())
}

/// Checks two listeners for conflicts. Listeners on the same port must have matching settings. For listeners on different ports, `other`
/// must not use the `TLS.RedirectFrom` port of `l`.
fn check_pair(l: &ApiGatewayListener, other: &ApiGatewayListener) -> Checked {
    let (a, b) = (&l.tls, &other.tls);
    if l.port != other.port {
        let taken = i64::from(a.redirect_from) == other.port || a.redirect_from == b.redirect_from;
        return ensure(a.redirect_from == 0 || !taken, || {
            format!("TLS.RedirectFrom {} is used by listener {}", a.redirect_from, quote(&other.name))
        });
    }
    // A port may terminate TLS for some server names, and pass it through for others.
    let is_mixed =
        a.passthrough != b.passthrough && !(a.certificates.is_empty() && b.certificates.is_empty());
    let settings = [
        ("TLS.ClientCA", is_mixed || a.client_ca == b.client_ca),
        (
            "TLS.ClientCertificateOptional",
            is_mixed || a.client_certificate_optional == b.client_certificate_optional,
        ),
        ("TLS.AcceptUntrusted", is_mixed || a.accept_untrusted == b.accept_untrusted),
        ("Access", l.access == other.access),
        ("RoutePriorities", l.route_priorities == other.route_priorities),
        ("TLS.Passthrough", is_mixed || a.passthrough == b.passthrough),
        ("TLS.RedirectFrom", a.redirect_from == b.redirect_from),
        ("TrustedHops", l.trusted_hops == other.trusted_hops),
        ("TLS.SDS", a.sds == b.sds),
        ("MaxRequestHeadersKB", l.max_request_headers_kb == other.max_request_headers_kb),
        ("Override", override_jwt(l) == override_jwt(other)),
        ("Default", default_jwt(l) == default_jwt(other)),
    ];
    settings.into_iter().try_for_each(|(key, same)| {
        ensure(same, || {
            format!("{key} differs from that of listener {} on the same port", quote(&other.name))
        })
    })
}

fn check_listener(l: &ApiGatewayListener) -> Checked {
    let http = l.is_http();
    for (key, jwt) in [("Override.JWT", override_jwt(l)), ("Default.JWT", default_jwt(l))] {
        ensure(http || jwt.is_none(), || format!("{key} needs the protocol http"))?;
        jwt.map_or(Ok(()), |jwt| check_jwt(key, jwt))?;
    }
    if let Some(hops) = l.trusted_hops {
        ensure(http, || "TrustedHops needs the protocol http")?;
        ensure(hops <= LISTENER_HOPS_MAX, || format!("TrustedHops must be at most {LISTENER_HOPS_MAX}"))?;
    }
    ensure(http || !l.route_priorities, || "RoutePriorities needs the protocol http")?;
    let tls = &l.tls;
    ensure(
        !tls.accept_untrusted || tls.client_certificate_optional,
        || "TLS.AcceptUntrusted needs ClientCertificateOptional",
    )?;
    let terminates = !tls.certificates.is_empty();
    if tls.passthrough {
        ensure(!http, || "TLS.Passthrough needs the protocol tcp")?;
        let alone =
            ApiGatewayTls { passthrough: true, redirect_from: tls.redirect_from, ..Default::default() };
        ensure(*tls == alone, || "TLS.Passthrough cannot be set with other TLS settings than RedirectFrom")?;
    }
    if tls.redirect_from != 0 {
        ensure(
            tls.passthrough || (http && terminates),
            || "TLS.RedirectFrom needs Passthrough, or the protocol http and Certificates",
        )?;
        ensure(
            tls.redirect_from <= 65535 && i64::from(tls.redirect_from) != l.port,
            || "TLS.RedirectFrom must be a port in the range 1-65535 other than the listener's",
        )?;
    }
    if tls.client_ca.is_empty() {
        return ensure(!tls.client_certificate_optional, || "TLS.ClientCertificateOptional needs ClientCA");
    }
    ensure(terminates, || "TLS.ClientCA needs Certificates")?;
    ensure(pem::are_certificates(&tls.client_ca), || "TLS.ClientCA must consist of PEM certificates")
}

fn check_jwt(key: &str, jwt: &IntentionJwt) -> Checked {
    let nameless = jwt.providers.iter().position(|p| p.name.is_empty());
    nameless.map_or_else(
        || admission::check_jwt(key, jwt),
        |i| Err(format!("{key}.Providers[{i}].Name is required").into()),
    )
}

pub(super) fn check_rule(rule: &HttpRule, budget: &mut Budget) -> Checked {
    let has_policy = |f: &HttpFilters| *f.policy != RoutePolicy::default();
    for (i, service) in rule.services.iter().enumerate() {
        ensure(route_jwt(&service.filters).is_none(), || {
            format!("Services[{i}].Filters.JWT is only supported in the filters of the rule")
        })?;
        ensure(!has_policy(&service.filters) && service.filters.access.is_empty(), || {
            format!("Services[{i}].Filters supports only Consul's filters: set the others on the rule")
        })?;
    }
    for (i, m) in rule.matches.iter().enumerate() {
        ensure(!m.path.case_insensitive || m.path.matching != "regex", || {
            format!("Matches[{i}].Path.CaseInsensitive does not apply to a regex: start it with (?i)")
        })?;
        for (j, query) in m.query.iter().enumerate() {
            ensure(!query.invert, || {
                format!("Matches[{i}].Query[{j}].Invert is only supported for headers")
            })?;
        }
    }
    let (filters, jwt) = (&rule.filters, route_jwt(&rule.filters));
    jwt.iter().try_for_each(|jwt| check_jwt("Filters.JWT", jwt))?;
    access::check("Filters.Access", &filters.access, true, budget)?;
    if rule.responds() {
        ensure(
            rule.services.is_empty(),
            || "Services cannot be set with Filters.Redirect or Filters.DirectResponse",
        )?;
    } else if has_policy(filters) || jwt.is_some() || !filters.access.is_empty() {
        ensure(
            !rule.services.is_empty(),
            || "Services is required without Filters.Redirect or Filters.DirectResponse",
        )?;
    }
    let to = destination(rule, "");
    let sets_host = to.request_headers.iter().flat_map(|h| &h.set).any(|(k, v)| is_host_rewrite(k, v));
    ensure(
        !sets_host || to.policy.host_rewrite.is_empty(),
        || "Filters.HostRewrite cannot be combined with Host in Headers",
    )?;
    let mut context = Context::of(&to);
    context.forwards |= !rule.services.is_empty();
    check_policy("Filters", &to.policy, context, budget)?;
    filters.policy.mirrors.iter().enumerate().try_for_each(|(i, mirror)| {
        ensure(!mirror.service.is_empty(), || format!("Filters.Mirrors[{i}].Service is required"))
    })
}

pub(super) fn check_server_names(names: &[Str]) -> Checked {
    ensure(names.len() <= SERVER_NAMES_MAX, || {
        format!("ServerNames exceeds maximum element count {SERVER_NAMES_MAX}")
    })?;
    let mut seen = BTreeSet::new();
    names.iter().enumerate().try_for_each(|(i, name)| {
        let host = name.strip_prefix("*.").unwrap_or(name);
        ensure(is_hostname(host) && !host.ends_with('.') && host.parse::<IpAddr>().is_err(), || {
            format!("ServerNames[{i}] {} must be a DNS hostname, which may start with *.", quote(name))
        })?;
        ensure(seen.insert(name.to_ascii_lowercase()), || {
            format!("ServerNames[{i}] {} occurs more than once", quote(name))
        })
    })
}
