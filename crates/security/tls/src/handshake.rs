//! TLS handshakes and peer authentication on connections between agents.

use crate::{
    reason::{gateway_failure, not_a_server, refusal},
    settings::server_name,
    state::Tls,
    stream::{Prefixed, Secure},
};
use connect_ca::CertFacts;
use runtime::Stream;
use rustls::server::Acceptor;
use rustls_pki_types::ServerName;
use std::io;
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector};

pub(crate) const TLS_HELLO: u8 = 0x16;

/// The preamble with which a client asks for its first certificate. It precedes the TLS hello.
pub(crate) const ENROLL: [u8; 8] = *b"praetor\x02";

/// The error for TLS settings that do not support tunnels through mesh gateways.
pub(crate) const NO_TUNNELS: &str = "tls.internal_rpc needs ca_file (or ca_path), cert_file and key_file";

/// A failed or rejected handshake.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// A TLS failure. The message says which side rejected the handshake, and why.
    #[error("{0}")]
    Tls(String),
    /// The network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Refused {
    fn from_handshake(e: io::Error) -> Self {
        refusal(&e).map_or(Self::Io(e), Self::Tls)
    }
}

/// The kind of traffic in a tunnel between servers through mesh gateways. The two servers negotiate it with ALPN (RFC 7301).
///
/// The protocol names are specific to Praetor, so a tunnel to a Consul server fails in the handshake.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Lane {
    /// RPCs, as on any connection to the server port.
    Requests,
    /// Length-prefixed gossip packets.
    Packets,
    /// One stream-based gossip exchange.
    Exchange,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Self; 3] = [Self::Requests, Self::Packets, Self::Exchange];

    /// The ALPN protocol name.
    pub fn alpn(self) -> &'static [u8] {
        match self {
            Self::Requests => b"praetor/requests",
            Self::Packets => b"praetor/wan-gossip/packets",
            Self::Exchange => b"praetor/wan-gossip/exchange",
        }
    }

    fn of(alpn: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|lane| lane.alpn() == alpn)
    }
}

/// The remote side of an accepted connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Whether the connection uses TLS.
    pub secure: bool,
    /// The traffic type; [`Lane::Requests`] for a connection that is not a tunnel.
    pub lane: Lane,
    /// The reason that the peer may not act as a server of this datacenter; `None` if it may.
    pub not_server: Option<String>,
    /// The reason that the peer may not act as a server of any datacenter; `None` if it may.
    pub no_server: Option<String>,
    /// The peer has no certificate yet, and may only request one.
    pub enrolls: bool,
}

/// Whether the server port distinguishes servers from client agents by their certificate names.
fn checks_names(settings: &crate::Settings) -> bool {
    settings.federates || (settings.internal_rpc.verify_incoming && settings.verify_server_hostname)
}

impl Tls {
    /// Whether a certificate has proved `peer` to be a server of some datacenter.
    pub fn proves_server(&self, peer: &Peer) -> bool {
        peer.secure && peer.no_server.is_none() && checks_names(&self.material().settings)
    }

    /// Accepts a connection to the server port. Its first bytes, `head` (at least one), select plaintext, TLS or enrollment. The
    /// caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused::Tls`] for plaintext when certificates are required, or for an unacceptable certificate.
    pub async fn accept_rpc(
        &self,
        stream: Box<dyn Stream>,
        head: Vec<u8>,
    ) -> Result<(Box<dyn Stream>, Peer), Refused> {
        let material = self.material();
        let settings = &material.settings;
        let peer = stream.peer_addr();
        if head == ENROLL {
            let config = material.rpc_enroll.clone().ok_or_else(|| {
                Refused::Tls(
                    "it requests a certificate, but auto_encrypt.allow_tls is not set here, nor auto_config.authorization.enabled, or tls.internal_rpc has no cert_file and key_file"
                        .to_owned(),
                )
            })?;
            let session = TlsAcceptor::from(config).accept(stream).await.map_err(Refused::from_handshake)?;
            let none = || Some("it has no certificate yet".to_owned());
            let (not_server, no_server) = (none(), none());
            let remote = Peer { secure: true, lane: Lane::Requests, not_server, no_server, enrolls: true };
            return Ok((Box::new(Secure { session, peer }), remote));
        }
        if head.first() != Some(&TLS_HELLO) {
            if settings.internal_rpc.verify_incoming {
                return Err(Refused::Tls("Non-TLS connection attempted with VerifyIncoming set".to_owned()));
            }
            let session = Prefixed::new(head, stream);
            return Ok((
                Box::new(Secure { session, peer }),
                Peer {
                    secure: false,
                    lane: Lane::Requests,
                    not_server: None,
                    no_server: None,
                    enrolls: false,
                },
            ));
        }
        if material.rpc_server.is_none() {
            return Err(Refused::Tls(
                "TLS connection attempted, but tls.internal_rpc has no cert_file and key_file here"
                    .to_owned(),
            ));
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), Prefixed::new(head, stream))
            .await
            .map_err(Refused::from_handshake)?;
        let offers_lane =
            hello.client_hello().alpn().is_some_and(|mut names| names.any(|n| Lane::of(n).is_some()));
        let config = match offers_lane || settings.federates {
            true => material.rpc_tunnel.clone(),
            false => material.rpc_server.clone(),
        };
        let config = config
            .ok_or_else(|| Refused::Tls(format!("it came through a mesh gateway, but {NO_TUNNELS} here")))?;
        crate::listen::await_turn().await?;
        let session = hello.into_stream(config).await.map_err(Refused::from_handshake)?;
        let negotiated = session.get_ref().1.alpn_protocol().and_then(Lane::of);
        if negotiated.is_some() {
            let presented = session.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let facts = presented.and_then(|cert| CertFacts::read(cert).ok());
            // The handshake has verified the chain, so only check that this is a server certificate.
            if !facts.as_ref().is_some_and(|f| is_server_certificate(f, &settings.domain)) {
                let wanted = server_name("<datacenter>", &settings.domain);
                return Err(Refused::Tls(not_a_server(facts.as_ref(), &wanted)));
            }
        }
        let verifies_names = negotiated.is_some() || checks_names(settings);
        let (not_server, no_server) = if verifies_names {
            let presented = session.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let facts = presented.and_then(|cert| CertFacts::read(cert).ok());
            let is_local_server = facts.as_ref().is_some_and(|f| f.carries(&settings.server_name));
            let is_any_server = facts.as_ref().is_some_and(|f| is_server_certificate(f, &settings.domain));
            let reason = (!is_local_server).then(|| not_a_server(facts.as_ref(), &settings.server_name));
            (reason.clone(), reason.filter(|_| !is_any_server))
        } else {
            (None, None)
        };
        let lane = negotiated.unwrap_or(Lane::Requests);
        Ok((
            Box::new(Secure { session, peer }),
            Peer { secure: true, lane, not_server, no_server, enrolls: false },
        ))
    }

    /// Whether this agent sends plaintext, but has what a server with `verify_incoming` asks for.
    pub fn has_tls_on_demand(&self) -> bool {
        self.material().rpc_on_demand.is_some()
    }

    /// Starts TLS to a server of `datacenter` (`None` for the local one) if `verify_outgoing` requires it, or the server demands it.
    /// Also returns whether TLS is used. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused::Tls`] if the server's certificate is unacceptable. If the server rejects the client certificate, a later read fails
    /// instead; see [`refusal`].
    pub async fn connect_rpc(
        &self,
        stream: Box<dyn Stream>,
        datacenter: Option<&str>,
        is_demanded: bool,
    ) -> Result<(Box<dyn Stream>, bool), Refused> {
        let material = self.material();
        let config = material.rpc_client.as_ref().or(material.rpc_on_demand.as_ref().filter(|_| is_demanded));
        let Some(config) = config.cloned() else { return Ok((stream, false)) };
        let settings = &material.settings;
        let name =
            datacenter.map_or_else(|| settings.server_name.clone(), |dc| server_name(dc, &settings.domain));
        let name = ServerName::try_from(name.clone())
            .map_err(|e| Refused::Tls(format!("{name:?} is not a valid server name: {e}")))?;
        let peer = stream.peer_addr();
        let session =
            TlsConnector::from(config).connect(name, stream).await.map_err(Refused::from_handshake)?;
        Ok((Box::new(Secure { session, peer }), true))
    }

    /// Starts TLS to a local server without a client certificate, in order to request one. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused::Tls`] when `auto_encrypt.tls` is not set, or the certificate of the server is not acceptable.
    pub async fn connect_enroll(&self, mut stream: Box<dyn Stream>) -> Result<Box<dyn Stream>, Refused> {
        let material = self.material();
        let config = material.rpc_enroll_client.clone();
        let config = config.ok_or_else(|| Refused::Tls("auto_encrypt.tls is not set".to_owned()))?;
        let name = material.settings.server_name.clone();
        let name = ServerName::try_from(name.clone())
            .map_err(|e| Refused::Tls(format!("{name:?} is not a valid server name: {e}")))?;
        let peer = stream.peer_addr();
        stream.write_all(&ENROLL).await?;
        let session =
            TlsConnector::from(config).connect(name, stream).await.map_err(Refused::from_handshake)?;
        Ok(Box::new(Secure { session, peer }))
    }

    /// Checks that this agent has the CA and certificate that both sides of [`Self::connect_tunnel`] need.
    ///
    /// # Errors
    /// A log message that names the missing settings.
    pub fn can_tunnel(&self) -> Result<(), &'static str> {
        self.material().tunnel_clients.as_ref().map(|_both_sides| ()).ok_or(NO_TUNNELS)
    }

    /// Returns a warning with a remedy if this server's certificate is not valid for `name`, the SNI that remote servers use through a mesh
    /// gateway.
    pub fn missing_tunnel_name(&self, name: &str) -> Option<String> {
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
        let covers = |own: &str| own.eq_ignore_ascii_case(name) || own.eq_ignore_ascii_case(&wildcard);
        let covered = self.own().iter().any(|own| own.names.split(", ").any(covers));
        (!covered).then(|| format!("the certificate is not valid for {name}; {}", node_name_hint(name)))
    }

    /// Starts TLS to the server `name` over a connection to a mesh gateway, which routes by SNI. The caller sets the deadline.
    ///
    /// # Errors
    /// [`Refused::Tls`] if the server's certificate is unacceptable or this agent has none; [`Refused::Io`] if the gateway closes the
    /// connection.
    pub async fn connect_tunnel(
        &self,
        stream: Box<dyn Stream>,
        name: &str,
        lane: Lane,
    ) -> Result<Box<dyn Stream>, Refused> {
        let material = self.material();
        let config = material.tunnel_clients.as_ref().and_then(|all| all.get(lane as usize)).cloned();
        let config = config.ok_or_else(|| Refused::Tls(NO_TUNNELS.to_owned()))?;
        let server = ServerName::try_from(name.to_owned())
            .map_err(|e| Refused::Tls(format!("{name:?} is not a valid server name: {e}")))?;
        let peer = stream.peer_addr();
        let session = TlsConnector::from(config).connect(server, stream).await.map_err(|e| {
            match gateway_failure(&e) {
                // The mesh gateway sent this TLS alert, not the server. Report it as an I/O error, because another gateway may have a
                // route.
                Some(reason) => Refused::Io(io::Error::new(io::ErrorKind::NotFound, reason)),
                None if crate::reason::is_wrong_name(&e) => {
                    Refused::Tls(format!("{}; {}", Refused::from_handshake(e), node_name_hint(name)))
                }
                None => Refused::from_handshake(e),
            }
        })?;
        if session.get_ref().1.alpn_protocol() != Some(lane.alpn()) {
            return Err(Refused::Tls(
                "the server does not take part in federation through mesh gateways".to_owned(),
            ));
        }
        Ok(Box::new(Secure { session, peer }))
    }
}

/// A hint for error messages on how to create a certificate for `name` (`<node>.server.<datacenter>.<domain>`).
fn node_name_hint(name: &str) -> String {
    let mut labels = name.split('.');
    let (node, datacenter) = (labels.next().unwrap_or_default(), labels.nth(1).unwrap_or_default());
    format!("add the node name with `praetor tls cert create -server -dc {datacenter} -node {node}`")
}

/// Whether a certificate carries `server.<some datacenter>.<domain>`.
fn is_server_certificate(facts: &CertFacts, domain: &str) -> bool {
    let tail = format!(".{}", domain.trim_matches('.')).to_ascii_lowercase();
    facts.dns_names.iter().any(|name| {
        let name = name.to_ascii_lowercase();
        let middle = name.strip_prefix("server.").and_then(|rest| rest.strip_suffix(&tail));
        middle.is_some_and(|dc| !dc.is_empty() && !dc.contains('.'))
    })
}
