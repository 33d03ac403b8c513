//! Validation of api-gateway, http-route and tcp-route entries.

mod access;
mod external;
mod policy;

use super::{gateway::check_exact_tenancy, intention::normalize_permission, tls};
use crate::{
    fields::{is_hostname, is_http_method, one_line},
    pem,
    refusal::{Checked, ensure, quote},
};
use service_config::api_gateway::{FILES, INLINE, with_inherited_tls};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{
        ApiGateway, ApiGatewayListener, EntryStatus, ExternalService, GatewayServiceTls, HttpMatch,
        HttpRoute, ResourceReference, TcpRoute,
    },
};

const GATEWAY: &str = "api-gateway";

pub(super) fn normalize_gateway(owner: &Tenancy, b: &mut ApiGateway) {
    b.status = EntryStatus::default();
    for l in &mut b.listeners {
        l.protocol = types::names::fold(&l.protocol);
        normalize_references(owner, &mut l.tls.certificates, INLINE);
        l.tls.client_ca = pem::tidy(&l.tls.client_ca);
        l.access.iter_mut().for_each(normalize_permission);
        clear_if_empty(&mut l.tls.sds);
    }
    normalize_references(owner, b.backend_certificate.as_mut_slice(), INLINE);
    b.tls.iter_mut().for_each(|tls| clear_if_empty(&mut tls.sds));
    clear_if_empty(&mut b.tls);
    clear_if_empty(&mut b.defaults);
}

/// Removes a block that sets nothing. Clients send such blocks, which older servers cannot store.
fn clear_if_empty<T: Default + PartialEq>(block: &mut Option<T>) {
    *block = block.take().filter(|block| *block != T::default());
}

fn normalize_service_tls(tls: &mut Option<GatewayServiceTls>) {
    tls.iter_mut().for_each(|tls| clear_if_empty(&mut tls.sds));
    clear_if_empty(tls);
}

fn check_service_tls(tls: Option<&GatewayServiceTls>) -> Checked {
    let sds = tls.and_then(|tls| tls.sds.as_ref());
    ensure(
        sds.is_none_or(|sds| !sds.cert_resource.is_empty()),
        || "Services: TLS.SDS.CertResource is required",
    )
}

pub(super) fn warnings(b: &ApiGateway) -> Vec<String> {
    let mut out = Vec::new();
    let terminates = |l: &ApiGatewayListener| !l.tls.certificates.is_empty() || l.tls.sds.is_some();
    if b.tls.as_ref().is_some_and(|tls| !tls.enabled)
        && !with_inherited_tls(b).listeners.iter().any(terminates)
    {
        out.push("TLS has no effect: it is not Enabled, and no listener has a certificate".to_owned());
    }
    for l in b.listeners.iter().filter(|l| !l.is_http() && l.max_request_headers_kb.is_some()) {
        out.push(format!("MaxRequestHeadersKB has no effect on the tcp listener {}", quote(&l.name)));
    }
    out
}

fn normalize_external(services: &mut [ExternalService]) {
    for tls in services.iter_mut().flat_map(|service| &mut service.tls) {
        tls.ca = pem::tidy(&tls.ca);
    }
}

/// Fills in the default kind of each reference, and clears a partition or namespace that equals the entry's own. Kubernetes controllers
/// always set these two fields, but older servers cannot store them.
fn normalize_references(owner: &Tenancy, references: &mut [ResourceReference], kind: &'static str) {
    for r in references {
        if r.kind.is_empty() {
            r.kind = Str::new_static(kind);
        }
        for (given, own) in [(&mut r.partition, owner.partition()), (&mut r.namespace, owner.namespace())] {
            *given = if given.eq_ignore_ascii_case(own) { Str::default() } else { types::names::fold(given) };
        }
    }
}

fn check_reference(list: &str, r: &ResourceReference) -> Checked {
    one_line(list, [("Name", &r.name), ("Namespace", &r.namespace), ("Partition", &r.partition)])?;
    ensure(r.partition.is_empty(), || {
        format!("{list}: Partition {} is not supported, only the entry's own", quote(&r.partition))
    })?;
    ensure(!r.namespace.contains('*'), || format!("{list}: Namespace must not be a wildcard"))
}

pub(super) fn check_gateway(b: &ApiGateway) -> Checked {
    ensure(!b.listeners.is_empty(), || "api gateway must have at least one listener")?;
    let mut names = BTreeSet::new();
    for (i, l) in b.listeners.iter().enumerate() {
        let ordinary = l.name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-');
        ensure(ordinary && !l.name.is_empty(), || {
            format!(
                "listener name {} is invalid, must be at least 1 character and contain only letters, numbers, or dashes",
                quote(&l.name)
            )
        })?;
        ensure(names.insert(&l.name), || {
            format!("found multiple listeners with the name {}", quote(&l.name))
        })?;
        for other in &b.listeners[..i] {
            let same = other.port == l.port;
            // HTTPS listeners can share a port, because SNI distinguishes them.
            let are_https = [l, other].iter().all(|l| l.is_http() && !l.tls.certificates.is_empty());
            ensure(
                !same || (other.protocol == l.protocol && (other.hostname == l.hostname || are_https)),
                || format!("listeners {} and {} cannot be merged", quote(&other.name), quote(&l.name)),
            )?;
        }
    }
    b.tls.iter().try_for_each(|t| tls::check(&t.min_version, &t.max_version, &t.cipher_suites))?;
    with_inherited_tls(b).listeners.iter().try_for_each(check_listener)?;
    b.backend_certificate.iter().try_for_each(|c| check_certificate("BackendCertificate", c))?;
    policy::check_listeners(&b.listeners)
}

fn check_listener(l: &ApiGatewayListener) -> Checked {
    // The text is that of Consul 1.21, so it does not list `http2` and `grpc`.
    ensure(l.protocol == "tcp" || l.is_http(), || {
        format!("unsupported listener protocol {}, must be one of 'tcp', or 'http'", quote(&l.protocol))
    })?;
    ensure(
        l.protocol != "tcp" || l.hostname.is_empty(),
        || "hostname specification is not supported when using TCP",
    )?;
    ensure((1..=65535).contains(&l.port), || format!("listener port {} not in the range 1-65535", l.port))?;
    if !l.hostname.is_empty() && l.hostname != "*" {
        let rest = l.hostname.strip_prefix("*.").unwrap_or(&l.hostname);
        ensure(!rest.contains('*'), || {
            format!(
                "host {} is not valid, a wildcard specifier is only allowed as the left-most label",
                quote(&l.hostname)
            )
        })?;
        ensure(is_hostname(rest), || format!("host {} must be a valid DNS hostname", quote(&l.hostname)))?;
    }
    l.tls.certificates.iter().try_for_each(|c| check_certificate("Certificates", c))?;
    if let Some(sds) = &l.tls.sds {
        ensure(l.tls.certificates.is_empty(), || {
            format!("listener {} cannot have both TLS.Certificates and TLS.SDS", quote(&l.name))
        })?;
        ensure(!sds.cluster_name.is_empty() && !sds.cert_resource.is_empty(), || {
            format!(
                "listener {} needs both ClusterName and CertResource in its own or the gateway's TLS.SDS",
                quote(&l.name)
            )
        })?;
    }
    tls::check(&l.tls.min_version, &l.tls.max_version, &l.tls.cipher_suites)
}

fn check_certificate(key: &str, c: &ResourceReference) -> Checked {
    ensure(c.kind == INLINE || c.kind == FILES, || {
        format!("unsupported certificate kind: {}, must be '{FILES}' or '{INLINE}'", quote(&c.kind))
    })?;
    ensure(!c.name.is_empty(), || "certificate reference must have a name")?;
    check_reference(key, c)
}

fn check_parents(parents: &[ResourceReference]) -> Checked {
    let mut seen = BTreeSet::new();
    for p in parents {
        ensure(p.kind == GATEWAY, || {
            format!("unsupported parent kind: {}, must be '{GATEWAY}'", quote(&p.kind))
        })?;
        check_reference("Parents", p)?;
        ensure(seen.insert((&p.namespace, &p.name, &p.section_name)), || "route parents must be unique")?;
    }
    Ok(())
}

pub(super) fn normalize_http_route(owner: &Tenancy, b: &mut HttpRoute) {
    b.status = EntryStatus::default();
    normalize_references(owner, &mut b.parents, GATEWAY);
    normalize_external(&mut b.external_services);
    for rule in &mut b.rules {
        rule.filters.access.iter_mut().for_each(normalize_permission);
        for m in &mut rule.matches {
            m.method = Str::from(m.method.to_uppercase());
            if m.path.matching.is_empty() {
                m.path.matching = Str::new_static("prefix");
                if m.path.value.is_empty() {
                    m.path.value = Str::new_static("/");
                }
            }
        }
        for s in &mut rule.services {
            s.weight = if s.weight <= 0 { 1 } else { s.weight };
            normalize_service_tls(&mut s.tls);
            clear_if_empty(&mut s.limits);
        }
    }
}

pub(super) fn check_http_route(b: &HttpRoute) -> Checked {
    for h in &b.hostnames {
        ensure(!h.contains('*'), || format!("host {} must not be a wildcard", quote(h)))?;
        ensure(is_hostname(h), || format!("host {} must be a valid DNS hostname", quote(h)))?;
    }
    check_parents(&b.parents)?;
    let mut budget = super::patterns::entry_budget();
    for (i, rule) in b.rules.iter().enumerate() {
        for (j, m) in rule.matches.iter().enumerate() {
            check_match(m).map_err(|e| format!("Rule[{i}], Match[{j}], {e}"))?;
        }
        rule.services.iter().try_for_each(|s| check_exact_tenancy(&s.name))?;
        rule.services.iter().try_for_each(|s| check_service_tls(s.tls.as_ref()))?;
        policy::check_rule(rule, &mut budget).map_err(|why| format!("Rules[{i}].{why}"))?;
    }
    let ports = b.rules.iter().flat_map(|rule| &rule.services).map(|s| (&s.name, s.port));
    external::check(&b.external_services, true, ports)
}

fn check_match(m: &HttpMatch) -> Result<(), String> {
    if !m.method.is_empty() && !is_http_method(&m.method) {
        return Err(format!("Method contains an invalid method {}", quote(&m.method)));
    }
    let path = &m.path;
    match path.matching.as_str() {
        "regex" => {}
        "exact" | "prefix" if path.value.starts_with('/') => {}
        word @ ("exact" | "prefix") => {
            return Err(format!("Path, {word} type match doesn't start with '/': {}", quote(&path.value)));
        }
        _ => return Err("Path, match type should be one of exact, prefix, or regex".to_owned()),
    }
    for (k, h) in m.headers.iter().enumerate() {
        if h.name.is_empty() {
            return Err(format!("Headers[{k}], missing required Name field"));
        }
        if !matches!(h.matching.as_str(), "present" | "exact" | "prefix" | "suffix" | "regex") {
            return Err(format!(
                "Headers[{k}], match type should be one of present, exact, prefix, suffix, or regex"
            ));
        }
    }
    for (k, q) in m.query.iter().enumerate() {
        if q.name.is_empty() {
            return Err(format!("Query[{k}], missing required Name field"));
        }
        if !matches!(q.matching.as_str(), "present" | "exact" | "regex") {
            return Err(format!("Query[{k}], match type should be one of present, exact, or regex"));
        }
    }
    Ok(())
}

pub(super) fn normalize_tcp_route(owner: &Tenancy, b: &mut TcpRoute) {
    for s in &mut b.services {
        normalize_service_tls(&mut s.tls);
        clear_if_empty(&mut s.limits);
    }
    b.status = EntryStatus::default();
    normalize_references(owner, &mut b.parents, GATEWAY);
    normalize_external(&mut b.external_services);
}

pub(super) fn check_tcp_route(b: &TcpRoute) -> Checked {
    ensure(b.services.len() <= 1, || "tcp-route currently only supports one service")?;
    b.services.iter().try_for_each(|s| check_exact_tenancy(&s.name))?;
    b.services.iter().try_for_each(|s| check_service_tls(s.tls.as_ref()))?;
    policy::check_server_names(&b.server_names)?;
    external::check(&b.external_services, false, b.services.iter().map(|s| (&s.name, s.port)))?;
    check_parents(&b.parents)
}
