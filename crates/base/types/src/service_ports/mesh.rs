//! Named ports in the mesh: a sidecar's `LocalServicePorts` and an upstream's `DestinationPort`.
//!
//! Both are stored under reserved keys of the `Config` next to them. Code that shows a `Config` must use [`visible_config`].

use super::{PORT_NAME_LEN_MAX, ServicePort, validate};
use crate::{
    names::{Opaque, Str, fold},
    record::{CheckServiceNode, ServiceProxy, Upstream},
    validate::Violation,
};
use serde_json::Value as Json;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

const LOCAL_PORTS_KEY: &str = "praetor_local_service_ports";
const DESTINATION_PORT_KEY: &str = "praetor_destination_port";

/// The first virtual address of services.
const SERVICES_BASE: u32 = 0xF000_0000;
/// Ports have virtual addresses in 248.0.0.0/5: 16 bits for the service, and these for the port.
const PORTS_BASE: u32 = 0xF800_0000;
const SLOT_BITS: u32 = 11;
/// Most services whose ports can have virtual addresses.
pub const PORT_ADDRESS_SERVICES_MAX: u32 = 65_534;

fn read(config: Option<&Opaque>, key: &str) -> Option<Json> {
    config.filter(|config| config.as_json_text().contains(key))?.to_json().get_mut(key).map(Json::take)
}

fn write(config: &mut Option<Opaque>, key: &str, value: Json) {
    let mut fields = match config.as_ref().map(Opaque::to_json) {
        Some(Json::Object(fields)) => fields,
        _ => serde_json::Map::new(),
    };
    fields.insert(key.to_owned(), value);
    *config = Some(Opaque::from_json(&fields.into()));
}

/// The `Config` of a proxy or an upstream without the reserved keys.
pub fn visible_config(config: Option<&Opaque>) -> Option<Cow<'_, Opaque>> {
    const KEYS: [&str; 2] = [LOCAL_PORTS_KEY, DESTINATION_PORT_KEY];
    let config = config?;
    if KEYS.iter().any(|key| config.as_json_text().contains(key))
        && let Json::Object(mut fields) = config.to_json()
    {
        fields.retain(|key, _| !KEYS.contains(&key.as_str()));
        return (!fields.is_empty()).then(|| Cow::Owned(Opaque::from_json(&fields.into())));
    }
    Some(Cow::Borrowed(config))
}

/// Whether mesh callers can select a port of this name, which becomes a label of a TLS server name.
pub fn is_selectable(name: &str) -> bool {
    (1..=PORT_NAME_LEN_MAX).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
}

impl ServiceProxy {
    /// `LocalServicePorts`, in the order of registration.
    pub fn local_ports(&self) -> Vec<ServicePort> {
        let stored = read(self.config.as_ref(), LOCAL_PORTS_KEY);
        let stored: Vec<(Str, i64, bool)> =
            stored.and_then(|ports| serde_json::from_value(ports).ok()).unwrap_or_default();
        let ports: Vec<_> =
            stored.into_iter().map(|(name, port, default)| ServicePort { name, port, default }).collect();
        // Earlier releases store any `Config`.
        if validate(&ports).is_ok() { ports } else { Vec::new() }
    }

    /// Validates and stores `LocalServicePorts`, and sets `local_service_port` to the default's number.
    ///
    /// # Errors
    /// The first broken rule. Nothing is changed.
    pub fn store_local_ports(&mut self, ports: &[ServicePort]) -> Result<(), Violation> {
        if ports.is_empty() {
            return Ok(());
        }
        let wrong = |why: &str| Violation::LocalServicePorts(Str::new(why));
        let default = validate(ports).map_err(|e| wrong(&e.to_string()))?;
        if self.local_service_port > 0 && self.local_service_port != default {
            return Err(wrong("the default differs from LocalServicePort"));
        }
        if !self.local_service_socket_path.is_empty() {
            return Err(wrong("cannot be combined with LocalServiceSocketPath"));
        }
        self.local_service_port = default;
        let stored = ports.iter().map(|p| serde_json::json!([p.name.as_str(), p.port, p.default]));
        write(&mut self.config, LOCAL_PORTS_KEY, stored.collect());
        Ok(())
    }
}

impl Upstream {
    /// `DestinationPort`; empty for the default port.
    pub fn destination_port(&self) -> Str {
        match read(self.config.as_ref(), DESTINATION_PORT_KEY) {
            Some(Json::String(name)) => name.into(),
            Some(other) => other.to_string().into(),
            None => Str::default(),
        }
    }

    /// Stores `DestinationPort`, unless it is empty.
    pub fn store_destination_port(&mut self, name: &str) {
        if !name.is_empty() {
            write(&mut self.config, DESTINATION_PORT_KEY, name.into());
        }
    }
}

/// The ports that callers can select at any of these sidecars, by lower-case name.
pub fn selectable_names(instances: &[CheckServiceNode]) -> BTreeSet<Str> {
    let ports = instances.iter().filter_map(|row| row.service.proxy.as_ref()).flat_map(|p| p.local_ports());
    ports.filter(|port| is_selectable(&port.name)).map(|port| fold(&port.name)).collect()
}

/// The virtual address of each of [`selectable_names`], given that of the service.
///
/// DNS and proxies derive them independently, so nothing is stored. The slot of a port is the hash of its name, or else the next free one.
pub fn virtual_addresses(service: Ipv4Addr, names: BTreeSet<Str>) -> BTreeMap<Str, Ipv4Addr> {
    const SLOTS: u32 = 1 << SLOT_BITS;
    let number = u32::from(service).wrapping_sub(SERVICES_BASE);
    if number > PORT_ADDRESS_SERVICES_MAX {
        return BTreeMap::new();
    }
    let mut taken = BTreeSet::new();
    let place = |name: Str| {
        // FNV-1a. Agents of different releases must agree on it.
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
    fn reserved_keys_are_read_back_and_hidden() {
        let own = Opaque::from_json(&json!({ "protocol": "http" }));
        let mut proxy = ServiceProxy { config: Some(own.clone()), ..ServiceProxy::default() };
        let ports = [("grpc", 90, false), ("http", 80, true)].map(|(name, port, default)| ServicePort {
            name: name.into(),
            port,
            default,
        });
        proxy.store_local_ports(&ports).unwrap();
        assert_eq!((proxy.local_ports(), proxy.local_service_port), (ports.to_vec(), 80));
        assert_eq!(visible_config(proxy.config.as_ref()).as_deref(), Some(&own));
        proxy.local_service_port = 81;
        assert!(proxy.store_local_ports(&ports).unwrap_err().to_string().contains("differs"));

        let mut upstream = Upstream::default();
        upstream.store_destination_port("grpc");
        assert_eq!(upstream.destination_port(), "grpc");
        assert_eq!(visible_config(upstream.config.as_ref()), None);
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
