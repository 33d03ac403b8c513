//! The addresses of the host's network interfaces.

use std::net::IpAddr;

/// One address of an interface, with the interface's flags.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub struct Address {
    pub interface: String,
    pub ip: IpAddr,
    pub prefix_length: u8,
    pub is_up: bool,
    pub is_broadcast: bool,
    pub is_loopback: bool,
    pub is_point_to_point: bool,
    pub is_multicast: bool,
    pub has_default_route: bool,
}

/// Lists the addresses of all network interfaces. The list is empty if they cannot be read.
pub fn addresses() -> Vec<Address> {
    let mut all = list();
    let default = cfg_select! {
        target_os = "linux" => { super::routes::default_route_interface() }
        // Probe with addresses that are reserved for documentation, because only a default route covers them.
        _ => { ["203.0.113.1", "2001:db8::1"].iter().find_map(|ip| interface_towards(ip.parse().ok()?, &all)) }
    };
    for address in &mut all {
        address.has_default_route = default.as_ref() == Some(&address.interface);
    }
    all
}

/// Finds the interface that routes to `ip` by connecting a UDP socket, which sends no packet.
#[cfg(any(test, not(target_os = "linux")))]
fn interface_towards(ip: IpAddr, all: &[Address]) -> Option<String> {
    use socket2::{Domain, Socket, Type};
    let to = std::net::SocketAddr::new(ip, 9);
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None).ok()?;
    socket.connect(&to.into()).ok()?;
    let own = socket.local_addr().ok()?.as_socket()?.ip();
    all.iter().find(|address| address.ip == own).map(|address| address.interface.clone())
}

#[cfg(unix)]
fn list() -> Vec<Address> {
    use nix::{ifaddrs, net::if_::InterfaceFlags, sys::socket::SockaddrStorage};
    let ip_of = |address: SockaddrStorage| -> Option<IpAddr> {
        address
            .as_sockaddr_in()
            .map(|v4| v4.ip().into())
            .or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
    };
    let convert = |found: ifaddrs::InterfaceAddress| {
        let ip = ip_of(found.address?)?;
        let ones = match found.netmask.and_then(ip_of) {
            Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
            Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
            None if ip.is_ipv4() => 32,
            None => 128,
        };
        Some(Address {
            interface: found.interface_name,
            ip,
            prefix_length: ones as u8,
            is_up: found.flags.contains(InterfaceFlags::IFF_UP),
            is_broadcast: found.flags.contains(InterfaceFlags::IFF_BROADCAST),
            is_loopback: found.flags.contains(InterfaceFlags::IFF_LOOPBACK),
            is_point_to_point: found.flags.contains(InterfaceFlags::IFF_POINTOPOINT),
            is_multicast: found.flags.contains(InterfaceFlags::IFF_MULTICAST),
            has_default_route: false,
        })
    };
    ifaddrs::getifaddrs().into_iter().flatten().filter_map(convert).collect()
}

#[cfg(windows)]
fn list() -> Vec<Address> {
    let convert = |found: netdev::Interface| {
        found.ip_addrs_with_prefix().into_iter().map(move |network| Address {
            // Prefer the friendly name, such as "Ethernet"; `name` is a GUID.
            interface: found.friendly_name.clone().unwrap_or_else(|| found.name.clone()),
            ip: network.addr(),
            prefix_length: network.prefix_len(),
            is_up: found.is_up(),
            is_broadcast: found.is_broadcast(),
            is_loopback: found.is_loopback(),
            is_point_to_point: found.is_point_to_point(),
            is_multicast: found.is_multicast(),
            has_default_route: false,
        })
    };
    netdev::get_interfaces().into_iter().flat_map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_route_to_localhost_uses_the_loopback_interface() {
        let (all, localhost) = (list(), IpAddr::from([127, 0, 0, 1]));
        let own = all.iter().find(|address| address.ip == localhost).unwrap();
        assert!(own.is_up && own.is_loopback && own.prefix_length == 8, "{own:?}");
        assert_eq!(interface_towards(localhost, &all).as_ref(), Some(&own.interface));
    }
}
