//! Verifies that a certificate chains to a trusted root.

use crate::signature::is_signed_by;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DEPTH_MAX: u32 = 8;
/// Maximum number of certificates to consider.
const CERTS_MAX: usize = 64;

/// Why a certificate is not trusted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChainError {
    /// The bundle does not begin with a certificate.
    #[error("no certificate in PEM form")]
    Pem,
    /// There are too many certificates.
    #[error("more than {CERTS_MAX} certificates")]
    Many,
    /// No chain to a trusted root is valid at the given time.
    #[error("the certificate {0} chains to none of the trusted roots")]
    Untrusted(String),
}

/// Checks that the first certificate of `bundle` chains through the others to one of `roots` at `now` (Unix seconds). All inputs are
/// PEM and may hold several certificates. The leaf's names are not verified.
///
/// # Errors
/// [`ChainError`].
pub fn verify_chain<'a>(
    bundle: &str,
    roots: impl IntoIterator<Item = &'a str>,
    now: i64,
) -> Result<(), ChainError> {
    let given = read(bundle);
    let roots: Vec<_> = roots.into_iter().flat_map(read).collect();
    if given.len() + roots.len() > CERTS_MAX {
        return Err(ChainError::Many);
    }
    let given: Vec<_> =
        given.iter().filter_map(|d| X509Certificate::from_der(d).ok()).map(|(_, c)| c).collect();
    let roots: Vec<_> =
        roots.iter().filter_map(|d| X509Certificate::from_der(d).ok()).map(|(_, c)| c).collect();
    let Some((first, others)) = given.split_first() else { return Err(ChainError::Pem) };
    if chains_to_root(first, others, &roots, now) {
        Ok(())
    } else {
        Err(ChainError::Untrusted(first.tbs_certificate.raw_serial_as_string()))
    }
}

fn read(text: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok).take(CERTS_MAX + 1).collect()
}

fn lives(cert: &X509Certificate<'_>, now: i64) -> bool {
    let life = cert.validity();
    (life.not_before.timestamp()..=life.not_after.timestamp()).contains(&now)
}

/// The number of intermediate CAs that a CA allows below itself, or `None` if the certificate is not that of a CA.
fn path_length(cert: &X509Certificate<'_>) -> Option<u32> {
    let constraints = cert.basic_constraints().ok()??.value;
    constraints.ca.then_some(constraints.path_len_constraint.unwrap_or(u32::MAX))
}

/// Whether `first` chains to one of `roots`. The search is breadth first, because trying every path is exponential if CAs sign each other.
///
/// Self-issued certificates count against a path length constraint, as in Go and rustls but unlike RFC 5280.
fn chains_to_root(
    first: &X509Certificate<'_>,
    others: &[X509Certificate<'_>],
    roots: &[X509Certificate<'_>],
    now: i64,
) -> bool {
    let mut level = Vec::from_iter(lives(first, now).then_some(first));
    let mut unused = Vec::from_iter(others);
    for intermediates in 0..DEPTH_MAX {
        let signs_level = |by: &X509Certificate<'_>| {
            let signs = |cert: &&X509Certificate<'_>| {
                by.subject().as_raw() == cert.issuer().as_raw() && is_signed_by(cert, by.public_key())
            };
            path_length(by) >= Some(intermediates) && lives(by, now) && level.iter().any(signs)
        };
        if roots.iter().any(signs_level) {
            return true;
        }
        (level, unused) = unused.into_iter().partition(|by| signs_level(by));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    /// A fixed time in 2025, in Unix seconds.
    const NOW: i64 = 1_760_000_000;

    fn ca(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    /// Issues a test certificate. All share one key, so chains are linked by subject and issuer names alone.
    fn issue(key: &KeyPair, subject: &CertificateParams, issuer: &str) -> String {
        subject.signed_by(key, &Issuer::new(ca(issuer), key)).unwrap().pem()
    }

    #[test]
    fn each_issuer_is_a_valid_ca_with_the_right_name() {
        let key = crate::generate_key().unwrap();
        let (root, leaf) = (issue(&key, &ca("root"), "root"), issue(&key, &ca("leaf"), "middle"));
        let (mut no_ca, mut expired) = (ca("middle"), ca("middle"));
        no_ca.is_ca = IsCa::ExplicitNoCa;
        expired.not_after = date_time_ymd(2020, 1, 1);
        for (middle, is_trusted) in
            [(ca("middle"), true), (ca("other"), false), (no_ca, false), (expired, false)]
        {
            let bundle = format!("{leaf}{}", issue(&key, &middle, "root"));
            assert_eq!(verify_chain(&bundle, [&*root], NOW).is_ok(), is_trusted, "{middle:?}");
        }
    }

    #[test]
    fn the_length_of_a_chain_is_limited() {
        let key = crate::generate_key().unwrap();
        let link = |n: u32| issue(&key, &ca(&n.to_string()), &n.saturating_sub(1).to_string());
        let verify =
            |length: u32| verify_chain(&String::from_iter((1..=length).rev().map(link)), [&*link(0)], NOW);
        assert_eq!(verify(DEPTH_MAX), Ok(()));
        assert!(matches!(verify(DEPTH_MAX + 1), Err(ChainError::Untrusted(_))));
        assert_eq!(verify(0), Err(ChainError::Pem));
    }

    #[test]
    fn path_length_constraints_apply() {
        let key = crate::generate_key().unwrap();
        let limited = |name, length, issuer| {
            let mut params = ca(name);
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(length));
            issue(&key, &params, issuer)
        };
        let below = issue(&key, &ca("leaf"), "lower") + &limited("lower", 0, "upper");
        for (root, upper, is_trusted) in [(2, 1, true), (1, 1, false), (2, 0, false)] {
            let bundle = format!("{below}{}", limited("upper", upper, "root"));
            let verdict = verify_chain(&bundle, [&*limited("root", root, "root")], NOW);
            assert_eq!(verdict.is_ok(), is_trusted, "{root}, {upper}");
        }
    }

    #[test]
    fn the_largest_bundle_of_cas_that_sign_each_other_is_decided() {
        let key = crate::generate_key().unwrap();
        let (root, ring) = (issue(&key, &ca("root"), "root"), issue(&key, &ca("ring"), "ring"));
        assert!(matches!(
            verify_chain(&ring.repeat(CERTS_MAX - 1), [&*root], NOW),
            Err(ChainError::Untrusted(_))
        ));
        assert_eq!(verify_chain(&ring.repeat(CERTS_MAX), [&*root], NOW), Err(ChainError::Many));
        assert_eq!(verify_chain(&ring.repeat(CERTS_MAX + 1), [], NOW), Err(ChainError::Many));
    }
}
