//! Validation rules for new writes only.
//!
//! Stored data may violate these rules, so they are not checked during log apply, snapshot loading or anti-entropy sync.

use super::Violation;
use crate::{
    command::Register,
    record::{HealthCheck, NodeService, ServiceKind},
};
use std::net::{IpAddr, Ipv4Addr};

/// Longest service ID, and longest name of a service, node, prepared query or session, in bytes.
pub const NAME_LEN_MAX: usize = 1024;
/// Longest check ID or name, in bytes. It exceeds the limit for services, because a check's default ID and name embed the service's.
pub const CHECK_NAME_LEN_MAX: usize = 2048;
/// Maximum number of tags on a service instance.
pub const TAGS_MAX: usize = 10_000;
/// Maximum number of checks in one registration or session.
pub const REQUEST_CHECKS_MAX: usize = 4096;
/// Maximum product of tags and checks that one registration or transaction writes, because each check stores its service's tags.
pub const CHECK_TAGS_MAX: usize = 250_000;
/// Maximum number of services and checks that one transaction moves by renaming a node that it has already renamed.
pub const RENAMED_ROWS_MAX: usize = 10_000;
/// Maximum number of config entries that one request plans, or writes and deletes.
pub const ENTRY_CHANGES_MAX: usize = 10_000;
/// Maximum stored size of the config entries of one write.
pub const ENTRY_CHANGES_BYTES_MAX: usize = 8 << 20;

/// Checks the length of a descriptive name, which may contain any character.
///
/// # Errors
/// [`Violation::NameLength`].
pub fn length(field: &'static str, value: &str, max: usize) -> Result<(), Violation> {
    if value.len() > max { Err(Violation::NameLength { field, len: value.len(), max }) } else { Ok(()) }
}

/// Checks a name or ID that appears in URL paths.
///
/// # Errors
/// [`Violation::NameLength`], [`Violation::NameControl`].
pub fn name(field: &'static str, value: &str) -> Result<(), Violation> {
    identifier(field, value, NAME_LEN_MAX)
}

fn identifier(field: &'static str, value: &str, max: usize) -> Result<(), Violation> {
    length(field, value, max)?;
    value
        .chars()
        .find(|c| c.is_control())
        .map_or(Ok(()), |found| Err(Violation::NameControl { field, found }))
}

/// Checks the length of a list.
///
/// # Errors
/// [`Violation::TooMany`].
pub fn count(what: &'static str, count: usize, max: usize) -> Result<(), Violation> {
    if count > max { Err(Violation::TooMany { what, count, max }) } else { Ok(()) }
}

/// Checks a catalog registration.
///
/// # Errors
/// The first broken rule.
pub fn register(request: &Register) -> Result<(), Violation> {
    name("Node name", &request.node)?;
    match &request.service {
        Some(row) => service(row, request.checks.len())?,
        None => count("checks", request.checks.len(), REQUEST_CHECKS_MAX)?,
    }
    request.checks.iter().try_for_each(check)
}

/// Checks the ID and name of a health check.
///
/// # Errors
/// The first broken rule.
pub fn check(row: &HealthCheck) -> Result<(), Violation> {
    length("Check name", &row.name, CHECK_NAME_LEN_MAX)?;
    let id = if row.check_id.is_empty() { &row.name } else { &row.check_id.0 };
    identifier("Check ID", id, CHECK_NAME_LEN_MAX)
}

/// Checks a service instance that is registered together with `checks` health checks.
///
/// # Errors
/// The first broken rule.
pub fn service(row: &NodeService, checks: usize) -> Result<(), Violation> {
    name("Service name", &row.service)?;
    name("Service ID", &row.id)?;
    let tags = row.tags.as_ref().map_or(0, Vec::len);
    count("tags", tags, TAGS_MAX)?;
    count("checks", checks, REQUEST_CHECKS_MAX)?;
    count("tags times checks", tags * checks, CHECK_TAGS_MAX)?;
    let Some(proxy) = row.proxy.as_deref().filter(|_| row.kind == ServiceKind::ConnectProxy) else {
        return Ok(());
    };
    name("Proxy.DestinationServiceName", &proxy.destination_service_name)?;
    let (public, port) = public_listener(row);
    for (index, upstream) in proxy.upstreams.iter().enumerate() {
        name("Upstream destination name", &upstream.destination_name)?;
        let local = upstream.local_bind_address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let wildcard = local.is_unspecified() || public.is_unspecified();
        let overlaps = local == public || (wildcard && local.is_ipv4() == public.is_ipv4());
        if port > 0 && upstream.local_bind_port == port && overlaps {
            return Err(Violation::UpstreamOnPublicPort { index, port });
        }
    }
    Ok(())
}

/// Address and port of a sidecar's public listener according to its registration.
fn public_listener(row: &NodeService) -> (IpAddr, i64) {
    let config = row.proxy.as_ref().and_then(|proxy| proxy.config.as_ref());
    let config = config.map(crate::Opaque::to_json).unwrap_or_default();
    let address = config["bind_address"].as_str().filter(|a| !a.is_empty()).unwrap_or(&row.address);
    let port = &config["bind_port"];
    let port = port.as_i64().or_else(|| port.as_str()?.parse().ok()).filter(|port| *port > 0);
    (address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port.unwrap_or(row.port))
}
