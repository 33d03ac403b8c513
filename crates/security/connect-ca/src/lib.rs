//! Rules of the built-in certificate authority: trust domain and identities ([`SpiffeId`]), settings ([`Settings`]), roots
//! ([`first_ca`], [`new_root`]), requests ([`Csr`]) and what an authority signs ([`Signer`]). It also has the
//! certificates of agents, which operators make with the `tls` commands ([`agent_ca`], [`agent_cert`]), and what can be read
//! off a certificate ([`CertFacts`], [`verify_chain`]). With Vault as the provider it validates the settings ([`Provider`])
//! and what Vault issues ([`CaCert`]).
//!
//! Time and identifiers are arguments; whoever calls owns their randomness (the signature library draws keys, and a nonce inside
//! each signature, itself). Nothing is stored here: what comes out is what the leader proposes.

mod agent;
mod ca_cert;
mod chain;
mod config;
mod csr;
mod facts;
mod issuer;
mod key_text;
mod provider;
mod root;
mod sign;
mod signature;
mod spiffe;

/// Makes a P-256 key from the system's randomness. `rcgen`'s own default differs between its releases.
///
/// # Errors
/// The system has no randomness.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests;
mod vault;

pub use agent::{AgentCa, AgentCert, AgentCertError, Issued, Role, agent_ca, agent_cert};
pub use ca_cert::{CaCert, check_intermediate_csr};
pub use chain::{ChainError, verify_chain};
pub use config::{KeyKind, Settings, configured_cluster_id, default_config, given_config, trust_domain};
pub use csr::{CSR_BYTES_MAX, Csr, CsrError, intermediate_csr, leaf_csr};
pub use facts::{CertFacts, FactsError};
/// PEM text of DER bytes.
pub use key_text::pem;
/// Text of a P-256 key, `EC PRIVATE KEY`; `None` for any other kind.
pub use key_text::write as key_pem;
pub use provider::{Provider, check_provider};
/// A private key.
pub use rcgen::KeyPair;
pub use root::{
    CaError, FirstCa, RootParams, can_make, common_name, external_root, first_ca, needs_new_root, new_key,
    new_root,
};
pub use sign::{Leaf, Signer, Signing, take_intermediate};
pub use spiffe::{Identity, SpiffeError, SpiffeId, encode_component};
pub use vault::{Credential, VaultLogin, VaultMount, VaultServer, VaultSettings, import_vault};
