//! Opens the byte stream to the agent.

use crate::text::os_words;
use crate::{address::Target, redirect::Place, settings::Settings, setup_error::SetupError, tls};
use platform::socket::unix::UnixStream;
use rustls_pki_types::ServerName;
use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// Patience with a connection that does not come about.
const CONNECT_LIMIT: Duration = Duration::from_secs(30);

/// A byte stream of any kind.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Why there is no connection.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    pub(crate) hint: Option<String>,
}

/// Opens connections as the settings say; what TLS needs is read once.
pub(crate) struct Dialer {
    pub(crate) settings: Settings,
    tls: OnceLock<TlsConnector>,
}

impl Dialer {
    /// Fails on settings that cannot be used.
    pub(crate) fn new(settings: Settings) -> Result<Self, SetupError> {
        let dialer = Self { settings, tls: OnceLock::new() };
        if dialer.settings.tls {
            dialer.connector()?;
        }
        Ok(dialer)
    }

    fn connector(&self) -> Result<&TlsConnector, SetupError> {
        if let Some(connector) = self.tls.get() {
            return Ok(connector);
        }
        let connector = TlsConnector::from(Arc::new(tls::client_config(&self.settings)?));
        Ok(self.tls.get_or_init(|| connector))
    }

    pub(crate) async fn open(&self, place: &Place) -> Result<Box<dyn Stream>, Failure> {
        match &place.target {
            Target::Unix(path) => {
                let stream = within(UnixStream::connect(path)).await;
                let stream = stream
                    .map_err(|e| self.unreachable(place, format!("dial unix {}", path.display()), &e))?;
                Ok(Box::new(stream))
            }
            Target::Tcp { host, port } => {
                let connect =
                    async { TcpStream::connect(&*runtime::resolver::lookup(host, *port).await?).await };
                let stream = within(connect).await;
                let stream = stream
                    .map_err(|e| self.unreachable(place, format!("dial tcp {}", place.authority()), &e))?;
                // Requests are small and answers awaited; a failure only costs speed.
                let _ = stream.set_nodelay(true);
                runtime::detect_dead_peer(&stream);
                if place.tls { self.secure(place, host, stream).await } else { Ok(Box::new(stream)) }
            }
        }
    }

    /// A place as the user knows it.
    fn shown(&self, place: &Place) -> String {
        let own = place.target == self.settings.address.target && place.tls == self.settings.tls;
        if own { self.settings.shown.clone() } else { place.shown() }
    }

    fn unreachable(&self, place: &Place, action: String, error: &io::Error) -> Failure {
        let what = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                "This user may not open it; check the owner and mode of the socket."
            }
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => {
                "Is the agent running? Start one with `agent`, or name its address with -http-addr or CONSUL_HTTP_ADDR."
            }
            _ => "Check the address given with -http-addr or CONSUL_HTTP_ADDR, and the network between.",
        };
        Failure {
            reason: format!("{action}: connect: {}", os_words(error)),
            hint: Some(format!("No agent answers at {}. {what}", self.shown(place))),
        }
    }

    async fn secure(&self, place: &Place, host: &str, stream: TcpStream) -> Result<Box<dyn Stream>, Failure> {
        let connector = self.connector().map_err(|e| Failure { reason: e.to_string(), hint: None })?;
        let name = self.settings.server_name.as_deref().unwrap_or(host);
        let server = ServerName::try_from(name.to_owned())
            .map_err(|e| Failure { reason: format!("tls: invalid server name {name:?}: {e}"), hint: None })?;
        let stream = within(connector.connect(server, stream)).await.map_err(|e| {
            let cause = e.get_ref().and_then(|cause| cause.downcast_ref());
// A plain HTTP answer begins with bytes that are no TLS record.
            if matches!(cause, Some(rustls::Error::InvalidMessage(_))) {
                Failure {
                    reason: "http: server gave HTTP response to HTTPS client".to_owned(),
                    hint: Some(format!(
                        "The agent at {} speaks plain HTTP: use http:// and unset CONSUL_HTTP_SSL.",
                        self.shown(place)
                    )),
                }
            } else {
                Failure {
                    reason: format!("tls: {e}"),
                    hint: Some(
                        "Check -ca-file (CONSUL_CACERT), -tls-server-name (CONSUL_TLS_SERVER_NAME) and the client certificate."
                            .to_owned(),
                    ),
                }
            }
        })?;
        Ok(Box::new(stream))
    }
}

async fn within<T>(connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(CONNECT_LIMIT, connecting)
        .await
        .unwrap_or_else(|_elapsed| Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")))
}
