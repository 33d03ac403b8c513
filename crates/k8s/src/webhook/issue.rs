//! Issues the webhook's certificate, and decides when to renew it and when to start serving it.
//!
//! Every certificate has a CA of its own, whose key is discarded. The bundle also holds the previous CA, so the API
//! server accepts both certificates while the replicas switch. Times are Unix seconds.

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose,
};
use rustls::{
    RootCertStore, ServerConfig,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier as _},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};
use std::{sync::Arc, time::Duration};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer as _, X509Certificate};

const DAY: u64 = 24 * 60 * 60;
const LIFETIME: u64 = 365 * DAY;
/// The remaining validity at which a certificate is renewed.
const RENEW_BEFORE: u64 = 120 * DAY;
/// Seconds by which certificates are backdated, to allow for clock skew.
const BACKDATE: u64 = 60 * 60;
/// Seconds between publishing a new CA bundle and serving the new certificate, so that API servers can load the bundle.
const PROPAGATION: u64 = 20;
const PEM_END: &str = "-----END CERTIFICATE-----\n";

/// The webhook's certificate, key and CA bundle in PEM, as stored in its Secret.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Issued {
    /// The CA bundle: the CA that signed `certificate`, followed by the previous CA.
    pub(super) bundle: String,
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Issued {
    /// Issues a certificate for `names`. Its CA bundle also includes the CA of `previous`.
    pub(super) fn new(names: &[String], previous: Option<&Self>, now: u64) -> Result<Self> {
        let params = |names: &[String], common_name: String| {
            let mut params = CertificateParams::new(names)?;
            params.distinguished_name.push(DnType::CommonName, common_name);
            params.not_before =
                OffsetDateTime::from_unix_timestamp(now.saturating_sub(BACKDATE).try_into()?)?;
            params.not_after = OffsetDateTime::from_unix_timestamp((now + LIFETIME).try_into()?)?;
            anyhow::Ok(params)
        };
        let mut ca = params(&[], format!("Praetor webhook CA {now}"))?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let ca = CertifiedIssuer::self_signed(ca, connect_ca::generate_key()?)?;

        let mut leaf = params(names, "Praetor webhook".to_owned())?;
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        leaf.use_authority_key_identifier_extension = true;
        let key = connect_ca::generate_key()?;
        let previous = previous.filter(|previous| previous.verify(&previous.bundle, names, now).is_ok());
        let previous_ca = previous.and_then(|previous| previous.bundle.split_inclusive(PEM_END).next());
        Ok(Self {
            bundle: ca.pem() + previous_ca.unwrap_or_default(),
            certificate: leaf.signed_by(&key, &ca)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Checks that the certificate is valid for `names` and not due for renewal. The error says why it must be replaced.
    pub(super) fn check(&self, names: &[String], now: u64) -> Result<()> {
        self.server_config()?;
        self.verify(&self.bundle, names, now)?;
        self.verify(&self.bundle, names, now + RENEW_BEFORE).context("the certificate expires soon")
    }

    /// Whether a webhook replica should switch from `current` to this certificate. Publish this certificate's CA bundle before calling.
    pub(super) fn replaces(&self, current: &Self, names: &[String], now: u64) -> bool {
        let published = self.not_before().map_or(0, |time| time + BACKDATE);
        self != current
            && (now >= published + PROPAGATION || current.verify(&self.bundle, names, now).is_err())
    }

    pub(super) fn server_config(&self) -> Result<ServerConfig> {
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).ok().context("the key is not PEM")?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(tls::ring_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![self.leaf()?], key)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    fn leaf(&self) -> Result<CertificateDer<'static>> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).context("the certificate is not PEM")
    }

    fn not_before(&self) -> Option<u64> {
        let leaf = self.leaf().ok()?;
        X509Certificate::from_der(&leaf).ok()?.1.validity().not_before.timestamp().try_into().ok()
    }

    /// Verifies the certificate as a client that trusts `bundle` would.
    fn verify(&self, bundle: &str, names: &[String], now: u64) -> Result<()> {
        let mut roots = RootCertStore::empty();
        for ca in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
            roots.add(ca?)?;
        }
        let provider = Arc::new(tls::ring_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        let (leaf, now) = (self.leaf()?, UnixTime::since_unix_epoch(Duration::from_secs(now)));
        for name in names {
            verifier.verify_server_cert(&leaf, &[], &ServerName::try_from(name.as_str())?, &[], now)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn names() -> Vec<String> {
        vec!["consul-connect-injector.consul.svc".to_owned(), "10.0.0.1".to_owned()]
    }

    #[test]
    fn a_certificate_is_replaced_when_it_is_old_damaged_or_for_another_name() {
        let issued = Issued::new(&names(), None, NOW).unwrap();
        issued.check(&names(), NOW + LIFETIME - RENEW_BEFORE - 1).unwrap();
        let old = issued.check(&names(), NOW + LIFETIME - RENEW_BEFORE + 1).unwrap_err();
        assert_eq!(old.to_string(), "the certificate expires soon");
        assert!(issued.check(&["other.consul.svc".to_owned()], NOW).is_err());
        let other = Issued::new(&names(), None, NOW).unwrap();
        assert!(Issued { key: other.key, ..issued.clone() }.check(&names(), NOW).is_err());
        assert!(Issued { bundle: other.bundle, ..issued }.check(&names(), NOW).is_err());
    }

    #[test]
    fn renewal_leaves_no_gap() {
        let first = Issued::new(&names(), None, NOW).unwrap();
        let later = NOW + LIFETIME - RENEW_BEFORE + 1;
        let second = Issued::new(&names(), Some(&first), later).unwrap();
        first.verify(&second.bundle, &names(), later + PROPAGATION).unwrap();
        second.check(&names(), later).unwrap();
        assert!(!second.replaces(&first, &names(), later + PROPAGATION - 1));
        assert!(second.replaces(&first, &names(), later + PROPAGATION));

        let third = Issued::new(&names(), Some(&second), later + 1).unwrap();
        assert_eq!(third.bundle.matches(PEM_END).count(), 2);
        assert!(third.replaces(&first, &names(), later + 1), "the first is no longer trusted");
    }
}
