//! Formats 1 to 3 store the Vault credential in the CA's private key field. The configured CA provider determines whether that field holds
//! a key or a credential.

use crate::{
    SecretToken, Str,
    ca::{AuthorityState, CaConfig, CaProviderState, CaRoot},
    codec::{self, CodecError, Packed},
};
use serde::{Deserialize, Deserializer};

impl Packed for CaProviderState {
    fn packed(&self) -> Option<Self> {
        let credential = Some(self.vault_credential.expose()).filter(|secret| !secret.is_empty())?;
        Some(Self { private_key_pem: Str::new(credential), ..self.clone() })
    }
}

fn unpack(config: &CaConfig, state: &mut CaProviderState) {
    if config.is_vault() {
        state.vault_credential = SecretToken::new(std::mem::take(&mut state.private_key_pem));
    }
}

impl Packed for AuthorityState {
    fn unpack(&mut self) -> Result<(), CodecError> {
        unpack(&self.config, &mut self.provider);
        Ok(())
    }
}

pub(crate) fn set_command<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<(u64, CaConfig, CaProviderState, Vec<CaRoot>), D::Error> {
    #[derive(Deserialize)]
    #[serde(rename = "Command::CaSet")]
    struct Fields {
        expect_index: u64,
        config: CaConfig,
        state: CaProviderState,
        roots: Vec<CaRoot>,
    }
    let Fields { expect_index, config, mut state, roots } = Fields::deserialize(from)?;
    if !codec::is_tagged() {
        unpack(&config, &mut state);
    }
    Ok((expect_index, config, state, roots))
}
