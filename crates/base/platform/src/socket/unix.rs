//! Unix domain sockets.

#[cfg(windows)]
mod absent;
pub mod handover;

#[cfg(windows)]
pub use absent::{UnixDatagram, UnixListener, UnixStream};
#[cfg(unix)]
pub use tokio::net::{UnixDatagram, UnixListener, UnixStream};

use crate::Feature;
use socket2::{Domain, SockAddr, Socket, Type};
use std::{io, path::Path};

fn socket(kind: Type) -> io::Result<Socket> {
    Feature::UnixSockets.require()?;
    Socket::new(Domain::UNIX, kind, None)
}

/// An unbound datagram socket that blocks.
pub fn datagram() -> io::Result<Socket> {
    socket(Type::DGRAM)
}

/// Connects and disconnects, to learn whether a process listens.
pub fn probe(path: &Path) -> io::Result<()> {
    socket(Type::STREAM)?.connect(&SockAddr::unix(path)?)
}

/// Registers a listening socket with the current runtime.
pub fn listener(socket: Socket) -> io::Result<UnixListener> {
    cfg_select! {
        unix => { UnixListener::from_std(socket.into()) }
        windows => {
            drop(socket);
            Err(Feature::UnixSockets.missing())
        }
    }
}
