//! Restricts outbound connections to an allow list when their destination comes from an untrusted source.

use std::net::IpAddr;
use types::net::Cidr;

/// Suffix of the error for a host with no allowed address.
pub(crate) const NOT_ALLOWED: &str = "the address is not in external_checks.allowed_networks";

/// Address ranges of the local host and of cloud metadata services.
const RESERVED: [&str; 8] = [
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "100.100.100.200/32",
    "::/128",
    "::1/128",
    "fe80::/10",
    "fd00:ec2::/32",
];

/// The networks that may be dialed.
///
/// Loopback, link-local and other reserved addresses are allowed only by an entry inside their own range, not by `0.0.0.0/0`.
#[derive(Clone, Debug)]
pub struct AllowList(pub Vec<Cidr>);

impl AllowList {
    pub(crate) fn allows(&self, ip: IpAddr) -> bool {
        let reserved = RESERVED.into_iter().filter_map(Cidr::parse).find(|range| range.contains(ip));
        self.0
            .iter()
            .any(|network| network.contains(ip) && reserved.is_none_or(|range| network.bits >= range.bits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wide_network_excludes_the_host_and_link_local_addresses() {
        let allows = |networks: &[&str], ip: &str| {
            AllowList(networks.iter().map(|text| Cidr::parse(text).unwrap()).collect())
                .allows(ip.parse().unwrap())
        };
        for ip in ["127.0.0.1", "0.0.0.0", "169.254.1.1", "::", "::1", "::ffff:127.0.0.1", "fe80::1"] {
            assert!(!allows(&["0.0.0.0/0", "::/0"], ip), "{ip}");
        }
        assert!(allows(&["0.0.0.0/0"], "192.0.2.1") && allows(&["127.0.0.0/8"], "127.0.0.9"));
        assert!(!allows(&["::/0"], "::ffff:192.0.2.1") && !allows(&[], "192.0.2.1"));
    }
}
