//! The TCP sockets of a pod, from `/proc/net/tcp` and `/proc/net/tcp6`.

const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";

/// The concatenated text of both tables.
#[derive(Debug)]
pub struct Sockets(pub String);

impl Sockets {
    /// Whether any socket listens on the port.
    pub fn is_listening(&self, port: u16) -> bool {
        self.local_ports(LISTEN).any(|local| local == port)
    }

    /// The number of open connections that were accepted on these ports.
    pub fn accepted(&self, ports: &[u16]) -> u64 {
        self.local_ports(ESTABLISHED).filter(|local| ports.contains(local)).count() as u64
    }

    fn local_ports(&self, state: &str) -> impl Iterator<Item = u16> {
        self.0.lines().filter_map(move |line| {
            let mut columns = line.split_whitespace();
            let (_, port) = columns.nth(1)?.split_once(':')?;
            u16::from_str_radix(port, 16).ok().filter(|_| columns.nth(1) == Some(state))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(sockets.accepted(&[8080, 20000]), 1);
    }
}
