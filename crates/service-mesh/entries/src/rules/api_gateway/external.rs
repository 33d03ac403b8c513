//! Validates the `ExternalServices` of API gateway routes.

use crate::{
    fields::is_hostname,
    pem,
    refusal::{Checked, ensure, quote},
};
use service_config::api_gateway::host_and_port;
use std::{collections::BTreeSet, net::IpAddr};
use types::entry::{ExternalService, ExternalTls, ServiceRef};

const EXTERNAL_ADDRESSES_MAX: usize = 10_000;

/// Validates a route's external services. `ports` lists the route's backend services, each with its `Port`.
pub(super) fn check<'a>(
    services: &[ExternalService],
    http: bool,
    ports: impl Iterator<Item = (&'a ServiceRef, u32)>,
) -> Checked {
    let mut names = BTreeSet::new();
    for (i, service) in services.iter().enumerate() {
        let unique = ensure(names.insert(service.name.to_ascii_lowercase()), || {
            format!("Name {} occurs more than once", quote(&service.name))
        });
        unique
            .and_then(|()| check_one(service, http))
            .map_err(|why| format!("ExternalServices[{i}].{why}"))?;
    }
    for (service, port) in ports.filter(|(_, port)| *port != 0) {
        let field_path = || format!("Port of service {}", quote(service));
        ensure(port <= 65_535, || format!("{} must be between 1 and 65535", field_path()))?;
        ensure(service.has_explicit_tenancy() || !names.contains(&service.to_ascii_lowercase()), || {
            format!("{} does not apply to an external service: its Addresses have the port", field_path())
        })?;
    }
    Ok(())
}

fn check_one(service: &ExternalService, http: bool) -> Checked {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    ensure(
        (1..=253).contains(&service.name.len()) && service.name.bytes().all(is_plain),
        || "Name must have 1 to 253 letters, digits, dashes, underscores or dots",
    )?;
    let alone = ExternalService { name: service.name.clone(), unresolved: true, ..Default::default() };
    ensure(!service.unresolved || *service == alone, || "Unresolved excludes all fields but Name")?;
    ensure(http || !service.http2, || "HTTP2 needs an http-route")?;
    ensure(service.addresses.len() <= EXTERNAL_ADDRESSES_MAX, || {
        format!("Addresses has more than {EXTERNAL_ADDRESSES_MAX} items")
    })?;
    for (i, address) in service.addresses.iter().enumerate() {
        let is_host = |host: &str| host.parse::<IpAddr>().is_ok() || is_hostname(host);
        ensure(host_and_port(address).is_some_and(|(host, _)| is_host(host)), || {
            format!("Addresses[{i}] {} must be HOST:PORT, with brackets around IPv6", quote(address))
        })?;
    }
    service.tls.iter().try_for_each(check_tls)
}

fn check_tls(tls: &ExternalTls) -> Checked {
    ensure(
        tls.ca.is_empty() || pem::are_certificates(&tls.ca),
        || "TLS.CA must consist of PEM certificates",
    )?;
    ensure(tls.sni.is_empty() || is_hostname(&tls.sni), || "TLS.SNI must be a DNS hostname")?;
    ensure(
        !(tls.sni.is_empty() && tls.subject_alt_names.is_empty()),
        || "TLS needs SNI or SubjectAltNames to verify the certificate",
    )?;
    let is_name = |name: &str| {
        is_hostname(name.strip_prefix("*.").unwrap_or(name))
            || name.contains(':') && name.bytes().all(|b| b.is_ascii_graphic())
    };
    let wrong = tls.subject_alt_names.iter().position(|name| !is_name(name));
    wrong.map_or(Ok(()), |i| Err(format!("TLS.SubjectAltNames[{i}] must be a DNS name or a URI").into()))
}
