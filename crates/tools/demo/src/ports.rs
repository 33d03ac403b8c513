//! Finds taken ports before any process starts.

use crate::Error;
use std::{
    collections::BTreeSet,
    fmt,
    io::ErrorKind,
    net::{SocketAddr, TcpListener, UdpSocket},
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) protocol: Protocol,
    pub(crate) address: SocketAddr,
    /// Who listens on it.
    pub(crate) user: String,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        };
        write!(f, "{protocol} port {} on {}, for {}", self.address.port(), self.address.ip(), self.user)
    }
}

/// Fails unless all ports are free. A port that is taken on several addresses is reported once.
pub(crate) fn check(ports: Vec<Port>) -> Result<(), Error> {
    let mut reported = BTreeSet::new();
    let mut taken = Vec::new();
    for port in ports {
        let bound = match port.protocol {
            Protocol::Tcp => TcpListener::bind(port.address).map(drop),
            Protocol::Udp => UdpSocket::bind(port.address).map(drop),
        };
        match bound {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                if reported.insert((port.protocol, port.address.port())) {
                    taken.push(format!("  {port}"));
                }
            }
            other => other.map_err(Error::io(format!("listen on {port}")))?,
        }
    }
    if taken.is_empty() { Ok(()) } else { Err(Error::PortsTaken(taken)) }
}

pub(crate) async fn listen(address: SocketAddr) -> Result<tokio::net::TcpListener, Error> {
    tokio::net::TcpListener::bind(address).await.map_err(Error::io(format!("listen on {address}")))
}
