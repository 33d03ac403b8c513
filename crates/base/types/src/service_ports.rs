//! Validation of named ports in service registrations.

mod mesh;

pub use crate::record::ServicePort;
pub use mesh::{PORT_ADDRESS_SERVICES_MAX, is_selectable, selectable_names, virtual_addresses};

use crate::{
    legacy,
    names::Str,
    record::{Ports, ServiceAddress},
    validate::{self, Violation},
};
use std::collections::BTreeMap;

/// The tagged addresses of an instance.
pub type Tagged = BTreeMap<Str, ServiceAddress>;

/// Validates the `given` ports, and sets `port` to the default port's number.
///
/// Earlier releases return named ports as tagged addresses, which a client may write back. Such addresses are removed from `tagged`, and
/// are used as the ports if `given` is empty.
///
/// # Errors
/// The first broken rule.
pub fn accept(
    given: Vec<ServicePort>,
    port: &mut i64,
    tagged: &mut Option<Tagged>,
) -> Result<Ports, Violation> {
    let written_back = legacy::ports::take(tagged, *port);
    let ports = if given.is_empty() { written_back } else { given.into() };
    if ports.is_empty() {
        return Ok(ports);
    }
    let default = validate::ports(&ports)?;
    if *port != 0 && *port != default {
        return Err(Violation::PortsDisagree { port: *port, default });
    }
    *port = default;
    tagged.take_if(|addresses| addresses.is_empty());
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::PORTS_MAX;

    fn port(name: &str, port: i64, default: bool) -> ServicePort {
        ServicePort { name: name.into(), port, default }
    }

    #[test]
    fn addresses_that_an_earlier_release_shows_become_ports() {
        let address = |tag: &str| (Str::new(tag), ServiceAddress { port: 53, ..ServiceAddress::default() });
        let shown =
            ["consul-port:00000:default", "consul-port:00001:a:default", "consul-port:a:b"].map(address);
        let (mut tagged, mut number) = (Some(Tagged::from(shown.clone())), 0);
        let ports = accept(Vec::new(), &mut number, &mut tagged).unwrap();
        assert_eq!(*ports, [port("default", 53, false), port("a", 53, true)]);
        assert_eq!((number, tagged), (53, Some([address("consul-port:a:b")].into())));
        assert!(legacy::ports::as_addresses(&ports).eq(shown[..2].iter().cloned()));

        let given = vec![port("b", 53, true)];
        assert_eq!(*accept(given.clone(), &mut number, &mut Some(shown.into())).unwrap(), given);
        assert!(accept(Vec::new(), &mut 0, &mut Some([address("consul-port:00000:a")].into())).is_err());
    }

    #[test]
    fn order_is_kept_up_to_the_limit() {
        let ports: Vec<_> = (1..).take(PORTS_MAX).map(|n| port(&format!("p{n}"), n, n == 7)).collect();
        let mut tagged = Some(legacy::ports::as_addresses(&ports).collect());
        assert_eq!(*accept(Vec::new(), &mut 0, &mut tagged).unwrap(), ports);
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
            let error = accept(ports, &mut number, &mut tagged).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!((number, tagged), (80, None));
        }
    }
}
