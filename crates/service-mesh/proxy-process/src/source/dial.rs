//! Connects to the xDS server.

use platform::socket::unix::UnixStream;
use proxy_plan::Address;
use rustls::{
    ClientConfig, Error, RootCertStore,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::WebPkiSupportedAlgorithms,
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use std::{io, net::Ipv4Addr, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// A TCP, Unix or TLS stream.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens a connection, with TLS if there is a CA.
pub(super) async fn connect(address: &Address, ca_pem: Option<&str>) -> io::Result<Box<dyn Stream>> {
    let stream: Box<dyn Stream> = match address {
        Address::Unix(path, _) => Box::new(UnixStream::connect(path.as_str()).await?),
        Address::Tcp(host, port) => {
            let stream = TcpStream::connect(&*runtime::resolver::lookup(host, *port).await?).await?;
            stream.set_nodelay(true)?;
            Box::new(stream)
        }
    };
    let Some(ca_pem) = ca_pem else { return Ok(stream) };
    let connector = TlsConnector::from(Arc::new(config(ca_pem).map_err(io::Error::other)?));
    // Passing an IP address as the server name suppresses the SNI.
    Ok(Box::new(connector.connect(ServerName::from(Ipv4Addr::LOCALHOST), stream).await?))
}

fn config(ca_pem: &str) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem.as_bytes()).flatten());
    let roots = Arc::new(roots);
    let mut config = tls::plain_client(Some(roots.clone()), None)?;
    let verifier = ChainOnly { roots, algorithms: tls::signature_algorithms() };
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Verifies the certificate chain but not the name, like Envoy, since the bootstrap has only the server's IP address or socket.
#[derive(Debug)]
struct ChainOnly {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ChainOnly {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (certificate, algorithms) = (ParsedCertificate::try_from(end_entity)?, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }
    tls::signature_methods!();
}
