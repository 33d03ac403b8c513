//! Resolves the Secrets with the TLS certificates that a gateway presents to its clients and backends.

use super::{
    entry,
    grants::Grants,
    keys::{Key, Kind},
    manifest::digest,
    snapshot::Snapshot,
    spec::{
        built_in::{KeyPair, Secret},
        meta::Reference,
    },
    status::Problem,
};
use connect_ca::CertFacts;
use k8s_openapi::ByteString;
use serde_json::Value;
use types::{Str, entry::EntryBody};

pub(super) const SECRET_TYPE: &str = "kubernetes.io/tls";

/// A valid certificate that a gateway may use.
pub(super) struct Certificate<'a> {
    /// A digest of the reference's location in the gateway.
    pub(super) reference: String,
    /// The ID that names the certificate's volume and config entry. Replacing the Secret does not change the ID, so both old and new pods
    /// can serve during the rollout.
    pub(super) id: String,
    pub(super) key: Key,
    pub(super) pair: &'a KeyPair,
    /// Whether every serving pod of the gateway has mounted the certificate's volume.
    pub(super) is_mounted: bool,
}

impl<'a> Certificate<'a> {
    /// Resolves a certificate reference of the object `from`. `location` says where the reference appears, to distinguish it from the
    /// gateway's other certificate references.
    pub(super) fn read(
        snapshot: &'a Snapshot,
        grants: &Grants<'_>,
        from: &Key,
        reference: &Reference,
        location: &Value,
        reason: &'static str,
    ) -> Result<Self, Problem> {
        let invalid = |message: String| Problem::new(reason, message);
        if !reference.is(Kind::Secret, Kind::Secret) {
            return Err(invalid(format!("certificate {} is not a Secret", reference.name)));
        }
        let key = reference.target(Kind::Secret, from);
        grants.require(from, &key)?;
        let pair = match snapshot.require::<Secret>(&key, reason) {
            Ok(secret) if secret.r#type == SECRET_TYPE => &secret.data,
            Err(problem) if problem.is_malformed => return Err(problem),
            _ => return Err(invalid(format!("{key} does not exist or is not of type {SECRET_TYPE}"))),
        };
        // Build an `inline-certificate` entry only to validate the key pair. It is never stored: the gateway reads the key from a volume.
        let inline = types::entry::Certificate {
            certificate: pem(&pair.certificate),
            private_key: pem(&pair.key),
            ..Default::default()
        };
        entry::check(EntryBody::InlineCertificate(Box::new(inline)))
            .map_err(|refusal| invalid(format!("{key}: {refusal}")))?;
        let reference = digest(location);
        Ok(Self { id: reference.clone(), reference, key, pair, is_mounted: true })
    }

    /// Returns the lowercase server names for which Envoy may select the certificate.
    pub(super) fn hostnames(&self) -> Vec<String> {
        CertFacts::read_pem(&pem(&self.pair.certificate))
            .map(|facts| facts.server_names())
            .unwrap_or_default()
    }
}

fn pem(bytes: &ByteString) -> Str {
    Str::new(String::from_utf8_lossy(&bytes.0))
}
