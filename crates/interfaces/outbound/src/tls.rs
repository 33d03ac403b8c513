//! Client-side TLS handshakes.

use crate::{
    request::TlsOptions,
    wire::{Stream, io_text},
};
use ::tls::{HostAuthorities, Tls};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::ServerName;
use std::{net::Ipv4Addr, sync::Arc};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The TLS client settings: the agent's CAs and certificate if given, otherwise the host's CAs and no client certificate.
pub(crate) struct TlsSettings {
    agent_tls: Option<Arc<Tls>>,
    host: HostAuthorities,
}

impl TlsSettings {
    pub(crate) fn new(agent_tls: Option<Arc<Tls>>, host: HostAuthorities) -> Self {
        Self { agent_tls, host }
    }

    /// Performs the handshake, offering `protocols` through ALPN.
    pub(crate) async fn connect(
        &self,
        stream: Stream,
        host: &str,
        options: &TlsOptions,
        protocols: &[&[u8]],
    ) -> Result<TlsStream<Stream>, String> {
        let mut config = self.client(options.skip_verify).await?;
        config.alpn_protocols = protocols.iter().map(|p| p.to_vec()).collect();
        let name = if options.server_name.is_empty() { host } else { options.server_name.as_str() };
        // Strip an IPv6 zone such as `%eth0`, which is not part of the TLS server name.
        let name = match ServerName::try_from(name.split('%').next().unwrap_or(name).to_owned()) {
            Ok(name) => name,
            // With verification off, replace an invalid server name with a placeholder IP address, for which no SNI is sent.
            Err(_) if options.skip_verify => Ipv4Addr::UNSPECIFIED.into(),
            Err(e) => return Err(format!("tls: bad server name: {e}")),
        };
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .map_err(|e| format!("tls: {}", io_text(&e)))
    }

    async fn client(&self, skip_verify: bool) -> Result<ClientConfig, String> {
        let roots = if skip_verify { None } else { Some(self.roots().await) };
        let config = match &self.agent_tls {
            Some(agent) => agent.probe_client(roots),
            None => ::tls::plain_client(roots, None),
        };
        config.map_err(|e| format!("tls: {e}"))
    }

    async fn roots(&self) -> Arc<RootCertStore> {
        let agent = self.agent_tls.as_ref().and_then(|agent| agent.authorities());
        if let Some(roots) = agent.or_else(|| self.host.known()) {
            return roots;
        }
        // Loading the host's CAs on first use reads hundreds of files, which must not block the runtime.
        let host = self.host.clone();
        let read = tokio::task::spawn_blocking(move || host.roots()).await;
        read.unwrap_or_else(|_ended| Arc::new(RootCertStore::empty()))
    }
}
