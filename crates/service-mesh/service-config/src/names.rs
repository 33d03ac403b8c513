//! Names by which proxies and gateways find a service.

use types::{Str, Tenancy};

/// What server names of all services of a partition end with, in a datacenter: gateways that lead there are called so, too.
pub fn partition_name(partition: &str, datacenter: &str, trust_domain: &str) -> Str {
    Str::from(match partition {
        "default" => format!("{datacenter}.internal.{trust_domain}"),
        _ => format!("{partition}.{datacenter}.internal-v1.{trust_domain}"),
    })
}

/// The server name of a service, or of a subset of it, in a datacenter: what TLS asks for, and how clusters of proxies are called.
pub fn server_name(
    subset: &str,
    service: &str,
    tenancy: &Tenancy,
    datacenter: &str,
    trust_domain: &str,
) -> Str {
    let dot = if subset.is_empty() { "" } else { "." };
    let end = partition_name(tenancy.partition(), datacenter, trust_domain);
    Str::from(format!("{subset}{dot}{service}.{}.{end}", tenancy.namespace()))
}
