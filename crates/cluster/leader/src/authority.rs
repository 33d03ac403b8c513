//! Creates the initial CA root when a leader finds none.

use connect_ca::{CaError, RootParams, Settings, default_config, first_ca};
use rand::{Rng, RngExt};
use types::{Opaque, Str, ca::CaConfig, command::Command};

const NAME_ID_CHARS: usize = 8;

/// The initial root's parameters, before its key is generated.
pub(crate) struct RootPlan {
    params: RootParams,
    config: CaConfig,
    settings: Settings,
}

impl RootPlan {
    pub(crate) fn has_slow_keygen(&self) -> bool {
        self.settings.key.rsa && self.settings.private_key.is_empty()
    }

    /// Builds the command that stores the initial CA configuration and root. The command has no effect if a CA already exists.
    ///
    /// # Errors
    /// The key is invalid, or its type cannot be generated and must be supplied.
    pub(crate) fn make(self) -> Result<Command, CaError> {
        let ca = first_ca(&self.params, self.config, &self.settings)?;
        Ok(Command::CaSet { expect_index: 0, config: ca.config, state: ca.state, roots: ca.roots })
    }
}

pub(crate) fn first_root(
    provider: &str,
    cluster_id: Option<&Str>,
    overrides: Option<&Opaque>,
    unix_ms: u64,
    rng: &mut impl Rng,
) -> Result<RootPlan, CaError> {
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
        // Keep the serial number positive and below 2^31, so that every X.509 and JSON parser accepts it.
        serial_number: rng.random_range(1..1 << 31),
        now: i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX),
    };
    if !matches!(provider, "" | "consul") {
        return Err(CaError::Config(format!(
            "connect.ca_provider = \"{provider}\" is not supported: use \"consul\" or \"vault\""
        )));
    }
    let (config, settings) = default_config(&cluster_id, overrides)?;
    Ok(RootPlan { params, config, settings })
}
