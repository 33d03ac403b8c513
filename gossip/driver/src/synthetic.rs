//! Servers behind mesh gateways, whose gossip address only stands for their name. Users are shown the name.

use std::net::{IpAddr, SocketAddr};
use types::{member::Member, names::fold};

/// The prefix of the addresses that `federation::names` derives from names.
const PREFIX: [u16; 3] = [0xfd70, 0x7261, 0x6574];

fn is_synthetic(addr: SocketAddr) -> bool {
    matches!(addr.ip(), IpAddr::V6(ip) if ip.segments().starts_with(&PREFIX))
}

/// Reduces the join target `name/address` to the name if the address is synthetic.
pub(crate) fn target(text: &str) -> &str {
    match text.rsplit_once('/') {
        Some((name, addr)) if addr.parse().is_ok_and(is_synthetic) => name,
        _ => text,
    }
}

/// Describes a failed join of `to`, which was given with or without a `name`.
pub(crate) fn join_failure(name: Option<&str>, to: SocketAddr, why: &str) -> String {
    match name {
        Some(name) if is_synthetic(to) => {
            format!("Failed to join {name}: {}", why.replace(&to.to_string(), name))
        }
        Some(name) => format!("Failed to join {name}: {why}"),
        None => format!("Failed to join {to}: {why}"),
    }
}

/// What the member named `own` calls the one at `addr` when it warns about UDP. `None` if their packets travel through mesh gateways,
/// which carry them over TCP.
pub(crate) fn udp_peer(own: &str, members: &[Member], addr: SocketAddr) -> Option<String> {
    if !is_synthetic(addr) {
        return Some(addr.to_string());
    }
    let datacenter = |name: &str| name.rsplit_once('.').map(|(_, dc)| fold(dc));
    let member = members.iter().find(|member| member.addr == addr)?;
    (datacenter(&member.name) == datacenter(own)).then(|| member.name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use types::member::MemberStatus;

    const NEAR: &str = "[fd70:7261:6574::1]:8302";
    const FAR: &str = "[fd70:7261:6574::2]:8302";

    #[test]
    fn a_synthetic_address_is_shown_as_its_name() {
        assert_eq!(target(&format!("*.dc1/{FAR}")), "*.dc1");
        for real in ["s1.dc1/10.0.0.1:8302", "s1.dc1/[fd00::1]:8302", "provider=k8s kubeconfig=/a/b", "host"]
        {
            assert_eq!(target(real), real);
        }
        for (name, to, shown) in [
            (Some("s1.dc2"), FAR, "Failed to join s1.dc2: dial tcp s1.dc2: i/o timeout"),
            (Some("s1.dc2"), "10.0.0.1:1", "Failed to join s1.dc2: dial tcp 10.0.0.1:1: i/o timeout"),
            (None, "10.0.0.1:1", "Failed to join 10.0.0.1:1: dial tcp 10.0.0.1:1: i/o timeout"),
        ] {
            let to = to.parse().unwrap();
            assert_eq!(join_failure(name, to, &crate::ExchangeError::Timeout(to).to_string()), shown);
        }
    }

    #[test]
    fn udp_is_blamed_only_where_it_is_used() {
        let members =
            [("s2.DC1", NEAR), ("s1.dc2", FAR), ("s1.dc3", "10.0.0.1:8302")].map(|(name, addr)| Member {
                name: name.into(),
                addr: addr.parse().unwrap(),
                tags: BTreeMap::new(),
                status: MemberStatus::Alive,
            });
        for (addr, shown) in [
            (NEAR, Some("s2.DC1")),
            (FAR, None),
            ("[fd70:7261:6574::3]:8302", None),
            ("10.0.0.1:8302", Some("10.0.0.1:8302")),
        ] {
            assert_eq!(udp_peer("s1.dc1", &members, addr.parse().unwrap()).as_deref(), shown, "{addr}");
        }
    }
}
