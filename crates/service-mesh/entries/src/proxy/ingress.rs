//! Hosts and certificates of ingress gateways.

use super::{Checked, each, headers, require};
use std::collections::BTreeSet;
use types::{
    Str,
    entry::{GatewaySds, IngressGateway, IngressListener, IngressService},
};

/// Maximum number of hosts in the certificate that the mesh CA issues to an ingress gateway.
pub const TLS_HOSTS_MAX: usize = 1000;
/// Maximum total bytes of the hosts in a gateway certificate. Common TLS clients reject certificate chains above 64 KiB.
pub const TLS_HOST_BYTES_MAX: usize = 40_000;

/// A host without its `:port`.
pub fn without_port(host: &str) -> &str {
    let is_port = |port: &str| !port.starts_with(['+', '0']) && port.parse::<u16>().is_ok();
    host.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(host, |(name, _)| name)
}

/// Whether a listener terminates TLS with a certificate from the mesh CA.
pub fn uses_mesh_certificate(gateway: &IngressGateway, listener: &IngressListener) -> bool {
    match listener_sds(gateway, listener) {
        // If the SDS configuration is incomplete, fall back to the mesh certificate instead of disabling TLS.
        Some(sds) => sds.cluster_name.is_empty(),
        None => gateway.tls.enabled || listener.tls.as_ref().is_some_and(|tls| tls.enabled),
    }
}

/// Returns the hosts for the gateway's mesh CA certificate, and the reasons for any omitted hosts.
pub fn certificate_hosts(gateway: &IngressGateway) -> (BTreeSet<Str>, Option<String>) {
    let listeners = gateway.listeners.iter().filter(|l| uses_mesh_certificate(gateway, l));
    let hosts = listeners.flat_map(|l| &l.services).flat_map(|s| &s.hosts).filter(|host| *host != "*");
    let mut hosts: BTreeSet<Str> =
        hosts.map(|host| Str::new(without_port(host).trim_end_matches('.'))).collect();
    let (mut count, mut bytes, mut left_out) = (0, 0, None);
    hosts.retain(|host| {
        (count, bytes) = (count + 1, bytes + host.len());
        left_out = Some(if count > TLS_HOSTS_MAX || bytes > TLS_HOST_BYTES_MAX {
            format!("Hosts: a certificate holds at most {TLS_HOSTS_MAX} hosts of {TLS_HOST_BYTES_MAX} bytes together; use wildcards or SDS")
        } else if host.to_ascii_lowercase().starts_with("server.") {
            format!("Hosts: the mesh CA reserves names like {host:?} for servers; use SDS")
        } else {
            return true;
        });
        false
    });
    (hosts, left_out)
}

/// Merges the SDS settings of a service, its listener and the gateway. The most specific level that sets a field wins.
fn inherited(gateway: &IngressGateway, listener: &IngressListener, own: Option<&GatewaySds>) -> GatewaySds {
    let levels = [own, listener.tls.as_ref().and_then(|tls| tls.sds.as_ref()), gateway.tls.sds.as_ref()];
    let first = |field: fn(&GatewaySds) -> &Str| {
        levels.into_iter().flatten().map(field).find(|text| !text.is_empty()).cloned().unwrap_or_default()
    };
    GatewaySds {
        cluster_name: first(|sds| &sds.cluster_name),
        cert_resource: first(|sds| &sds.cert_resource),
        unknown: Default::default(),
    }
}

/// Returns the SDS source of a listener's default certificate, if any.
pub fn listener_sds(gateway: &IngressGateway, listener: &IngressListener) -> Option<GatewaySds> {
    Some(inherited(gateway, listener, None)).filter(|sds| !sds.cert_resource.is_empty())
}

/// Returns the SDS source of a service's own certificate, if any.
pub fn service_sds(
    gateway: &IngressGateway,
    listener: &IngressListener,
    service: &IngressService,
) -> Option<GatewaySds> {
    let own = service.tls.as_ref()?.sds.as_ref().filter(|sds| !sds.cert_resource.is_empty())?;
    Some(inherited(gateway, listener, Some(own)))
}

pub(super) fn check(gateway: &IngressGateway) -> Checked {
    each("Listeners", &gateway.listeners, |listener| {
        let complete = listener_sds(gateway, listener).is_none_or(|sds| !sds.cluster_name.is_empty());
        require(complete, "TLS.SDS.ClusterName is required if CertResource is set")?;
        each("Services", &listener.services, |service| {
            let named = !service.hosts.is_empty() && service.hosts.iter().all(|host| host != "*");
            require(
                named || service_sds(gateway, listener, service).is_none(),
                "TLS.SDS.CertResource requires Hosts, none of which is \"*\"",
            )?;
            headers::check_both(service.request_headers.as_ref(), service.response_headers.as_ref())
        })
    })?;
    certificate_hosts(gateway).1.map_or(Ok(()), |why| Err(why.into()))
}
