//! Listeners of the APIs.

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

/// How long, and for how many bytes, a refused client is listened to.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES: usize = 64 << 10;

/// What a client of a TLS listener turned out to be.
#[derive(Debug)]
pub enum Accepted<S> {
    /// A session.
    Session(Box<TlsStream<Prefixed<S>>>),
    /// Something that does not speak TLS.
    Plain(S),
}

impl Tls {
    /// The handshake of a client of the HTTPS API. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused`] when there is no certificate to show, or the client's is not acceptable.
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

    /// The handshake of a client of the gRPC port with TLS. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused`] when there is no certificate to show, or the client's is not acceptable.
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
                .map_err(|why| Refused::Tls(format!("there is no certificate for peers: {why}"))),
            None => {
                Err(Refused::Tls("a peer connected, but peering is not enabled on this agent".to_owned()))
            }
        };
        accept(stream, choose).await
    }
}

impl<S> Accepted<S> {
    /// Whether the client asked for the peering server name. Such a client was not verified, whatever `verify_incoming` says.
    pub fn is_peer(&self) -> bool {
        matches!(self, Self::Session(session) if session.get_ref().1.server_name().is_some_and(is_peering_name))
    }
}

fn no_certificate(part: &str) -> Refused {
    Refused::Tls(format!("tls.{part} has no cert_file and key_file"))
}

/// `choose` selects the configuration by SNI.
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
        return Ok(Accepted::Plain(stream));
    }
    let failed = |e| refusal(&e).map_or(Refused::Io(e), Refused::Tls);
    let hello = LazyConfigAcceptor::new(Acceptor::default(), Prefixed::new(first.to_vec(), stream));
    let hello = hello.await.map_err(failed)?;
    let config = choose(hello.client_hello().server_name())?;
    match hello.into_stream(config).into_fallible().await {
        Ok(session) => Ok(Accepted::Session(Box::new(session))),
        Err((e, io)) => {
            linger(io).await;
            Err(failed(e))
        }
    }
}

/// Ends a connection after the last word to a client that is turned away. What the client has sent already is taken, within a
/// bound of time and bytes: closing over unread bytes would reset the connection, and lose that word.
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
    // The client is turned away in any case.
    let _either = tokio::time::timeout(LINGER, drained).await;
}
