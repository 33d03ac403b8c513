//! Named ports of a service instance.
//!
//! They are stored among the instance's tagged addresses, as `consul-port:POSITION:NAME`, followed by `:default` for the default port.
//! Agents of every release therefore store, sync and forward them, and an instance without named ports pays nothing. Code that lists
//! tagged addresses must use [`addresses`], which leaves these entries out.

mod mesh;

pub use mesh::{
    PORT_ADDRESS_SERVICES_MAX, is_selectable, selectable_names, virtual_addresses, visible_config,
};

use crate::{
    definition::ServiceDefinition,
    names::Str,
    record::{NodeService, ServiceAddress},
    validate::{Violation, limits},
};
use std::collections::{BTreeMap, BTreeSet};

/// Most named ports of a service instance.
pub const PORTS_MAX: usize = 1000;
/// Longest port name, in bytes: one DNS label.
pub const PORT_NAME_LEN_MAX: usize = 63;

const TAG_PREFIX: &str = "consul-port:";
const DEFAULT_SUFFIX: &str = ":default";
/// Positions are padded with zeros, so that tags sort in the order of registration.
const POSITION_DIGITS: usize = 5;

/// The stored map of an instance's tagged addresses and named ports.
pub type Tagged = BTreeMap<Str, ServiceAddress>;

/// One element of `Ports`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ServicePort {
    /// Unique within the instance, ignoring case.
    pub name: Str,
    /// Port number.
    pub port: i64,
    /// Whether this is also the instance's `Port`.
    pub default: bool,
}

impl NodeService {
    /// The named ports, in the order of registration.
    pub fn ports(&self) -> impl Iterator<Item = ServicePort> {
        load(self.tagged_addresses.as_ref(), self.port)
    }
}

impl ServiceDefinition {
    /// The named ports, in the order of registration.
    pub fn ports(&self) -> impl Iterator<Item = ServicePort> {
        load(self.tagged_addresses.as_ref(), self.port)
    }
}

/// The tagged addresses, without the named ports.
pub fn addresses(tagged: Option<&Tagged>) -> impl Iterator<Item = (&Str, &ServiceAddress)> {
    tagged.into_iter().flatten().filter(|(tag, _)| parse_tag(tag).is_none())
}

/// One of [`addresses`], by its tag.
pub fn address<'a>(tagged: Option<&'a Tagged>, tag: &str) -> Option<&'a ServiceAddress> {
    tagged?.get(tag).filter(|_| parse_tag(tag).is_none())
}

/// Validates `ports`, stores them in `tagged` and sets `port` to the default's number.
///
/// Earlier releases show named ports as tagged addresses. If a client writes those back, they count as `ports`.
///
/// # Errors
/// The first broken rule. Nothing is changed.
pub fn store(
    mut ports: Vec<ServicePort>,
    port: &mut i64,
    tagged: &mut Option<Tagged>,
) -> Result<(), Violation> {
    if ports.is_empty() {
        ports.extend(load(tagged.as_ref(), *port));
    }
    if ports.is_empty() {
        return Ok(());
    }
    let default = validate(&ports)?;
    if *port != 0 && *port != default {
        return Err(Violation::PortsDisagree { port: *port, default });
    }
    *port = default;
    let tagged = tagged.get_or_insert_default();
    tagged.retain(|tag, _| parse_tag(tag).is_none());
    for (position, ServicePort { name, port, default }) in ports.into_iter().enumerate() {
        let suffix = if default { DEFAULT_SUFFIX } else { "" };
        let tag = format!("{TAG_PREFIX}{position:0POSITION_DIGITS$}:{name}{suffix}");
        tagged.insert(tag.into(), ServiceAddress { address: Str::default(), port });
    }
    Ok(())
}

/// The default port follows the instance's `port`, which WAN address translation can replace.
fn load(tagged: Option<&Tagged>, port: i64) -> impl Iterator<Item = ServicePort> {
    tagged.into_iter().flatten().filter_map(move |(tag, stored)| {
        let (name, default) = parse_tag(tag)?;
        let port = if default && port != 0 { port } else { stored.port };
        Some(ServicePort { name: Str::new(name), port, default })
    })
}

/// Returns the port's name and whether it is the default, or `None` for the tag of an address.
#[inline]
fn parse_tag(tag: &str) -> Option<(&str, bool)> {
    let (position, rest) = tag.strip_prefix(TAG_PREFIX)?.split_once(':')?;
    let is_position = position.len() == POSITION_DIGITS && position.bytes().all(|b| b.is_ascii_digit());
    is_position.then(|| rest.strip_suffix(DEFAULT_SUFFIX).map_or((rest, false), |name| (name, true)))
}

/// Returns the number of the default port.
fn validate(ports: &[ServicePort]) -> Result<i64, Violation> {
    limits::count("ports", ports.len(), PORTS_MAX)?;
    let mut names = BTreeSet::new();
    let mut default_port = None;
    for ServicePort { name, port, default } in ports {
        limits::length("Ports.Name", name, PORT_NAME_LEN_MAX)?;
        if name.is_empty() {
            return Err(Violation::PortNameEmpty);
        }
        if name.contains(|c: char| matches!(c, '.' | ':' | '/') || c.is_whitespace() || c.is_control()) {
            return Err(Violation::PortNameCharacters(name.clone()));
        }
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(Violation::PortNameDuplicate(name.clone()));
        }
        if !(1..=65535).contains(port) {
            return Err(Violation::PortNumber { name: name.clone(), port: *port });
        }
        if *default && default_port.replace(*port).is_some() {
            return Err(Violation::PortDefaultDuplicate);
        }
    }
    default_port.ok_or(Violation::PortDefaultMissing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(name: &str, port: i64, default: bool) -> ServicePort {
        ServicePort { name: name.into(), port, default }
    }

    #[test]
    fn stored_tags_are_stable_and_apart_from_addresses() {
        let mut tagged = Some(Tagged::from([("consul-port:a:b".into(), ServiceAddress::default())]));
        let (ports, mut number) = (vec![port("default", 53, false), port("a", 53, true)], 0);
        store(ports.clone(), &mut number, &mut tagged).unwrap();
        let tags: Vec<_> = tagged.iter().flatten().map(|(tag, _)| tag.as_str()).collect();
        assert_eq!(tags, ["consul-port:00000:default", "consul-port:00001:a:default", "consul-port:a:b"]);
        assert_eq!((number, addresses(tagged.as_ref()).count()), (53, 1));

        store(Vec::new(), &mut number, &mut tagged).unwrap();
        assert!(load(tagged.as_ref(), number).eq(ports), "written back as an earlier release shows them");
        store(vec![port("b", 53, true)], &mut number, &mut tagged).unwrap();
        assert!(load(tagged.as_ref(), 9053).eq([port("b", 9053, true)]));
    }

    #[test]
    fn order_is_kept_up_to_the_limit() {
        let ports: Vec<_> = (1..).take(PORTS_MAX).map(|n| port(&format!("p{n}"), n, n == 7)).collect();
        let mut service = NodeService::default();
        store(Vec::new(), &mut service.port, &mut service.tagged_addresses).unwrap();
        assert_eq!(service, NodeService::default());
        store(ports.clone(), &mut service.port, &mut service.tagged_addresses).unwrap();
        assert!(service.ports().eq(ports));
    }

    #[test]
    fn invalid_ports_are_refused() {
        for (ports, expected) in [
            (vec![port("", 80, true)], "cannot be empty"),
            (vec![port("a:default", 80, true)], "cannot contain"),
            (vec![port("a b", 80, true)], "cannot contain"),
            (vec![port(&"a".repeat(64), 80, true)], "too long"),
            (vec![port("a", 80, true), port("A", 81, false)], "\"A\" has to be unique"),
            (vec![port("a", 0, true)], "\"a\" has 0"),
            (vec![port("a", 65536, true)], "\"a\" has 65536"),
            (vec![port("a", 80, true), port("b", 81, true)], "only one port"),
            (vec![port("a", 80, false)], "must be marked"),
            (vec![port("a", 81, true)], "Port 80 differs"),
            (vec![port("a", 80, true); PORTS_MAX + 1], "Too many ports"),
        ] {
            let (mut number, mut tagged) = (80, None);
            let error = store(ports, &mut number, &mut tagged).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!((number, tagged), (80, None));
        }
    }
}
