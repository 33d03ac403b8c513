//! The TLS versions and cipher suites that the `mesh` entry permits, and their order of preference. Pure.

use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, ring},
    version::{TLS12, TLS13},
};
use serde_json::Value as Json;

/// The TLS 1.2 suites by Envoy's names, best first. TLS 1.2 cannot replace a key, so a connection with AES-GCM ends after 2^24 records;
/// ChaCha20 has no such limit.
const TLS12_SUITES: [(&str, CipherSuite); 6] = [
    ("ECDHE-ECDSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-ECDSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
];

/// What one direction of mutual TLS may negotiate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct TlsParams {
    /// For each of [`TLS12_SUITES`], whether it is permitted.
    tls12: [bool; TLS12_SUITES.len()],
    tls13: bool,
}

impl Default for TlsParams {
    fn default() -> Self {
        Self { tls12: [true; TLS12_SUITES.len()], tls13: true }
    }
}

impl TlsParams {
    /// Reads the `tls_params` of one of Envoy's TLS contexts.
    ///
    /// # Errors
    /// They permit nothing that this proxy implements.
    pub(crate) fn read(context: &Json) -> Result<Self, String> {
        let params = &context["common_tls_context"]["tls_params"];
        let bound = |key: &str| params[key].as_str().filter(|version| *version != "TLS_AUTO");
        // The names sort as the versions do.
        let permits = |version: &str| {
            bound("tls_minimum_protocol_version").is_none_or(|least| least <= version)
                && bound("tls_maximum_protocol_version").is_none_or(|most| version <= most)
        };
        let listed = params["cipher_suites"].as_array().filter(|names| !names.is_empty());
        let is_listed = |name: &str| listed.is_none_or(|names| names.iter().any(|n| n == name));
        let tls12 = TLS12_SUITES.map(|(name, _)| permits("TLSv1_2") && is_listed(name));
        let read = Self { tls12, tls13: permits("TLSv1_3") };
        match read.versions().is_empty() {
            true => Err("the TLS versions and cipher suites of the mesh entry need Envoy".to_owned()),
            false => Ok(read),
        }
    }

    pub(crate) fn versions(self) -> Vec<&'static SupportedProtocolVersion> {
        let all = [(self.tls13, &TLS13), (self.tls12.contains(&true), &TLS12)];
        all.into_iter().filter_map(|(permitted, version)| permitted.then_some(version)).collect()
    }

    /// The permitted suites, best first. In TLS 1.3 that is AES-128-GCM, the fastest with AES instructions.
    pub(crate) fn provider(self) -> CryptoProvider {
        let rank = |suite: &SupportedCipherSuite| match suite.tls13() {
            Some(_) => {
                self.tls13.then_some(usize::from(suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256))
            }
            None => {
                let at = TLS12_SUITES.iter().position(|(_, known)| *known == suite.suite())?;
                self.tls12[at].then_some(2 + at)
            }
        };
        let mut provider = ring::default_provider();
        // A root in Vault may have a P-521 key.
        provider.signature_verification_algorithms = tls::signature_algorithms();
        provider.cipher_suites.retain(|suite| rank(suite).is_some());
        provider.cipher_suites.sort_by_key(rank);
        provider
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_permitted_suites_are_offered() {
        let suites = |params: Json| {
            let read = TlsParams::read(&json!({ "common_tls_context": { "tls_params": params } })).ok()?;
            Some(read.provider().cipher_suites.iter().map(SupportedCipherSuite::suite).collect::<Vec<_>>())
        };
        let tls13 = suites(json!({ "tls_minimum_protocol_version": "TLSv1_3" })).unwrap();
        assert_eq!((tls13.len(), tls13[0]), (3, CipherSuite::TLS13_AES_128_GCM_SHA256));
        assert_eq!(suites(json!({})).unwrap().len(), 9);
        let tls12 = |names: Json| {
            suites(json!({ "tls_maximum_protocol_version": "TLSv1_2", "cipher_suites": names }))
        };
        assert_eq!(tls12(json!(["AES128-SHA", TLS12_SUITES[4].0])), Some(vec![TLS12_SUITES[4].1]));
        assert_eq!(tls12(json!(["AES128-SHA"])), None);
        assert_eq!(suites(json!({ "tls_maximum_protocol_version": "TLSv1_1" })), None);
    }
}
