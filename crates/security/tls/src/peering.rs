//! TLS between peered clusters. The acceptor presents a leaf from its mesh CA. The dialer authenticates with a secret, not a certificate.

use crate::{
    auto_encrypt, client::plain_client, handshake::Refused, material::Clock, reason::refusal, settings::Part,
    stream::Secure, suites,
};
use runtime::Stream;
use rustls::{
    CertificateError::{BadSignature, UnknownIssuer},
    Error::InvalidCertificate,
    ServerConfig,
    client::Resumption,
    sign::SingleCertAndKey,
};
use rustls_pki_types::ServerName;
use std::{fmt, io, sync::Arc};
use tokio_rustls::TlsConnector;
use types::{SecretToken, Str};

/// Why a server has no certificate to present to peers. A later attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum PeeringCertificateError {
    /// There is no CA yet.
    #[error("the mesh CA is not initialized")]
    NoCa,
    /// Vault is the CA provider, and the background request for the certificate has not completed yet.
    #[error("Vault has not signed this server's certificate yet")]
    AwaitingVault,
    /// Signing failed for this reason.
    #[error("the mesh CA cannot sign: {0}")]
    Signing(String),
}

/// Supplies the certificate for `server.<datacenter>.peering.<trust domain>`.
pub trait PeeringCertificate: Send + Sync + fmt::Debug {
    /// The current chain and its key, as PEM.
    ///
    /// # Errors
    /// No certificate is available.
    fn current(&self) -> Result<(Str, SecretToken), PeeringCertificateError>;
}

/// Whether an SNI has the form `server.<datacenter>.peering.<trust domain>`.
pub(crate) fn is_peering_name(name: &str) -> bool {
    matches!(name.splitn(4, '.').collect::<Vec<_>>()[..], ["server", _, "peering", domain] if domain.ends_with(".consul"))
}

/// Builds the server configuration for one peering handshake, with the TLS versions and cipher suites of `part`.
pub(crate) fn server_config(
    source: &dyn PeeringCertificate,
    part: &Part,
    clock: &Arc<Clock>,
) -> Result<Arc<ServerConfig>, String> {
    let (chain, key) = source.current().map_err(|e| e.to_string())?;
    let provider = suites::provider(part).map_err(|e| e.to_string())?;
    let identity = auto_encrypt::own(&chain, &key, &provider).map_err(|e| e.to_string())?;
    let mut config = ServerConfig::builder_with_details(Arc::new(provider), clock.clone())
        .with_protocol_versions(suites::versions(part))
        .map_err(|e| e.to_string())?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key)));
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Opens a session to a peer's server, verified by `ca_pems` alone. The caller sets the deadline.
///
/// # Errors
/// [`Refused::Tls`] when the roots are missing or unreadable, or the server's certificate is not acceptable.
pub async fn connect_peer(
    stream: Box<dyn Stream>,
    server_name: &str,
    ca_pems: &[Str],
) -> Result<Box<dyn Stream>, Refused> {
    let roots = auto_encrypt::with(None, ca_pems)
        .map_err(|_unreadable| Refused::Tls("a CA certificate of the peer cannot be read".to_owned()))?
        .ok_or_else(|| Refused::Tls("there is no CA certificate to verify the peer with".to_owned()))?;
    let mut config = plain_client(Some(Arc::new(roots)), None).map_err(|e| Refused::Tls(e.to_string()))?;
    // Offer `h2` but do not require it: Consul's listener selects no ALPN protocol and speaks HTTP/2 regardless.
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(server_name.to_owned())
        .map_err(|e| Refused::Tls(format!("{server_name:?} is not a valid server name: {e}")))?;
    let peer = stream.peer_addr();
    let session = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    let session = session.map_err(explain)?;
    Ok(Box::new(Secure { session, peer }))
}

fn explain(error: io::Error) -> Refused {
    if let Some(InvalidCertificate(UnknownIssuer | BadSignature)) =
        error.get_ref().and_then(|e| e.downcast_ref())
    {
        return Refused::Tls("the server's certificate is not signed by the peer's CA".to_owned());
    }
    refusal(&error).map_or(Refused::Io(error), Refused::Tls)
}
