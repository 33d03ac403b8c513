//! Formats 1 to 3 store a named port as the tagged address `consul-port:POSITION:NAME`. The default port has the suffix `:default`.
//!
//! Agents of formats 1 and 2 return these addresses in API responses, so clients may write them back.
//! Cluster peers also exchange ports in this form.

use crate::{
    Str,
    record::{Ports, ServiceAddress, ServicePort},
};
use std::collections::BTreeMap;

const TAG_PREFIX: &str = "consul-port:";
const DEFAULT_SUFFIX: &str = ":default";
/// The width to which a port's position is zero-padded, so that its address tags sort in registration order.
const POSITION_DIGITS: usize = 5;

/// Encodes `ports` as tagged addresses.
pub fn as_addresses(ports: &[ServicePort]) -> impl Iterator<Item = (Str, ServiceAddress)> {
    ports.iter().enumerate().map(|(position, ServicePort { name, port, default })| {
        let suffix = if *default { DEFAULT_SUFFIX } else { "" };
        let tag = format!("{TAG_PREFIX}{position:0POSITION_DIGITS$}:{name}{suffix}");
        (tag.into(), ServiceAddress { address: Str::default(), port: *port })
    })
}

/// Removes the tagged addresses that encode ports, and returns the ports. A nonzero `port` overrides the default port's number.
pub(crate) fn take(tagged: &mut Option<BTreeMap<Str, ServiceAddress>>, port: i64) -> Ports {
    let Some(addresses) = tagged.as_mut().filter(|all| all.keys().any(|tag| tag.starts_with(TAG_PREFIX)))
    else {
        return Ports::default();
    };
    let mut ports = Vec::new();
    addresses.retain(|tag, address| {
        let Some((name, default)) = parse(tag) else { return true };
        let port = if default && port != 0 { port } else { address.port };
        ports.push(ServicePort { name: Str::new(name), port, default });
        false
    });
    tagged.take_if(|rest| rest.is_empty());
    ports.into()
}

/// Returns the port's name and whether it is the default, or `None` for an ordinary address tag.
fn parse(tag: &str) -> Option<(&str, bool)> {
    let (position, rest) = tag.strip_prefix(TAG_PREFIX)?.split_once(':')?;
    let is_position = position.len() == POSITION_DIGITS && position.bytes().all(|b| b.is_ascii_digit());
    is_position.then(|| rest.strip_suffix(DEFAULT_SUFFIX).map_or((rest, false), |name| (name, true)))
}
