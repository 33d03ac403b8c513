//! Transports for metrics sinks.

use super::Target;
use platform::socket::unix::UnixDatagram;
use runtime::{Datagram, Net, Stream};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{io::AsyncWriteExt as _, time::timeout};

pub(super) enum Link {
    Udp(Box<dyn Datagram>, SocketAddr),
    Tcp(Box<dyn Stream>),
    Unix(UnixDatagram),
}

async fn look_up(addr: &str, limit: Duration) -> io::Result<SocketAddr> {
    timeout(limit, runtime::resolver::lookup_first(addr)).await?
}

impl Link {
    pub async fn open(target: &Target, net: &dyn Net, limit: Duration) -> io::Result<Self> {
        Ok(match target {
            Target::Udp(addr) => {
                let to = look_up(addr, limit).await?;
                let any: IpAddr =
                    if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
                Self::Udp(net.bind_udp((any, 0).into()).await?, to)
            }
            Target::Tcp(addr) => Self::Tcp(net.connect(None, look_up(addr, limit).await?, limit).await?),
            Target::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                Self::Unix(socket)
            }
        })
    }

    pub async fn send(&mut self, packet: &[u8], limit: Duration) -> io::Result<()> {
        match self {
            Self::Udp(socket, to) => match timeout(limit, socket.send_to(packet, *to)).await? {
                // This error refers to an earlier packet that found no listener. The socket is still usable.
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
                sent => sent.map(drop),
            },
            Self::Tcp(stream) => timeout(limit, stream.write_all(packet)).await?,
            Self::Unix(socket) => timeout(limit, socket.send(packet)).await?.map(drop),
        }
    }
}
