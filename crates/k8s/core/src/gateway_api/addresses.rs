//! The requested and assigned addresses of a Gateway.
//!
//! A static address becomes the Service's `loadBalancerIP` or `clusterIP`, so that an allocator validates it. `externalIPs` is not used,
//! because it would let the author of a Gateway intercept the cluster's traffic to any address.

use super::{
    endpoints::{is_routable, parse_address},
    spec::{
        built_in::{Service, ServiceType},
        gateway::{AddressType, GatewaySpec},
        status::Address,
    },
    status::Problem,
};
use std::net::IpAddr;

const ADDRESSES_MAX: usize = 16;
pub(super) const NOT_USABLE: &str = "AddressNotUsable";

pub(super) fn check_types(spec: &GatewaySpec) -> Result<(), Problem> {
    match spec.addresses.iter().all(|address| address.r#type == AddressType::Ip) {
        true => Ok(()),
        false => Err(Problem::new("UnsupportedAddress", "spec.addresses supports only the type IPAddress")),
    }
}

/// Returns the requested static address, validated against the Service type and the existing Service, if any.
pub(super) fn requested(
    spec: &GatewaySpec,
    kind: &ServiceType,
    existing: Option<&Service>,
) -> Result<Option<IpAddr>, Problem> {
    let unusable = |why: String| Err(Problem::new(NOT_USABLE, format!("spec.addresses: {why}")));
    let mut values = spec.addresses.iter().map(|address| &address.value).filter(|value| !value.is_empty());
    let Some(value) = values.next() else { return Ok(None) };
    if let Some(second) = values.next() {
        return unusable(format!("a Service has one static address; remove {value} or {second}"));
    }
    let Some(address) = parse_address(value).filter(|address| is_routable(*address)) else {
        return unusable(format!("{value} is not a routable IP address"));
    };
    match existing.and_then(|service| parse_address(service.spec.cluster_ip.as_ref()?)) {
        Some(current) if *kind != ServiceType::LoadBalancer && current != address => {
            unusable(format!("the cluster IP {current} cannot change; delete the Service to get {address}"))
        }
        _ => Ok(Some(address)),
    }
}

pub(super) fn assigned(service: Option<&Service>) -> Vec<Address> {
    let Some(service) = service else { return Vec::new() };
    let address =
        |kind: &str, value: &Option<String>| Some(Address { r#type: kind.to_owned(), value: value.clone()? });
    if service.spec.r#type != ServiceType::LoadBalancer {
        return address("IPAddress", &service.spec.cluster_ip).into_iter().collect();
    }
    let ingress = service.status.load_balancer.ingress.iter().flatten().take(ADDRESSES_MAX);
    ingress.filter_map(|i| address("IPAddress", &i.ip).or_else(|| address("Hostname", &i.hostname))).collect()
}

/// Fails until the Service has an address. If a static address was requested, the Service must have that address.
pub(super) fn check_assigned(service: Option<&Service>, requested: Option<IpAddr>) -> Result<(), Problem> {
    let all = assigned(service);
    let first =
        all.first().ok_or_else(|| Problem::new("AddressNotAssigned", "the Service has no address yet"))?;
    match requested {
        Some(address) if all.iter().all(|item| parse_address(&item.value) != requested) => Err(Problem::new(
            NOT_USABLE,
            format!("the load balancer has assigned {}, not {address}", first.value),
        )),
        _ => Ok(()),
    }
}
