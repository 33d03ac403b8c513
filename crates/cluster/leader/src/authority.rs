//! The first root of the certificate authority, made when a leader finds none.

use connect_ca::{CaError, RootParams, Settings, default_config, first_ca};
use rand::{Rng, RngCore};
use types::{Opaque, Str, ca::CaConfig, command::Command};

const NAME_ID_CHARS: usize = 8;

/// The first root, before it has a key.
pub(crate) struct Planned {
    params: RootParams,
    config: CaConfig,
    settings: Settings,
}

impl Planned {
    /// Whether its key takes a while to make.
    pub(crate) fn takes_long(&self) -> bool {
        self.settings.key.rsa && self.settings.private_key.is_empty()
    }

    /// The command that stores configuration and root of a new authority, if there still is none then.
    ///
    /// # Errors
    /// A defect of the key, or a kind that can only be given.
    pub(crate) fn make(self) -> Result<Command, CaError> {
        let ca = first_ca(&self.params, self.config, &self.settings)?;
        Ok(Command::CaSet { expect_index: 0, config: ca.config, state: ca.state, roots: ca.roots })
    }
}

/// Plans the first root.
///
/// # Errors
/// A setting that breaks a rule.
pub(crate) fn first_root(
    provider: &str,
    cluster_id: Option<&Str>,
    overrides: Option<&Opaque>,
    unix_ms: u64,
    rng: &mut impl RngCore,
) -> Result<Planned, CaError> {
    let cluster_id = cluster_id.cloned().unwrap_or_else(|| {
        let mut bytes = [0; 16];
        rng.fill_bytes(&mut bytes);
        Str::from(uuid::Builder::from_random_bytes(bytes).into_uuid().to_string())
    });
    let name_id: String =
        (0..NAME_ID_CHARS).map(|_| char::from_digit(rng.random_range(0..36), 36).unwrap_or('0')).collect();
    let params = RootParams {
        cluster_id: cluster_id.clone(),
        name_id: Str::from(name_id),
        // Positive and small enough for every reader of certificates and JSON.
        serial_number: rng.random_range(1..1 << 31),
        now: i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX),
    };
    if !matches!(provider, "" | "consul") {
        return Err(CaError::Config(format!(
            "connect.ca_provider = \"{provider}\" is not supported: use \"consul\" or \"vault\""
        )));
    }
    let (config, settings) = default_config(&cluster_id, overrides)?;
    Ok(Planned { params, config, settings })
}
