//! The permitted TLS versions and cipher suites, in their order of preference.

use proxy_plan::{CURVES, TLS12_SUITES, TlsParams, TlsVersion};
use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, ring},
    version::{TLS12, TLS13},
};

const SUITES: [CipherSuite; TLS12_SUITES.len()] = [
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
];

pub(super) fn versions(params: &TlsParams) -> Vec<&'static SupportedProtocolVersion> {
    let tls12 = TLS12_SUITES.iter().any(|name| params.permits_suite(name));
    let all = [(params.permits(TlsVersion::V1_3), &TLS13), (tls12, &TLS12)];
    all.into_iter().filter_map(|(permitted, version)| permitted.then_some(version)).collect()
}

/// Builds a provider with the permitted suites, best first. TLS 1.3 prefers AES-128-GCM, the fastest suite with AES instructions.
pub(super) fn provider(params: &TlsParams) -> CryptoProvider {
    let rank = |suite: &SupportedCipherSuite| match suite.tls13() {
        Some(_) => {
            let is_second = suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256;
            params.permits(TlsVersion::V1_3).then_some(usize::from(is_second))
        }
        None => {
            let at = SUITES.iter().position(|known| *known == suite.suite())?;
            params.permits_suite(TLS12_SUITES[at]).then_some(2 + at)
        }
    };
    let mut provider = tls::ring_provider();
    // Use the extended signature algorithms, because a Vault CA root may have a P-521 key.
    provider.signature_verification_algorithms = tls::signature_algorithms();
    provider.cipher_suites.retain(|suite| rank(suite).is_some());
    provider.cipher_suites.sort_by_key(rank);
    if !params.curves.is_empty() {
        let groups: [_; CURVES.len()] =
            [ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
        let known = params.curves.iter().filter_map(|name| CURVES.iter().position(|known| name == known));
        provider.kx_groups = known.map(|at| groups[at]).collect();
    }
    provider
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permitted_curves_are_offered() {
        use rustls::NamedGroup;
        let curves = ["X25519MLKEM768", "P-384", "X25519"].map(Into::into).into();
        let groups = provider(&TlsParams { curves, ..TlsParams::default() }).kx_groups;
        assert_eq!(
            Vec::from_iter(groups.iter().map(|group| group.name())),
            [NamedGroup::secp384r1, NamedGroup::X25519]
        );
    }

    #[test]
    fn only_permitted_suites_are_offered() {
        let suites = |min_version, max_version, names: &[&str]| {
            let params = TlsParams {
                min_version,
                max_version,
                cipher_suites: names.iter().map(|&n| n.into()).collect(),
                curves: Vec::new(),
            };
            provider(&params).cipher_suites.iter().map(SupportedCipherSuite::suite).collect::<Vec<_>>()
        };
        let tls13 = suites(Some(TlsVersion::V1_3), None, &[]);
        assert_eq!((tls13.len(), tls13[0]), (3, CipherSuite::TLS13_AES_128_GCM_SHA256));
        assert_eq!(suites(None, Some(TlsVersion::Auto), &[])[3..], SUITES);
        assert_eq!(suites(None, Some(TlsVersion::V1_2), &["AES128-SHA", TLS12_SUITES[4]]), [SUITES[4]]);
        assert_eq!(suites(None, Some(TlsVersion::V1_1), &[]), []);
    }
}
