//! The TCP sockets of a pod, from `/proc/net/tcp` and `/proc/net/tcp6`.

const LISTEN: &str = "0A";

/// The concatenated contents of `/proc/net/tcp` and `/proc/net/tcp6`.
#[derive(Debug)]
pub struct Sockets(pub String);

impl Sockets {
    /// Whether any socket listens on the port.
    pub fn is_listening(&self, port: u16) -> bool {
        self.listeners().any(|(_, local)| local == port)
    }

    /// Whether something listens on the port, but not on an address that is reachable through 127.0.0.1.
    pub fn misses_loopback(&self, port: u16) -> bool {
        // The kernel prints each 32 bits of an address as a number in host order.
        let word = |bytes| format!("{:08X}", u32::from_ne_bytes(bytes));
        let loopback = word([127, 0, 0, 1]);
        let mapped = format!("{:016}{}{loopback}", 0, word([0, 0, 255, 255]));
        let accepts = |address: &str| {
            address.bytes().all(|digit| digit == b'0') || address == loopback || address == mapped
        };
        self.is_listening(port) && !self.listeners().any(|(address, local)| local == port && accepts(address))
    }

    /// The local address and port of each listening socket.
    fn listeners(&self) -> impl Iterator<Item = (&str, u16)> {
        self.0.lines().filter_map(|line| {
            let mut columns = line.split_whitespace();
            let (address, port) = columns.nth(1)?.split_once(':')?;
            let port = u16::from_str_radix(port, 16).ok()?;
            (columns.nth(1) == Some(LISTEN)).then_some((address, port))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn a_listener_on_the_pod_address_misses_loopback() {
        let misses = |addresses: &[&str]| {
            let lines: Vec<_> = addresses.iter().map(|address| format!("0: {address}:1F90 0:0 0A")).collect();
            Sockets(lines.join("\n")).misses_loopback(8080)
        };
        assert!(misses(&["0500700A"]) && misses(&["00000000000000000000000001000000"]) && !misses(&[]));
        for address in ["00000000", "0100007F", &"0".repeat(32), "0000000000000000FFFF00000100007F"] {
            assert!(!misses(&["0500700A", address]), "{address}");
        }
    }

    #[test]
    fn only_the_local_port_and_state_count() {
        let sockets = Sockets(
            "sl local_address rem_address st\n\
             0: 00000000:1F90 00000000:0000 0A\n\
             1: 0100007F:4E20 0100007F:9C40 01\n\
             2: 0100007F:9C40 0100007F:4E20 01\n\
             3: 0100007F:4E20 0100007F:9C41 06\n"
                .to_owned(),
        );
        assert!(sockets.is_listening(8080) && !sockets.is_listening(20000));
    }
}
