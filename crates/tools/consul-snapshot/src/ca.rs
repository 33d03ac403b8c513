//! The mesh CA: its configuration, roots, signing key and serial number.

use crate::{Result, convert::Output, value::Value};
use catalog::snapshot::Row;
use connect_ca::{Signer, VaultSettings};
use types::{
    Opaque, Tenancy,
    ca::{CaConfig, CaProviderState, CaRoot, VAULT},
};

/// How far to advance the CA's serial number, because Consul may have signed more certificates after the snapshot was saved.
const SERIAL_GAP: u64 = 1 << 32;

#[derive(Default)]
pub(crate) struct Ca {
    config: Option<CaConfig>,
    roots: Vec<CaRoot>,
    /// All past and current private keys of the built-in CA provider. Only a secondary datacenter's intermediate key is stored with its
    /// certificate.
    keys: Vec<CaProviderState>,
    serial: u64,
}

impl Ca {
    pub(crate) fn root(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        self.roots.push(CaRoot {
            id: record.text("ID")?,
            name: record.text("Name")?,
            serial_number: record.int("SerialNumber")?,
            signing_key_id: record.text("SigningKeyID")?,
            external_trust_domain: record.text("ExternalTrustDomain")?,
            not_before: record.time_ms("NotBefore")? / 1000,
            not_after: record.time_ms("NotAfter")? / 1000,
            root_cert: record.text("RootCert")?,
            intermediate_certs: record.texts("IntermediateCerts")?,
            active: record.flag("Active")?,
            rotated_out_at: record.time_ms("RotatedOutAt")? / 1000,
            private_key_type: record.text("PrivateKeyType")?,
            private_key_bits: record.int("PrivateKeyBits")?,
            index: out.index_of(record)?,
            ..Default::default()
        });
        Ok(())
    }

    pub(crate) fn key(&mut self, record: &Value) -> Result<()> {
        let (private_key_pem, root_pem) = (record.text("PrivateKey")?, record.text("IntermediateCert")?);
        self.keys.push(CaProviderState { private_key_pem, root_pem, ..Default::default() });
        Ok(())
    }

    pub(crate) fn config(&mut self, record: &Value, out: &mut Output<'_>) -> Result<()> {
        let config = CaConfig {
            cluster_id: record.text("ClusterID")?,
            provider: record.text("Provider")?,
            config: Some(Opaque::from_json(&record.get("Config").json())),
            index: out.index_of(record)?,
            ..Default::default()
        };
        self.config = Some(config).filter(|config| !config.provider.is_empty());
        Ok(())
    }

    pub(crate) fn saw_serial(&mut self, serial: u64) {
        self.serial = self.serial.max(serial);
    }

    pub(crate) fn finish(self, out: &mut Output<'_>) -> Result<()> {
        // If the snapshot has no active root, Consul never initialized its CA and there is nothing to convert.
        let (Some(stored), Some(active)) = (&self.config, self.roots.iter().find(|root| root.active)) else {
            return Ok(());
        };
        let given = stored.config.clone().unwrap_or_else(|| Opaque::from_json(&serde_json::Value::Null));
        let carried = if stored.provider == VAULT {
            let (config, state) = connect_ca::import_vault(&stored.cluster_id, &given, &self.roots);
            if let Err(why) = VaultSettings::of(&config, &state) {
                let reason =
                    format!("the roots are kept, but signing stops until `connect ca set-config`: {why}");
                out.losses.add("Mesh CA setting", &Tenancy::default(), VAULT, reason);
            }
            Ok((config, state))
        } else {
            connect_ca::given_config(&stored.cluster_id, &stored.provider, &given)
                .map_err(|e| e.to_string())
                .and_then(|(config, _settings)| Ok((config, self.signing_state(active)?)))
        };
        match carried {
            Ok((config, provider)) => {
                let config = CaConfig { index: stored.index, ..config };
                out.add(Row::Ca { config, provider, roots: self.roots, serial: self.serial + SERIAL_GAP })
            }
            Err(why) => {
                let reason = format!("replaced by a new CA and trust domain: {why}");
                out.losses.add("Mesh CA", &Tenancy::default(), &stored.provider, reason);
                Ok(())
            }
        }
    }

    /// Finds the private key that signs leaf certificates. It tries each key against the CA certificate, because Consul's key IDs differ
    /// between versions.
    fn signing_state(&self, active: &CaRoot) -> std::result::Result<CaProviderState, String> {
        let newest = active.intermediate_certs.last().map(|pem| pem.trim());
        let found = self.keys.iter().find_map(|key| {
            let is_intermediate = Some(key.root_pem.trim()) == newest;
            let cert = if is_intermediate { &key.root_pem } else { &active.root_cert };
            Signer::read(cert, &key.private_key_pem).ok()?;
            Some(CaProviderState {
                private_key_pem: key.private_key_pem.clone(),
                root_pem: cert.clone(),
                ..Default::default()
            })
        });
        // A missing key is not an error in a secondary datacenter, which can get a new intermediate CA from the primary.
        let is_secondary = self.keys.iter().any(|key| !key.root_pem.is_empty());
        found.or_else(|| is_secondary.then(CaProviderState::default)).ok_or_else(|| {
            let (kind, bits) = (&active.private_key_type, active.private_key_bits);
            format!("the key of the active root ({kind}, {bits} bits) is missing or not supported")
        })
    }
}
