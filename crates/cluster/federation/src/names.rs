//! Synthetic server addresses.
//!
//! Datacenters federated through gateways may have overlapping private networks, so a remote server's real address is not unique. Gossip
//! and the connection pool need unique addresses.
//! Each server therefore gets one derived from its name, in an unrouted unique local prefix (RFC 4193).

use crate::dial::Target;
use arc_swap::ArcSwap;
use sha2::{Digest, Sha256};
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
};
use types::{Str, member::Member, names::fold};

/// The prefix `fd70:7261:6574::/48` of a server's synthetic IPv6 address. The remaining bits are a hash of its name.
const PREFIX: [u8; 6] = [0xfd, 0x70, 0x72, 0x61, 0x65, 0x74];
/// WAN gossip tag with a server's real address.
pub const ADDRESS_TAG: &str = "wan_addr";
/// WAN gossip tag with a server's primary datacenter.
pub const PRIMARY_TAG: &str = "primary_dc";
/// Node name that means any server of a datacenter.
pub const ANY: &str = "*";

/// Returns the synthetic address of the member `name` (`node.datacenter`), ignoring case.
pub fn address_of(name: &str) -> Ipv6Addr {
    let hash = Sha256::digest(fold(name).as_bytes());
    let mut octets = [0; 16];
    let (prefix, rest) = octets.split_at_mut(PREFIX.len());
    prefix.copy_from_slice(&PREFIX);
    rest.copy_from_slice(&hash[..rest.len()]);
    octets.into()
}

pub(crate) fn is_synthetic(addr: SocketAddr) -> bool {
    matches!(addr.ip(), IpAddr::V6(ip) if ip.octets().starts_with(&PREFIX))
}

/// Splits a WAN member name, `node.datacenter`. With federation through mesh gateways, neither part may contain a dot.
pub fn split(name: &str) -> Option<(&str, &str)> {
    let (node, datacenter) = name.split_once('.')?;
    (!node.is_empty() && !datacenter.is_empty() && !datacenter.contains('.')).then_some((node, datacenter))
}

/// Prepares a WAN member for display: restores its real address and removes internal tags.
pub fn shown(mut member: Member) -> Member {
    member.tags.remove(PRIMARY_TAG);
    let real = member.tags.remove(ADDRESS_TAG);
    if is_synthetic(member.addr)
        && let Some(Ok(addr)) = real.map(|text| text.parse())
    {
        member.addr = addr;
    }
    member
}

/// The route to an address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Route {
    /// Connect directly to this address, because the member is in the same datacenter.
    Direct(SocketAddr),
    /// Tunnel through mesh gateways.
    Tunnel(Target),
}

/// The route for each synthetic address, kept in sync with LAN and WAN membership.
#[derive(Default, Debug)]
pub struct Routes(ArcSwap<HashMap<Ipv6Addr, Route>>);

impl Routes {
    /// Rebuilds the routes to the servers of the local datacenter `own` and to the WAN pool members named in `wan_members`.
    ///
    /// `local` gives the node name and WAN address of each local server. Each datacenter in `always` also gets a wildcard route, which
    /// reaches any of its servers.
    pub fn set<'a>(
        &self,
        own: &str,
        local: impl Iterator<Item = (Str, SocketAddr)>,
        wan_members: impl Iterator<Item = &'a str>,
        always: &[Str],
    ) {
        let mut routes = HashMap::new();
        for datacenter in always.iter().filter(|dc| dc.as_str() != own) {
            let target = Target { node: Str::new_static(ANY), datacenter: datacenter.clone() };
            routes.insert(address_of(&format!("{ANY}.{datacenter}")), Route::Tunnel(target));
        }
        for name in wan_members {
            if let Some((node, datacenter)) = split(name)
                && fold(datacenter) != own
            {
                let target = Target { node: fold(node), datacenter: fold(datacenter) };
                routes.insert(address_of(name), Route::Tunnel(target));
            }
        }
        for (node, addr) in local {
            routes.insert(address_of(&format!("{node}.{own}")), Route::Direct(addr));
        }
        self.0.store(std::sync::Arc::new(routes));
    }

    /// Returns the route to `to`, or `None` for an unknown synthetic address. Real addresses are routed directly.
    pub fn find(&self, to: SocketAddr) -> Option<Route> {
        match to.ip() {
            IpAddr::V6(ip) if is_synthetic(to) => self.0.load().get(&ip).cloned(),
            _ => Some(Route::Direct(to)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use types::member::MemberStatus;

    #[test]
    fn a_name_has_one_address() {
        let a = address_of("node1.dc2");
        assert_eq!(a, address_of("NODE1.DC2"));
        assert_ne!(a, address_of("node1.dc3"));
        assert!(is_synthetic(SocketAddr::new(a.into(), 8302)));
        assert!(!is_synthetic("10.0.0.1:8302".parse().unwrap()));
        assert!(!is_synthetic("[fd00::1]:8302".parse().unwrap()));
    }

    #[test]
    fn names_with_extra_dots_have_no_route() {
        assert_eq!(split("a.dc1"), Some(("a", "dc1")));
        for bad in ["a", "a.", ".dc1", "a.b.dc1", ""] {
            assert_eq!(split(bad), None, "{bad}");
        }
    }

    #[test]
    fn local_servers_are_direct_and_remote_ones_are_tunneled() {
        let routes = Routes::default();
        let near: SocketAddr = "10.0.0.1:8302".parse().unwrap();
        let names = ["s1.dc1", "S2.dc2", "odd"];
        routes.set(
            "dc1",
            [("s1".into(), near)].into_iter(),
            names.into_iter(),
            &["dc0".into(), "dc1".into()],
        );
        let at = |name: &str| routes.find(SocketAddr::new(address_of(name).into(), 8302));
        let tunnel =
            |node: &str, dc: &str| Some(Route::Tunnel(Target { node: node.into(), datacenter: dc.into() }));
        assert_eq!(at("s1.dc1"), Some(Route::Direct(near)));
        assert_eq!(at("s2.dc2"), tunnel("s2", "dc2"));
        assert_eq!(at("*.dc0"), tunnel("*", "dc0"));
        assert_eq!((at("*.dc1"), at("s9.dc9"), at("odd")), (None, None, None));
        assert_eq!(routes.find(near), Some(Route::Direct(near)));
    }

    #[test]
    fn members_are_shown_with_their_real_address() {
        let real: SocketAddr = "10.0.0.1:8302".parse().unwrap();
        let mut member = Member {
            name: "s1.dc1".into(),
            addr: SocketAddr::new(address_of("s1.dc1").into(), 8302),
            tags: BTreeMap::from([(ADDRESS_TAG.into(), "10.0.0.1:8302".into())]),
            status: MemberStatus::Alive,
        };
        assert_eq!(shown(member.clone()).addr, real);
        member.tags.clear();
        assert!(is_synthetic(shown(member).addr), "without the tag there is nothing better to show");
    }
}
