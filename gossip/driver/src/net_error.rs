//! Formats network errors.

use std::io;

/// Formats an error without the OS error number.
pub(crate) fn plain(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::AddrInUse => "address already in use".to_owned(),
        io::ErrorKind::AddrNotAvailable => "cannot assign requested address".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset by peer".to_owned(),
        io::ErrorKind::TimedOut => "i/o timeout".to_owned(),
        io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        _ => e.to_string(),
    }
}

pub(crate) fn dial(to: std::net::SocketAddr, e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::TimedOut => format!("dial tcp {to}: i/o timeout"),
        // A custom error already describes what was tried and why it failed.
        io::ErrorKind::Other => e.to_string(),
        _ => format!("dial tcp {to}: connect: {}", plain(e)),
    }
}

pub(crate) fn read(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            "remote closed the connection without an answer (another encryption key or datacenter?)"
                .to_owned()
        }
        _ => plain(e),
    }
}
