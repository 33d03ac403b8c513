//! The interfaces through which the connection pool and the server port use mesh gateway tunnels.

use crate::message::PREFACE;
use runtime::{BoxFuture, Stream};
use std::{any::Any, collections::BTreeMap, io, net::SocketAddr, sync::Arc};
use tls::{Lane, Refused};
use tokio::{io::AsyncReadExt as _, time::Instant};

/// An open tunnel whose remote server has accepted our certificate.
pub struct Tunnel {
    /// The tunnel's byte stream.
    pub stream: Box<dyn Stream>,
    /// When to replace this tunnel with one through a preferred gateway. Requests in flight may still finish on this tunnel.
    pub until: Option<Instant>,
    /// A guard that is dropped when the tunnel closes.
    pub held: Option<Box<dyn Any + Send>>,
}

/// Opens tunnels to servers that are not directly reachable and therefore have synthetic addresses.
pub trait Tunnels: Send + Sync + 'static {
    /// Whether `to` is a synthetic server address, which can be reached only through a tunnel.
    fn leads_to(&self, to: SocketAddr) -> bool;
    /// The name of the server with the synthetic address `to`, if it is known.
    fn name_of(&self, to: SocketAddr) -> Option<String>;
    /// Opens an RPC tunnel. The implementation applies its own timeouts.
    ///
    /// # Errors
    /// [`Refused::Io`] lists each gateway tried and its error.
    fn open(&self, to: SocketAddr) -> BoxFuture<'_, Result<Tunnel, Refused>>;
    /// Reports that the latest connection to `to` is unresponsive.
    fn stalled(&self, to: SocketAddr);
}

/// Handles non-RPC connections that arrive on the server port.
pub trait TunnelSink: Send + Sync + 'static {
    /// Serves a connection until it closes.
    fn serve(&self, lane: Lane, stream: Box<dyn Stream>, from: SocketAddr) -> BoxFuture<'_, ()>;
}

/// The handlers of inbound tunnel connections, by traffic type. A connection is refused if its type has no handler.
#[derive(Clone, Default)]
pub struct Sinks(BTreeMap<Lane, Arc<dyn TunnelSink>>);

impl Sinks {
    /// Registers `sink` for the connections of `lanes`. [`Lane::Requests`] never reaches a sink.
    #[must_use]
    pub fn with(mut self, lanes: &[Lane], sink: Arc<dyn TunnelSink>) -> Self {
        self.0.extend(lanes.iter().filter(|lane| **lane != Lane::Requests).map(|lane| (*lane, sink.clone())));
        self
    }

    pub(crate) fn get(&self, lane: Lane) -> Option<&dyn TunnelSink> {
        self.0.get(&lane).map(Arc::as_ref)
    }
}

/// Waits for the server's preface, which shows that it has accepted our certificate.
///
/// # Errors
/// [`Refused`] if no valid preface arrives.
pub async fn taken(stream: &mut Box<dyn Stream>) -> Result<(), Refused> {
    let mut preface = [0; PREFACE.len()];
    if let Err(e) = stream.read_exact(&mut preface).await {
        return Err(tls::refusal(&e).map_or(Refused::Io(e), Refused::Tls));
    }
    if preface != PREFACE {
        return Err(io::Error::other("not a server of this protocol").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Discard;

    impl TunnelSink for Discard {
        fn serve(&self, _: Lane, _: Box<dyn Stream>, _: SocketAddr) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    #[test]
    fn a_sink_serves_only_its_lanes_and_never_requests() {
        let sinks = Sinks::default().with(&[Lane::Requests, Lane::Exchange], Arc::new(Discard));
        let served: Vec<_> = Lane::ALL.into_iter().filter(|lane| sinks.get(*lane).is_some()).collect();
        assert_eq!(served, [Lane::Exchange]);
    }
}
