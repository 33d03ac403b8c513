//! A CA certificate without its key, and checks of the certificates that an external provider signs with it.

use crate::{
    config::KeyKind,
    csr::Csr,
    facts::CertFacts,
    issuer::Authority,
    key_text::pem,
    root::{CaError, colon_hex, key_kind},
    sign::{Leaf, cross_sign, der, key_id_of, parse},
    signature::is_signed_by,
    spiffe::{Identity, SpiffeId},
};
use rustls_pki_types::CertificateDer;
use std::collections::BTreeSet;
use x509_parser::prelude::{GeneralName, X509Certificate};

/// The certificate of a root or an intermediate CA.
#[derive(Clone, Debug)]
pub struct CaCert {
    der: CertificateDer<'static>,
    facts: CertFacts,
    key_id: String,
    kind: KeyKind,
    /// The path length constraint.
    path_len: Option<u32>,
}

impl CaCert {
    /// Reads the first certificate of a PEM text.
    ///
    /// # Errors
    /// [`CaError::Config`] when it is not a CA certificate.
    pub fn read(cert_pem: &str) -> Result<Self, CaError> {
        let der = der(cert_pem)?;
        let facts = CertFacts::read(&der).map_err(|e| CaError::Config(e.to_string()))?;
        if !facts.is_ca {
            return Err(CaError::Config("cannot use the CA: its certificate is not a CA certificate".into()));
        }
        let path_len =
            parse(&der)?.basic_constraints().ok().flatten().and_then(|c| c.value.path_len_constraint);
        Ok(Self { key_id: key_id_of(&der)?, kind: key_kind(&der)?, der, facts, path_len })
    }

    /// The certificate alone, in PEM.
    pub fn pem(&self) -> String {
        pem("CERTIFICATE", &self.der)
    }

    /// The key ID, as colon-separated hex.
    pub fn key_id(&self) -> &str {
        &self.key_id
    }

    /// The expiry time, in Unix seconds.
    pub fn not_after(&self) -> i64 {
        self.facts.not_after
    }

    /// The midpoint of the validity period, in Unix seconds.
    pub fn half_life(&self) -> i64 {
        self.facts.not_before.midpoint(self.facts.not_after)
    }

    /// Whether the certificate is past the midpoint of its validity period.
    pub fn is_past_half(&self, now: i64) -> bool {
        now >= self.half_life()
    }

    /// The key's type and size.
    pub fn key_kind(&self) -> KeyKind {
        self.kind
    }

    /// Whether this CA belongs to the given trust domain.
    pub fn is_of(&self, trust_domain: &str) -> bool {
        let id = self.facts.uris.iter().find_map(|uri| SpiffeId::parse(uri).ok());
        id == Some(SpiffeId::signing(trust_domain))
    }

    /// Checks that the path length constraint allows `levels` of CAs below this one. TLS peers would reject a longer chain.
    ///
    /// # Errors
    /// [`CaError::Config`], which names the constraint.
    pub fn check_path_length(&self, levels: u32) -> Result<(), CaError> {
        match self.path_len {
            Some(allowed) if allowed < levels => Err(CaError::Config(format!(
                "the root certificate has the constraint pathlen:{allowed} and cannot sign another CA"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that this CA can cross-sign a new root. `levels` is the number of CAs that the root and its intermediates add to the chain.
    ///
    /// # Errors
    /// [`CaError::Config`] when this CA has expired or its path length forbids it.
    pub fn check_cross_signing(&self, levels: u32, now: i64) -> Result<(), CaError> {
        if self.not_after() <= now {
            return Err(CaError::Config(
                "the old root has expired, nothing can be cross-signed with it".into(),
            ));
        }
        self.check_path_length(levels)
    }

    /// Builds the certificate that Vault is asked to cross-sign: a short-lived, self-issued copy of `root_pem`'s name and key.
    ///
    /// The root itself will not do: Vault cross-signs only self-issued certificates, and would keep the root's validity of several years.
    ///
    /// # Errors
    /// [`CaError`] when `root_pem` is not a certificate with a supported key.
    pub fn cross_signing_request(&self, root_pem: &str, serial: u64, now: i64) -> Result<String, CaError> {
        let subject = parse(&der(root_pem)?)?.subject().as_raw().to_vec();
        cross_sign(&Authority::throwaway(subject)?, self.not_after(), root_pem, serial, now)
    }

    /// Checks that `cert_pem` is a CA certificate for the key `key_id`, and was signed by this CA.
    ///
    /// # Errors
    /// [`CaError::Config`] says what differs.
    pub fn check_cross_signed(&self, cert_pem: &str, key_id: &str) -> Result<Self, CaError> {
        let cross = Self::read(cert_pem)?;
        self.check_signature(&parse(&cross.der)?)?;
        if cross.key_id != key_id {
            return Err(unexpected("it has another key"));
        }
        Ok(cross)
    }

    /// Checks that this CA signed `cert_pem` as an intermediate of `trust_domain`, for the key of `csr`.
    ///
    /// # Errors
    /// [`CaError::Config`] says what differs.
    pub fn check_intermediate(&self, cert_pem: &str, csr: &Csr, trust_domain: &str) -> Result<Self, CaError> {
        let intermediate = Self::read(cert_pem)?;
        self.check_issued(&parse(&intermediate.der)?, csr)?;
        if !intermediate.is_of(trust_domain) {
            return Err(unexpected(&format!("it is not for the trust domain {trust_domain}")));
        }
        Ok(intermediate)
    }

    /// Checks that `cert_pem` is a leaf signed by this CA for the key in `csr`. Its SANs must be exactly `id` and the names in `csr`.
    ///
    /// # Errors
    /// [`CaError::Config`] says what differs.
    pub fn check_leaf(&self, cert_pem: &str, csr: &Csr, id: &SpiffeId) -> Result<Leaf, CaError> {
        let bytes = der(cert_pem)?;
        let cert = parse(&bytes)?;
        self.check_issued(&cert, csr)?;
        let facts = CertFacts::read(&bytes).map_err(|e| CaError::Config(e.to_string()))?;
        let sans = cert.subject_alternative_name().ok().flatten();
        let has_other_kind = sans.iter().flat_map(|sans| &sans.value.general_names).any(|name| {
            !matches!(name, GeneralName::URI(_) | GeneralName::DNSName(_) | GeneralName::IPAddress(_))
        });
        let folded = |names: &[String]| names.iter().map(|n| n.to_ascii_lowercase()).collect::<BTreeSet<_>>();
        if has_other_kind
            || cert.subject().iter_attributes().next().is_some()
            || facts.uris != [id.to_string()]
            || folded(&facts.dns_names) != folded(&csr.dns_names)
            || BTreeSet::from_iter(&facts.addresses) != BTreeSet::from_iter(&csr.addresses)
        {
            return Err(unexpected("its names are not the requested ones"));
        }
        if facts.is_ca {
            return Err(unexpected("it is a CA certificate"));
        }
        if facts.not_after > self.not_after() {
            return Err(unexpected("it outlives its CA"));
        }
        Ok(Leaf {
            cert_pem: pem("CERTIFICATE", &bytes),
            serial_number: colon_hex(&cert.serial.to_bytes_be()),
            not_before: facts.not_before,
            not_after: facts.not_after,
        })
    }

    fn check_issued(&self, cert: &X509Certificate<'_>, csr: &Csr) -> Result<(), CaError> {
        if crate::csr::key_id(cert.public_key().raw) != csr.key.id() {
            return Err(unexpected("it has another key"));
        }
        self.check_signature(cert)
    }

    fn check_signature(&self, cert: &X509Certificate<'_>) -> Result<(), CaError> {
        let own = parse(&self.der)?;
        if cert.issuer().as_raw() != own.subject().as_raw() || !is_signed_by(cert, own.public_key()) {
            return Err(unexpected(&format!("its signature cannot be verified with {}", self.facts.subject)));
        }
        Ok(())
    }
}

/// Checks that a CSR is for an intermediate CA of `trust_domain`.
///
/// # Errors
/// [`CaError::Config`], with a message for the requester.
pub fn check_intermediate_csr(csr: &Csr, trust_domain: &str) -> Result<(), CaError> {
    if csr.id.who != Identity::Signing || csr.id.trust_domain != trust_domain {
        return Err(CaError::Config(format!(
            "the intermediate CA must be for the trust domain {trust_domain}, the request is for {}",
            csr.id
        )));
    }
    Ok(())
}

fn unexpected(why: &str) -> CaError {
    CaError::Config(format!("the issued certificate was discarded: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RootParams, Signer, Signing, default_config, leaf_csr, new_root};
    use std::time::Duration;

    const NOW: i64 = 1_760_000_000;

    fn root(name_id: &str) -> Signer {
        let params =
            RootParams { cluster_id: "c1".into(), name_id: name_id.into(), serial_number: 1, now: NOW };
        let (_, state) = new_root(&params, &default_config("c1", None).unwrap().1).unwrap();
        Signer::read(&state.root_pem, &state.private_key_pem).unwrap()
    }

    #[test]
    fn only_the_requested_leaf_is_accepted() {
        let id = |service| SpiffeId::service("c1.consul", &types::Tenancy::default(), "dc1", service);
        let csr = |key, names: &[&str], addresses: &[_]| {
            let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
            Csr::parse(&leaf_csr(key, &id("web"), &names, addresses).unwrap()).unwrap()
        };
        let (key, other_key) = (crate::generate_key().unwrap(), crate::generate_key().unwrap());
        let (ca, other_ca, asked) = (root("a"), root("a"), csr(&key, &["a.example"], &[]));
        let check = |by: &Signer, issued: &Csr, service| {
            let signing = Signing { serial: 0x8001, now: NOW, ttl: Duration::from_secs(3600) };
            let leaf = by.leaf(issued, &id(service), signing).unwrap();
            ca.check_leaf(&leaf.cert_pem, &asked, &id("web"))
                .map(|read| read == leaf)
                .map_err(|e| e.to_string())
        };
        assert_eq!(check(&ca, &asked, "web"), Ok(true));
        for (by, issued, service, why) in [
            (&ca, asked.clone(), "db", "names"),
            (&ca, csr(&key, &["a.example", "server.dc1.consul"], &[]), "web", "names"),
            (&ca, csr(&key, &[], &[]), "web", "names"),
            (&ca, csr(&key, &["a.example"], &[[127, 0, 0, 1].into()]), "web", "names"),
            (&ca, csr(&other_key, &["a.example"], &[]), "web", "another key"),
            (&other_ca, asked.clone(), "web", "signature"),
        ] {
            let error = check(by, &issued, service).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn a_provider_cannot_add_to_what_was_requested() {
        use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, SanType};
        let (ca_key, key) = (crate::generate_key().unwrap(), crate::generate_key().unwrap());
        let mut root = CertificateParams::default();
        root.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        let ca = CaCert::read(&root.self_signed(&ca_key).unwrap().pem()).unwrap();
        assert!(ca.check_path_length(1).is_ok() && ca.check_path_length(2).is_err());
        let issuer = Issuer::new(root, ca_key);

        let id = SpiffeId::signing("c1.consul");
        let csr = Csr::parse(&leaf_csr(&key, &id, &[], &[]).unwrap()).unwrap();
        let issue = |change: fn(&mut CertificateParams)| {
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            params.subject_alt_names.push(SanType::URI(id.to_string().try_into().unwrap()));
            change(&mut params);
            params.signed_by(&key, &issuer).unwrap().pem()
        };
        let (leaf, intermediate) =
            (issue(|_| {}), issue(|p| p.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))));
        assert!(ca.check_leaf(&leaf, &csr, &id).is_ok(), "it may end with its CA");
        for (issued, why) in [
            (issue(|p| p.distinguished_name.push(DnType::CommonName, "server")), "names"),
            (issue(|p| p.subject_alt_names.push(SanType::Rfc822Name("a@b.c".try_into().unwrap()))), "names"),
            (issue(|p| p.not_after += Duration::from_secs(1)), "outlives"),
            (intermediate.clone(), "a CA certificate"),
        ] {
            let error = ca.check_leaf(&issued, &csr, &id).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(ca.check_intermediate(&intermediate, &csr, "c1.consul").is_ok());
        assert!(ca.check_intermediate(&intermediate, &csr, "c2.consul").is_err());
        assert!(ca.check_intermediate(&leaf, &csr, "c1.consul").is_err());
    }

    #[test]
    fn a_cross_signing_request_is_self_issued_and_short_lived() {
        let (old, new) = (root("old"), root("new"));
        let request = old.cross_signing_request(&new.pem(), 7, NOW).unwrap();
        let facts = CertFacts::read_pem(&request).unwrap();
        assert_eq!((&facts.subject, &facts.issuer), (&new.facts.subject, &new.facts.subject));
        assert_eq!(facts.not_after - facts.not_before, 7 * 86_400);
        assert!(old.check_cross_signed(&request, new.key_id()).is_err());
        assert!(old.check_cross_signed(&old.cross_sign(&request, 7, NOW).unwrap(), new.key_id()).is_ok());
    }
}
