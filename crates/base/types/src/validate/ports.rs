//! Validates the named ports of a service instance.

use super::{Violation, limits};
use crate::record::ServicePort;
use std::collections::BTreeSet;

/// Maximum number of named ports on a service instance.
pub const PORTS_MAX: usize = 1000;
/// Longest port name, in bytes: one DNS label.
pub const PORT_NAME_LEN_MAX: usize = 63;

/// Validates a list of named ports, and returns the default port's number.
///
/// # Errors
/// The first broken rule.
pub fn ports(ports: &[ServicePort]) -> Result<i64, Violation> {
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
