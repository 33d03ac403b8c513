//! TLS handshakes for the HTTPS and gRPC listeners.

use crate::{
    handshake::{Refused, TLS_HELLO},
    peering::{self, is_peering_name},
    reason::refusal,
    state::Tls,
    stream::Prefixed,
};
use rustls::{ServerConfig, server::Acceptor};
use std::{io, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

/// Time and byte limits for draining a rejected client's input.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES: usize = 64 << 10;

/// The result of accepting a connection on a TLS listener.
#[derive(Debug)]
pub enum Accepted<S> {
    /// An established TLS session.
    Session(Box<TlsStream<Prefixed<S>>>),
    /// The client did not start a TLS handshake.
    Plain(Prefixed<S>),
}

impl Tls {
    /// Performs the server handshake for the HTTPS API. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused`] if the agent has no certificate, or the client's is unacceptable.
    pub async fn accept_https<S>(&self, stream: S) -> Result<Accepted<S>, Refused>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        if self.material().settings.learns && !self.has_https() {
            return Err(Refused::Tls("auto_encrypt has not received a certificate yet".to_owned()));
        }
        let config = self.material().https.clone().ok_or_else(|| no_certificate("https"))?;
        accept(stream, |_name| Ok(config)).await
    }

    /// Performs the server handshake for the gRPC TLS port. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused`] if the agent has no certificate, or the client's is unacceptable.
    pub async fn accept_grpc<S>(&self, stream: S) -> Result<Accepted<S>, Refused>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let material = self.material();
        let choose = |name: Option<&str>| match self.peering.get() {
            _ if !name.is_some_and(is_peering_name) => {
                material.grpc.clone().ok_or_else(|| no_certificate("grpc"))
            }
            Some(source) => peering::server_config(&**source, &material.settings.grpc, &self.clock)
                .map_err(|reason| Refused::Tls(format!("there is no certificate for peers: {reason}"))),
            None => {
                Err(Refused::Tls("a peer connected, but peering is not enabled on this agent".to_owned()))
            }
        };
        accept(stream, choose).await
    }
}

impl<S> Accepted<S> {
    /// Whether the client's SNI is the peering server name. Such a client is not verified, regardless of `verify_incoming`.
    pub fn is_peer(&self) -> bool {
        matches!(self, Self::Session(session) if session.get_ref().1.server_name().is_some_and(is_peering_name))
    }
}

fn no_certificate(part: &str) -> Refused {
    Refused::Tls(format!("tls.{part} has no cert_file and key_file"))
}

/// Accepts a TLS connection. `choose` selects the server configuration by SNI.
async fn accept<S>(
    mut stream: S,
    choose: impl FnOnce(Option<&str>) -> Result<Arc<ServerConfig>, Refused>,
) -> Result<Accepted<S>, Refused>
where
    S: AsyncRead + AsyncWrite + Send + Unpin,
{
    let mut first = [0];
    if stream.read(&mut first).await? == 0 {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    if first != [TLS_HELLO] {
        return Ok(Accepted::Plain(Prefixed::new(first.to_vec(), stream)));
    }
    let failed = |e| refusal(&e).map_or(Refused::Io(e), Refused::Tls);
    let hello = LazyConfigAcceptor::new(Acceptor::default(), Prefixed::new(first.to_vec(), stream));
    let hello = hello.await.map_err(failed)?;
    let config = choose(hello.client_hello().server_name())?;
    await_turn().await?;
    match hello.into_stream(config).into_fallible().await {
        Ok(session) => Ok(Accepted::Session(Box::new(session))),
        Err((e, io)) => {
            linger(io).await;
            Err(failed(e))
        }
    }
}

/// Waits for a turn if handshakes are costly, as with a large RSA key. The signature follows the client's hello.
pub(crate) async fn await_turn() -> io::Result<()> {
    overload::current::turn_if_costly(0).await.map_err(io::Error::other)
}

/// Closes a rejected client's connection after draining its input, within time and size limits. Closing with unread data would send a
/// TCP reset, and the client could lose the final alert or response.
pub async fn linger<S: AsyncRead + AsyncWrite + Unpin>(mut io: S) {
    let drained = async {
        io.shutdown().await?;
        let mut left = LINGER_BYTES;
        let mut buf = [0; 2048];
        while left > 0 {
            match io.read(&mut buf).await? {
                0 => break,
                n => left = left.saturating_sub(n),
            }
        }
        io::Result::Ok(())
    };
    // Ignore errors and timeouts, because the connection is closed either way.
    let _ignored = tokio::time::timeout(LINGER, drained).await;
}
