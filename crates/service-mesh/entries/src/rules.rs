//! Normalization and validation for each kind of entry.

mod api_gateway;
mod chain;
mod gateway;
mod intention;
mod jwt;
mod limits;
mod mesh;
pub(crate) mod patterns;
mod request_limit;
mod resolver;
mod sameness;
mod service;
mod tls;

use crate::{
    Refusal,
    fields::{meta, named},
    pem,
    refusal::{Checked, all_of, ensure},
};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, EntryKind, MESH_NAME, PROXY_DEFAULTS_NAME},
};

/// Longest name of an entry, bytes.
const NAME_MAX: usize = 512;

/// Normalizes names and case, and applies defaults.
pub(crate) fn normalize(entry: &mut ConfigEntry) {
    if entry.kind() == EntryKind::ExportedServices {
        // An exported-services entry covers all namespaces of its partition.
        entry.tenancy = entry.tenancy.node_scope();
        if entry.name.is_empty() {
            entry.name = Str::new(entry.tenancy.partition());
        }
    }
    if entry.kind() == EntryKind::SamenessGroup {
        entry.tenancy = entry.tenancy.node_scope();
    }
    match &mut entry.body {
        EntryBody::ServiceDefaults(b) => service::normalize(b),
        EntryBody::ProxyDefaults(b) => {
            if entry.name.is_empty() {
                entry.name = Str::new_static(PROXY_DEFAULTS_NAME);
            }
            if let Some(config) = b.config.as_ref().and_then(service_config::settings::with_protocol_alias) {
                b.config = Some(config);
            }
        }
        EntryBody::Mesh(_) => entry.name = Str::new_static(MESH_NAME),
        EntryBody::ServiceRouter(b) => chain::normalize_router(b),
        EntryBody::ServiceIntentions(b) => intention::normalize(&entry.name, &entry.tenancy, b),
        EntryBody::IngressGateway(b) => gateway::normalize_ingress(b),
        EntryBody::JwtProvider(b) => jwt::normalize(b),
        EntryBody::RequestLimit(b) => request_limit::normalize(b),
        EntryBody::ApiGateway(b) => api_gateway::normalize_gateway(&entry.tenancy, b),
        EntryBody::HttpRoute(b) => api_gateway::normalize_http_route(&entry.tenancy, b),
        EntryBody::TcpRoute(b) => api_gateway::normalize_tcp_route(&entry.tenancy, b),
        EntryBody::ServiceSplitter(_)
        | EntryBody::ServiceResolver(_)
        | EntryBody::TerminatingGateway(_)
        | EntryBody::ExportedServices(_)
        | EntryBody::SamenessGroup(_)
        | EntryBody::BoundApiGateway(_)
        | EntryBody::InlineCertificate(_)
        | EntryBody::RateLimit(_)
        | EntryBody::ProductUsage(_)
        | EntryBody::FileSystemCertificate(_) => {}
    }
}

/// Clears the fields that only the legacy intention API may set.
pub(crate) fn clear_legacy_fields(entry: &mut ConfigEntry) {
    if let EntryBody::ServiceIntentions(b) = &mut entry.body {
        intention::clear_legacy_fields(b);
    }
}

pub(crate) fn check(entry: &ConfigEntry) -> Checked {
    let name = &entry.name;
    ensure(name.len() <= NAME_MAX, || format!("Name exceeds maximum length {NAME_MAX}"))?;
    limits::check(&entry.body)?;
    match &entry.body {
        EntryBody::ServiceDefaults(b) => return service::check(name, &entry.meta, b),
        EntryBody::ProxyDefaults(b) => service::check_proxy_defaults(name, b)?,
        EntryBody::Mesh(b) => mesh::check(b)?,
        EntryBody::ServiceResolver(b) => resolver::check(name, b)?,
        EntryBody::ServiceSplitter(b) => chain::check_splitter(name, b)?,
        EntryBody::ServiceRouter(b) => chain::check_router(name, b)?,
        EntryBody::ServiceIntentions(b) => intention::check(name, &entry.tenancy, b)?,
        EntryBody::IngressGateway(b) => gateway::check_ingress(name, &entry.tenancy, b)?,
        EntryBody::TerminatingGateway(b) => gateway::check_terminating(name, &entry.tenancy, b)?,
        EntryBody::ExportedServices(b) => gateway::check_exports(name, &entry.tenancy, b)?,
        EntryBody::SamenessGroup(b) => sameness::check(name, b)?,
        EntryBody::JwtProvider(b) => jwt::check(name, b)?,
        EntryBody::ApiGateway(b) => {
            api_gateway::check_gateway(b)?;
            named(name)?;
        }
        EntryBody::BoundApiGateway(_) => return Err(Refusal::ControllerOnly),
        EntryBody::HttpRoute(b) => {
            named(name)?;
            api_gateway::check_http_route(b)?;
        }
        EntryBody::TcpRoute(b) => {
            named(name)?;
            api_gateway::check_tcp_route(b)?;
        }
        EntryBody::InlineCertificate(b) => {
            named(name)?;
            pem::check_pair(&b.certificate, &b.private_key)?;
        }
        EntryBody::FileSystemCertificate(_) => named(name)?,
        EntryBody::RequestLimit(b) => request_limit::check(name, &entry.tenancy, b)?,
        EntryBody::RateLimit(b) => {
            check_global(entry)?;
            b.config.iter().try_for_each(request_limit::check_server_rates)?;
        }
        EntryBody::ProductUsage(_) => check_global(entry)?,
    }
    all_of(&meta(&entry.meta))
}

/// Validates the name and tenancy of a kind that has one entry for the whole cluster.
fn check_global(entry: &ConfigEntry) -> Checked {
    ensure(entry.name == "global", || "Name must be \"global\"")?;
    ensure(
        entry.tenancy.is_default(),
        || "Partition and Namespace must be \"default\": the entry applies to all of them",
    )
}

/// Returns warnings about values in a valid entry that have no effect.
pub(crate) fn warnings(entry: &ConfigEntry) -> Vec<String> {
    let mut out = match &entry.body {
        EntryBody::ServiceDefaults(b) => {
            let upstreams = b.upstream_config.iter().flat_map(|c| c.overrides.iter().chain(&c.defaults));
            let mut out = service::unknown_modes(&b.mode, &b.mesh_gateway.mode);
            out.extend(upstreams.flat_map(crate::proxy::escape_hatch::of_upstream));
            out.extend(service::inbound::warnings(b));
            out
        }
        EntryBody::ProxyDefaults(b) => service::unknown_modes(&b.mode, &b.mesh_gateway.mode),
        EntryBody::FileSystemCertificate(b) if b.certificate.is_empty() || b.private_key.is_empty() => {
            vec!["a listener cannot use it without both Certificate and PrivateKey".to_owned()]
        }
        EntryBody::RequestLimit(b) => request_limit::warnings(b),
        EntryBody::RateLimit(b) => request_limit::server_warnings(b),
        EntryBody::ProductUsage(b) if b.enabled => {
            vec!["Enabled has no effect: Praetor reports no usage".to_owned()]
        }
        EntryBody::ApiGateway(b) => api_gateway::warnings(b),
        _ => Vec::new(),
    };
    out.extend(limits::warnings(&entry.body));
    out
}
