//! Listening on wildcard addresses.
//!
//! `0.0.0.0` and `::` each mean both IP families, because clients resolve `localhost` to either `127.0.0.1` or `::1`. Each family
//! gets its own socket, so peer addresses are never IPv4-mapped and `net.ipv6.bindv6only` has no effect.

use crate::{BoxFuture, Datagram, Listener, Stream};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

const BACKLOG: i32 = 1024;

/// Returns the other family's wildcard address, if `addr` is a wildcard address with a fixed port.
fn counterpart(addr: SocketAddr) -> Option<SocketAddr> {
    let other = match addr {
        SocketAddr::V4(a) if a.ip().is_unspecified() => Ipv6Addr::UNSPECIFIED.into(),
        SocketAddr::V6(a) if a.ip().is_unspecified() => Ipv4Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    // Skip port 0, because the IPv4 and IPv6 sockets would be assigned different ephemeral ports.
    (addr.port() != 0).then(|| SocketAddr::new(other, addr.port()))
}

/// Binds every address in `addrs`. A wildcard address is bound on both IPv4 and IPv6, unless `addrs` lists the same port for the other IP
/// version. If the host supports only one of the two versions, the other wildcard is skipped.
///
/// # Errors
/// Binding a requested address fails. If only the added wildcard is in use, that is logged and ignored.
pub fn bind_each<T>(addrs: &[SocketAddr], bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<Vec<T>> {
    let (mut bound, mut missing) = (Vec::with_capacity(addrs.len()), None);
    for &addr in addrs {
        match bind(addr) {
            Ok(socket) => bound.push(socket),
            Err(e) if counterpart(addr).is_some() && lacks_family(addr, &e) => missing = Some(e),
            Err(e) => return Err(e),
        }
    }
    for other in addrs.iter().filter_map(|addr| counterpart(*addr)) {
        if addrs.iter().any(|a| a.is_ipv4() == other.is_ipv4() && a.port() == other.port()) {
            continue;
        }
        match bind(other) {
            Ok(socket) => bound.push(socket),
            Err(error) if lacks_family(other, &error) => {
                tracing::debug!(addr = %other, "this host does not support the address family");
            }
            Err(error) => {
                tracing::warn!(addr = %other, %error, "failed to bind, listening only on the other address family");
            }
        }
    }
    match missing {
        Some(e) if bound.is_empty() => Err(e),
        _ => Ok(bound),
    }
}

/// Whether `error` means that the host lacks the address family of `addr`.
fn lacks_family(addr: SocketAddr, error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP)).is_err()
}

/// Creates a socket restricted to the address family of `addr`.
fn socket(addr: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), kind, Some(protocol))?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Creates a non-blocking TCP listener on one address.
///
/// # Errors
/// The socket cannot be created or bound.
pub fn tcp(addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = socket(addr, Type::STREAM, Protocol::TCP)?;
    platform::socket::prepare_listener(&socket)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Binds a non-blocking UDP socket on one address. Sockets that are all `shared` may use the same port.
///
/// # Errors
/// The socket cannot be created or bound.
pub fn udp(addr: SocketAddr, shared: bool) -> io::Result<std::net::UdpSocket> {
    let socket = socket(addr, Type::DGRAM, Protocol::UDP)?;
    platform::socket::prepare_datagram(&socket, shared)?;
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// The sockets of one listen address: a single socket, or one each for IPv4 and IPv6.
struct Both<T>(T, Option<T>);

impl<T> Both<T> {
    fn new(sockets: Vec<T>) -> io::Result<Self> {
        let mut sockets = sockets.into_iter();
        let first = sockets.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(Self(first, sockets.next()))
    }
}

/// Listens for TCP connections on `addr`. A wildcard address listens on both IPv4 and IPv6.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
    let bound = bind_each(&[addr], |addr| tokio::net::TcpListener::from_std(tcp(addr)?))?;
    bound.iter().for_each(crate::detect_dead_peer);
    Ok(match Both::new(bound)? {
        Both(one, None) => Box::new(one),
        both => Box::new(both),
    })
}

/// Binds a UDP socket to `addr`. A wildcard address is bound on both IPv4 and IPv6.
pub(crate) fn datagram(addr: SocketAddr) -> io::Result<Box<dyn Datagram>> {
    let bound = bind_each(&[addr], |addr| tokio::net::UdpSocket::from_std(udp(addr, false)?))?;
    Ok(match Both::new(bound)? {
        Both(one, None) => Box::new(one),
        both => Box::new(both),
    })
}

impl Listener for Both<tokio::net::TcpListener> {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            let Some(second) = &self.1 else { return Listener::accept(&self.0).await };
            // Both branches are cancel safe.
            tokio::select! {
                accepted = Listener::accept(&self.0) => accepted,
                accepted = Listener::accept(second) => accepted,
            }
        })
    }
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Datagram for Both<tokio::net::UdpSocket> {
    fn send_to<'a>(&'a self, packet: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(async move {
            let own_family = self.0.local_addr()?.is_ipv4() == to.is_ipv4();
            let socket = self.1.as_ref().filter(|_| !own_family).unwrap_or(&self.0);
            socket.send_to(packet, to).await
        })
    }
    fn recv_from<'a>(&'a self, buf: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            let Some(second) = &self.1 else { return self.0.recv_from(buf).await };
            loop {
                // Waiting for readiness consumes no data, so both branches are cancel safe.
                let ready = tokio::select! {
                    ready = self.0.readable() => ready.map(|()| &self.0),
                    ready = second.readable() => ready.map(|()| second),
                };
                match ready?.try_recv_from(buf) {
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                    received => return received,
                }
            }
        })
    }
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Net as _, TokioNet};
    use std::{cell::RefCell, time::Duration};
    use tokio::time::timeout;

    fn addrs(list: &[&str]) -> Vec<SocketAddr> {
        list.iter().map(|a| a.parse().unwrap()).collect()
    }

    #[test]
    fn wildcards_stand_for_both_families() {
        for (requested, bound) in [
            (&["0.0.0.0:1"][..], &["0.0.0.0:1", "[::]:1"][..]),
            (&["[::]:1"], &["[::]:1", "0.0.0.0:1"]),
            (&["0.0.0.0:1", "[::]:1"], &["0.0.0.0:1", "[::]:1"]),
            (&["0.0.0.0:1", "[::1]:1"], &["0.0.0.0:1", "[::1]:1"]),
            (&["0.0.0.0:1", "[::1]:2"], &["0.0.0.0:1", "[::1]:2", "[::]:1"]),
            (&["127.0.0.1:1", "[::1]:1"], &["127.0.0.1:1", "[::1]:1"]),
            (&["0.0.0.0:0"], &["0.0.0.0:0"]),
            (&[], &[]),
        ] {
            assert_eq!(bind_each(&addrs(requested), Ok).unwrap(), addrs(bound), "{requested:?}");
        }
    }

    #[test]
    fn what_was_asked_for_must_be_there_and_the_rest_may_fail() {
        let without = |v6: bool, kind: io::ErrorKind| {
            move |addr: SocketAddr| if addr.is_ipv6() == v6 { Err(kind.into()) } else { Ok(addr) }
        };
        let none = io::ErrorKind::AddrNotAvailable;
        for requested in ["0.0.0.0:1", "[::]:1"] {
            let requested = addrs(&[requested]);
            assert_eq!(bind_each(&requested, without(true, none)).unwrap(), addrs(&["0.0.0.0:1"]));
            assert_eq!(bind_each(&requested, without(false, none)).unwrap(), addrs(&["[::]:1"]));
        }
        let taken = io::ErrorKind::AddrInUse;
        assert_eq!(bind_each(&addrs(&["0.0.0.0:1"]), without(true, taken)).unwrap(), addrs(&["0.0.0.0:1"]));
        assert_eq!(bind_each(&addrs(&["0.0.0.0:1"]), without(false, taken)).unwrap_err().kind(), taken);
        assert_eq!(bind_each(&addrs(&["[::1]:1"]), without(true, none)).unwrap_err().kind(), none);
        let tried = RefCell::new(0);
        let nothing = |_| {
            *tried.borrow_mut() += 1;
            Err::<(), _>(none.into())
        };
        assert_eq!(bind_each(&addrs(&["[::]:1"]), nothing).unwrap_err().kind(), none);
        assert_eq!(*tried.borrow(), 2);
    }

    #[tokio::test]
    async fn packets_and_streams_of_both_families_arrive_with_their_own_addresses() {
        let any = addrs(&["127.0.0.1:0", "[::1]:0"]);
        let any: Vec<_> = any.into_iter().filter(|a| udp(*a, false).is_ok()).collect();
        let listener = any.iter().map(|a| tokio::net::TcpListener::from_std(tcp(*a)?));
        let listener = Both::new(listener.collect::<io::Result<_>>().unwrap()).unwrap();
        let socket = any.iter().map(|a| tokio::net::UdpSocket::from_std(udp(*a, false)?));
        let socket = Both::new(socket.collect::<io::Result<_>>().unwrap()).unwrap();
        let tcp_places = [Some(&listener.0), listener.1.as_ref()].into_iter().flatten();
        let udp_places = [Some(&socket.0), socket.1.as_ref()].into_iter().flatten();
        let limit = Duration::from_secs(5);
        for (tcp_place, udp_place) in tcp_places.zip(udp_places) {
            let to = udp_place.local_addr().unwrap();
            let other = TokioNet.bind_udp(SocketAddr::new(to.ip(), 0)).await.unwrap();
            let from = other.local_addr().unwrap();
            other.send_to(b"ping", to).await.unwrap();
            let mut buf = [0; 16];
            let (n, who) = timeout(limit, Datagram::recv_from(&socket, &mut buf)).await.unwrap().unwrap();
            assert_eq!((&buf[..n], who), (&b"ping"[..], from));
            Datagram::send_to(&socket, b"pong", who).await.unwrap();
            let (n, who) = timeout(limit, other.recv_from(&mut buf)).await.unwrap().unwrap();
            assert_eq!((&buf[..n], who), (&b"pong"[..], to));
            let to = tcp_place.local_addr().unwrap();
            let stream = TokioNet.connect(None, to, limit).await.unwrap();
            let (_accepted, who) = timeout(limit, Listener::accept(&listener)).await.unwrap().unwrap();
            assert_eq!((stream.peer_addr().unwrap(), who.ip()), (to, to.ip()));
        }
    }
}
