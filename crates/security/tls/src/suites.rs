//! Versions, cipher suites and key exchange groups.

use crate::{
    load::ErrorContext,
    p521,
    settings::{LoadError, Part},
};
use rustls::{
    ProtocolVersion, SupportedProtocolVersion,
    crypto::{CryptoProvider, SupportedKxGroup, ring},
    version::{TLS12, TLS13},
};

/// The algorithms of `ring`.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, and every cipher and curve setting is defined by it"
)]
pub fn ring_provider() -> CryptoProvider {
    ring::default_provider()
}

/// The full `ring` provider, extended with P-521.
pub(crate) fn all() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: p521::algorithms(),
        key_provider: &p521::Keys,
        ..ring_provider()
    }
}

/// Installs `ring` as the process-wide crypto provider, if none is set. The Kubernetes and cloud clients panic without a provider.
pub fn install_default_provider() {
    // Installing fails only if a provider is already installed.
    let _ = ring_provider().install_default();
}

fn group(part: &Part, name: &str) -> Result<&'static dyn SupportedKxGroup, LoadError> {
    match name {
        "X25519" => Ok(ring::kx_group::X25519),
        "P-256" => Ok(ring::kx_group::SECP256R1),
        "P-384" => Ok(ring::kx_group::SECP384R1),
        _ => Err(ErrorContext(part.name).plain(format!("tls_ecdh_curves: {name} is not supported"))),
    }
}

/// Returns a provider limited to the section's groups and cipher suites. TLS 1.3 suites are not configurable.
pub(crate) fn provider(part: &Part) -> Result<CryptoProvider, LoadError> {
    let mut provider = all();
    if !part.ecdh_curves.is_empty() {
        provider.kx_groups =
            part.ecdh_curves.iter().map(|name| group(part, name)).collect::<Result<_, _>>()?;
    }
    if part.cipher_suites.is_empty() {
        return Ok(provider);
    }
    let wanted = |name: &str| part.cipher_suites.iter().any(|w| name == &**w);
    provider.cipher_suites.retain(|suite| {
        suite.version().version == ProtocolVersion::TLSv1_3 || suite.suite().as_str().is_some_and(wanted)
    });
    if !provider.cipher_suites.iter().any(|s| s.version().version == ProtocolVersion::TLSv1_2) {
        return Err(ErrorContext(part.name).plain(
            "tls_cipher_suites: none of the suites is supported (CBC suites are not; name a GCM or CHACHA20 suite)",
        ));
    }
    Ok(provider)
}

static NEW: &[&SupportedProtocolVersion] = &[&TLS13];
static ALL: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];

pub(crate) fn versions(part: &Part) -> &'static [&'static SupportedProtocolVersion] {
    if part.min_version == "TLSv1_3" { NEW } else { ALL }
}
