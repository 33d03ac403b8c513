//! Socket options that make sockets on Windows behave as they do on Unix.
#![expect(unsafe_code, reason = "socket2 has neither option")]

use socket2::Socket;
use std::{io, os::windows::io::AsRawSocket as _, ptr::null_mut};
use windows_sys::Win32::Networking::WinSock::{
    SIO_UDP_CONNRESET, SO_EXCLUSIVEADDRUSE, SOCKET, SOL_SOCKET, WSAIoctl, setsockopt,
};

fn check(status: i32) -> io::Result<()> {
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sets `SO_EXCLUSIVEADDRUSE`, so that no other process can bind the same port and take its traffic.
pub(super) fn set_exclusive(socket: &Socket) -> io::Result<()> {
    let on = 1_i32;
    // SAFETY: the value has four bytes.
    check(unsafe {
        setsockopt(
            socket.as_raw_socket() as SOCKET,
            SOL_SOCKET,
            SO_EXCLUSIVEADDRUSE,
            (&raw const on).cast(),
            4,
        )
    })
}

/// Turns off `SIO_UDP_CONNRESET`. Otherwise each datagram sent to a closed port makes a later receive fail.
pub(super) fn ignore_unreachable(socket: &Socket) -> io::Result<()> {
    let off = 0_i32;
    // SAFETY: the value has four bytes, and the request is synchronous and has no output.
    check(unsafe {
        WSAIoctl(
            socket.as_raw_socket() as SOCKET,
            SIO_UDP_CONNRESET,
            (&raw const off).cast(),
            4,
            null_mut(),
            0,
            &mut 0,
            null_mut(),
            None,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket::{connect_named_pipe, prepare_datagram, prepare_listener};
    use socket2::{Domain, Type};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use windows_sys::Win32::Networking::WinSock::getsockopt;

    #[test]
    fn ports_are_exclusive() {
        let [tcp, udp] =
            [Type::STREAM, Type::DGRAM].map(|kind| Socket::new(Domain::IPV4, kind, None).unwrap());
        prepare_listener(&tcp).unwrap();
        prepare_datagram(&udp, true).unwrap();
        for socket in [tcp, udp] {
            let mut value = 0_i32;
            // SAFETY: the value has four bytes.
            check(unsafe {
                getsockopt(
                    socket.as_raw_socket() as SOCKET,
                    SOL_SOCKET,
                    SO_EXCLUSIVEADDRUSE,
                    (&raw mut value).cast(),
                    &mut 4,
                )
            })
            .unwrap();
            assert!(value != 0 && !socket.reuse_address().unwrap());
        }
    }

    #[tokio::test]
    async fn a_named_pipe_is_found_as_docker_writes_it() {
        let name = format!("praetor-test-{}", std::process::id());
        let mut server = tokio::net::windows::named_pipe::ServerOptions::new()
            .create(format!(r"\\.\pipe\{name}"))
            .unwrap();
        let mut client = Box::pin(connect_named_pipe(&format!("//./pipe/{name}")).await.unwrap());
        server.connect().await.unwrap();
        client.write_u8(7).await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 7);
    }
}
