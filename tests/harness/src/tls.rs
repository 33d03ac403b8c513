//! Builders of TLS configurations for the clients and servers of tests.

use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier, crypto::CryptoProvider};
use std::sync::Arc;

/// The algorithms of `ring`.
#[expect(deprecated, reason = "the agent uses the same provider")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Begins the configuration of a client.
///
/// # Errors
/// The provider lacks the default protocol versions.
pub fn client() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()
}

/// Begins the configuration of a server.
///
/// # Errors
/// As for [`client`].
pub fn server() -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()
}
