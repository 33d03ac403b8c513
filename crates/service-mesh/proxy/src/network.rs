//! Creates listening and upstream sockets.

use crate::{
    common::{Common, Context},
    stream::Io,
};
use platform::socket::{
    AsSocket,
    liveness::{Liveness, SYSTEM_KEEPALIVE, enable_keepalive, set_keepalive},
    unix::{self, UnixListener, UnixStream},
};
use proxy_plan::{Address, Keepalive};
use runtime::BoxFuture;
use socket2::{SockAddr, SockRef, Socket};
use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::Arc,
    time::Duration,
};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const BACKLOG: u32 = 4096;

/// Creates a proxy's TCP sockets, for example in a workload's network namespace.
pub trait Network: Send + Sync + 'static {
    /// Creates a socket of the address family of `address`.
    ///
    /// # Errors
    /// The socket cannot be created.
    fn socket(&self, address: SocketAddr) -> io::Result<TcpSocket>;

    /// The addresses of a host name.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(
            async move { Ok(runtime::resolver::lookup(name, 0).await?.iter().map(SocketAddr::ip).collect()) },
        )
    }

    /// Takes the non-blocking listening socket for `address` that was inherited in a hot restart, if there is one.
    fn inherit(&self, _address: &SockAddr) -> Option<Socket> {
        None
    }
}

/// The `Network` implementation that uses the host's own sockets and resolver.
#[derive(Clone, Copy, Default, Debug)]
pub struct HostNetwork;

impl Network for HostNetwork {
    fn socket(&self, address: SocketAddr) -> io::Result<TcpSocket> {
        if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
    }
}

/// A listening socket.
pub(crate) enum Bound {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Bound {
    /// Opens a listening socket and registers it with the current runtime.
    pub(crate) fn new(context: &Context, address: &Address, only_v6: bool) -> io::Result<Self> {
        let network = &context.network;
        match address {
            Address::Tcp(host, port) => {
                let at = (host.as_str(), *port).to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
                if let Some(inherited) = network.inherit(&at.into()) {
                    configure(&inherited, context)?;
                    enable_keepalive(&inherited)?;
                    return TcpListener::from_std(inherited.into()).map(Self::Tcp);
                }
                let socket = network.socket(at)?;
                platform::socket::prepare_listener(&SockRef::from(&socket))?;
                // Accepted sockets inherit these options.
                enable_keepalive(&socket)?;
                configure(&socket, context)?;
                if at.is_ipv6() {
                    SockRef::from(&socket).set_only_v6(only_v6)?;
                }
                socket.bind(at)?;
                socket.listen(BACKLOG).map(Self::Tcp)
            }
            Address::Unix(path, mode) => {
                let path = path.as_str();
                if let Some(inherited) = network.inherit(&SockAddr::unix(path)?) {
                    return unix::listener(inherited).map(Self::Unix);
                }
                let is_abandoned = std::fs::metadata(path).is_ok_and(|file| platform::fs::is_socket(&file))
                    && unix::probe(path.as_ref())
                        .is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused);
                if is_abandoned {
                    std::fs::remove_file(path)?;
                }
                let listener = UnixListener::bind(path)?;
                if let Some(mode) = mode {
                    platform::fs::set_mode(path, *mode)?;
                }
                Ok(Self::Unix(listener))
            }
        }
    }

    /// The next connection, and its client's address.
    pub(crate) async fn accept(&self, liveness: &Arc<Liveness>) -> io::Result<(Io, Option<SocketAddr>)> {
        match self {
            Self::Tcp(listener) => listener
                .accept()
                .await
                .map(|(stream, from)| (Io::Tcp(liveness.monitor(stream)), Some(canonical(from)))),
            Self::Unix(listener) => Ok((Io::Unix(listener.accept().await?.0), None)),
        }
    }

    /// Accepts a backlogged connection without waiting for a readiness event.
    pub(crate) fn accept_queued(&self, liveness: &Arc<Liveness>) -> Option<(Io, Option<SocketAddr>)> {
        let Self::Tcp(listener) = self else { return None };
        let (socket, from) = SockRef::from(listener).accept().ok()?;
        socket.set_nonblocking(true).ok()?;
        let stream = TcpStream::from_std(socket.into()).ok()?;
        Some((Io::Tcp(liveness.monitor(stream)), from.as_socket().map(canonical)))
    }

    pub(crate) fn duplicate(&self) -> io::Result<Socket> {
        match self {
            Self::Tcp(listener) => SockRef::from(listener).try_clone(),
            Self::Unix(listener) => SockRef::from(listener).try_clone(),
        }
    }
}

fn configure(socket: &impl AsSocket, context: &Context) -> io::Result<()> {
    let socket = SockRef::from(socket);
    if let Some(bytes) = context.limits.unsent_bytes {
        platform::socket::limit_unsent(&socket, bytes);
    }
    socket.set_tcp_nodelay(true)
}

/// Converts an IPv4-mapped address to IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Returns a connection's local address or, with `original`, its destination before redirection.
pub(crate) fn destination(io: &Io, original: bool) -> Option<SocketAddr> {
    let Io::Tcp(stream) = io else { return None };
    let (local, socket) = (canonical(stream.local_addr().ok()?), SockRef::from(&**stream));
    let before = original.then(|| platform::socket::original_destination(&socket, local.is_ipv4()));
    Some(before.flatten().map_or(local, canonical))
}

/// Tries a host's addresses in order until one connects.
pub(crate) async fn connect(
    common: &Common,
    address: &Address,
    keepalive: Option<Keepalive>,
) -> io::Result<Io> {
    let (host, port) = match address {
        Address::Unix(path, _) => return UnixStream::connect(path.as_str()).await.map(Io::Unix),
        Address::Tcp(host, port) => (host.as_str(), *port),
    };
    let mut error = io::ErrorKind::NotFound.into();
    for at in runtime::resolver::lookup(host, port).await? {
        let socket = common.context.network.socket(at)?;
        configure(&socket, &common.context)?;
        if let Some(Keepalive { time_seconds, interval_seconds, probes }) = keepalive {
            let seconds = |n: u32| Duration::from_secs(n.into());
            let mut settings = SYSTEM_KEEPALIVE;
            settings = time_seconds.map_or(settings.clone(), |n| settings.with_time(seconds(n)));
            settings = interval_seconds.map_or(settings.clone(), |n| settings.with_interval(seconds(n)));
            set_keepalive(&socket, &settings, probes)?;
        } else {
            enable_keepalive(&socket)?;
        }
        match socket.connect(at).await {
            Ok(stream) => return Ok(Io::Tcp(common.liveness.monitor(stream))),
            Err(e) => error = e,
        }
    }
    Err(error)
}
