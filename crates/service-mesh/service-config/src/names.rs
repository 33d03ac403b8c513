//! The SNIs and cluster names of services.

use types::{Str, Tenancy};

/// Returns the SNI suffix of a partition's services in a datacenter. It is also the cluster name of that partition's gateways.
pub fn partition_name(partition: &str, datacenter: &str, trust_domain: &str) -> Str {
    Str::from(match partition {
        "default" => format!("{datacenter}.internal.{trust_domain}"),
        _ => format!("{partition}.{datacenter}.internal-v1.{trust_domain}"),
    })
}

/// Returns the SNI of a service or subset in a datacenter. It is also the cluster name.
pub fn server_name(
    subset: &str,
    service: &str,
    tenancy: &Tenancy,
    datacenter: &str,
    trust_domain: &str,
) -> Str {
    let dot = if subset.is_empty() { "" } else { "." };
    let suffix = partition_name(tenancy.partition(), datacenter, trust_domain);
    Str::from(format!("{subset}{dot}{service}.{}.{suffix}", tenancy.namespace()))
}
