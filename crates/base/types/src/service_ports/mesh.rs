//! Named ports in the mesh: a sidecar's `LocalServicePorts` and an upstream's `DestinationPort`.

use crate::{
    legacy,
    names::{Str, fold},
    record::{CheckServiceNode, ServicePort, ServiceProxy, Upstream},
    validate::{self, PORT_NAME_LEN_MAX, Violation},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

/// The base of the services' virtual IP range, 240.0.0.0.
const SERVICES_BASE: u32 = 0xF000_0000;
/// The base of 248.0.0.0/5, the range of virtual IPs for named service ports. Of the host bits, 16 identify the service and the rest the
/// port.
const PORTS_BASE: u32 = 0xF800_0000;
const SLOT_BITS: u32 = 11;
/// Maximum number of services whose named ports can have virtual IPs.
pub const PORT_ADDRESS_SERVICES_MAX: u32 = 65_534;

/// Whether mesh callers can select a port with this name. The name must be usable as a label of a TLS server name.
pub fn is_selectable(name: &str) -> bool {
    (1..=PORT_NAME_LEN_MAX).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
}

impl ServiceProxy {
    /// Validates and sets `local_ports`, and sets `local_service_port` to the number of the default port.
    ///
    /// # Errors
    /// The first broken rule. Nothing is changed.
    pub fn set_local_ports(&mut self, ports: &[ServicePort]) -> Result<(), Violation> {
        if ports.is_empty() {
            return Ok(());
        }
        let wrong = |why: &str| Violation::LocalServicePorts(Str::new(why));
        let default = validate::ports(ports).map_err(|e| wrong(&e.to_string()))?;
        if self.local_service_port > 0 && self.local_service_port != default {
            return Err(wrong("the default differs from LocalServicePort"));
        }
        if !self.local_service_socket_path.is_empty() {
            return Err(wrong("cannot be combined with LocalServiceSocketPath"));
        }
        (self.local_service_port, self.local_ports) = (default, ports.to_vec().into());
        self.config.take_if(|config| config.as_json_text() == "{}");
        Ok(())
    }

    /// Like [`Self::set_local_ports`], but for user input. Earlier releases return the ports in `Config`, which a client may write back.
    /// Such ports are removed from `Config`, and used if `given` is empty.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn accept_local_ports(&mut self, given: &[ServicePort]) -> Result<(), Violation> {
        let written_back = legacy::proxy::take_ports(&mut self.config)?;
        self.set_local_ports(if given.is_empty() { &written_back } else { given })
    }
}

impl Upstream {
    /// Sets `destination_port` from user input. Earlier releases return the port in `Config`, which a client may write back. Such a port is
    /// removed from `Config`, and used if `given` is empty.
    pub fn accept_destination_port(&mut self, given: &str) {
        let written_back = legacy::proxy::take_destination_port(&mut self.config);
        self.destination_port = if given.is_empty() { written_back } else { Str::new(given) };
        self.config.take_if(|config| !self.destination_port.is_empty() && config.as_json_text() == "{}");
    }
}

/// Returns the lower-cased names of the ports that at least one of the sidecar `instances` offers to callers.
pub fn selectable_names(instances: &[CheckServiceNode]) -> BTreeSet<Str> {
    let ports = instances.iter().filter_map(|row| row.service.proxy.as_ref()).flat_map(|p| &*p.local_ports);
    ports.filter(|port| is_selectable(&port.name)).map(|port| fold(&port.name)).collect()
}

/// Derives a virtual IP for each of the [`selectable_names`] from the service's virtual IP.
///
/// DNS and proxies derive the addresses independently, so nothing is stored. A port's slot in the service's address block is the hash of
/// the port name, with linear probing on collisions.
pub fn virtual_addresses(service: Ipv4Addr, names: BTreeSet<Str>) -> BTreeMap<Str, Ipv4Addr> {
    const SLOTS: u32 = 1 << SLOT_BITS;
    let number = u32::from(service).wrapping_sub(SERVICES_BASE);
    if number > PORT_ADDRESS_SERVICES_MAX {
        return BTreeMap::new();
    }
    let mut taken = BTreeSet::new();
    let place = |name: Str| {
        // FNV-1a. This hash must not change, because agents of different releases must derive the same addresses.
        let hash = name.bytes().fold(0x811c_9dc5_u32, |h, b| (h ^ u32::from(b)).wrapping_mul(0x0100_0193));
        let slot = (0..SLOTS).map(|step| (hash % SLOTS + step) % SLOTS).find(|slot| taken.insert(*slot))?;
        Some((name, Ipv4Addr::from(PORTS_BASE | (number << SLOT_BITS) | slot)))
    };
    names.into_iter().map_while(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_that_an_earlier_release_shows_become_fields() {
        let config = |value: serde_json::Value| Some(crate::Opaque::from_json(&value));
        let shown = json!({ "protocol": "http", "praetor_local_service_ports": [["grpc", 90, false], ["http", 80, true]] });
        let mut proxy = ServiceProxy { config: config(shown), ..ServiceProxy::default() };
        proxy.accept_local_ports(&[]).unwrap();
        assert_eq!((proxy.local_ports.len(), proxy.local_service_port), (2, 80));
        assert_eq!(proxy.config, config(json!({ "protocol": "http" })));
        proxy.local_service_port = 81;
        assert!(
            proxy.set_local_ports(&proxy.local_ports.clone()).unwrap_err().to_string().contains("differs")
        );
        for invalid in [json!("x"), json!([["a", 0, true]])] {
            proxy.config = config(json!({ "praetor_local_service_ports": invalid }));
            let error = proxy.accept_local_ports(&[]).unwrap_err().to_string();
            assert!(error.contains("Config.praetor_local_service_ports"), "{error}");
        }

        let mut upstream =
            Upstream { config: config(json!({ "praetor_destination_port": "grpc" })), ..Upstream::default() };
        upstream.accept_destination_port("");
        assert_eq!((upstream.destination_port.as_str(), upstream.config), ("grpc", None));
    }

    #[test]
    fn virtual_addresses_are_stable_and_distinct() {
        let service = Ipv4Addr::new(240, 0, 0, 1);
        assert_eq!(virtual_addresses(service, ["a".into()].into())["a"], Ipv4Addr::new(248, 0, 9, 44));
        let many = virtual_addresses(service, (0..3000).map(|n| format!("p{n}").into()).collect());
        assert_eq!((many.len(), many.values().collect::<BTreeSet<_>>().len()), (2048, 2048));
        assert!(virtual_addresses(Ipv4Addr::new(240, 0, 255, 255), ["a".into()].into()).is_empty());
    }
}
