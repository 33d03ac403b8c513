//! The address, port and host conditions of an intention's permissions.

use crate::refusal::{Checked, ensure, quote};
use ipnet::IpNet;
use std::net::IpAddr;
use types::entry::IntentionConditions;

/// Maximum number of items in `IPs`, `RemoteIPs`, `Ports` or `Hosts`.
const CONDITION_ITEMS_MAX: usize = 1024;
/// Longest host name, in bytes.
const HOST_MAX: usize = 253;

/// Parses an address or CIDR block. IPv4-mapped IPv6 is refused, because proxies see such callers as IPv4.
pub fn network(text: &str) -> Option<IpNet> {
    // Also parse as `IpAddr`, because `IpNet` accepts leading zeros, which other tools read as octal.
    let address: IpAddr = text.split('/').next()?.parse().ok()?;
    let network = if text.contains('/') { text.parse().ok()? } else { IpNet::from(address) };
    (address.to_canonical() == address).then(|| network.trunc())
}

/// Whether a pattern is valid in `Hosts`.
pub fn is_host(pattern: &str) -> bool {
    let name = pattern.strip_prefix('*').or_else(|| pattern.strip_suffix('*')).unwrap_or(pattern);
    (1..=HOST_MAX).contains(&pattern.len())
        && !pattern.ends_with('.')
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// Validates the conditions of a permission or exclusion.
pub(crate) fn check(field_path: &str, c: &IntentionConditions) -> Checked {
    let addresses = "must be an IP address or CIDR block, with IPv4 in dotted form";
    each(field_path, "IPs", &c.ips, |ip| network(ip).is_some(), addresses)?;
    each(field_path, "RemoteIPs", &c.remote_ips, |ip| network(ip).is_some(), addresses)?;
    each(field_path, "Ports", &c.ports, |port| (1..=65_535).contains(port), "must be between 1 and 65535")?;
    let hosts = "must be a host name without a port or final dot, and may start or end with one '*'";
    each(field_path, "Hosts", &c.hosts, |host| is_host(host), hosts)
}

fn each<T: ToString>(
    field_path: &str,
    key: &str,
    items: &[T],
    is_valid: fn(&T) -> bool,
    rule: &str,
) -> Checked {
    ensure(items.len() <= CONDITION_ITEMS_MAX, || {
        format!("{field_path}.{key} has more than {CONDITION_ITEMS_MAX} items")
    })?;
    items.iter().enumerate().try_for_each(|(i, item)| {
        ensure(is_valid(item), || format!("{field_path}.{key}[{i}] {} {rule}", quote(&item.to_string())))
    })
}
