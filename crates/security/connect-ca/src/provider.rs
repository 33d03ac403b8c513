//! The complete configuration of a CA provider, read from agent config files, an API request or the state store.

use crate::{
    config::{Settings, canonical, config_of, default_config, given_config, refuse, with_defaults},
    root::{CaError, can_make},
    vault::{Split, VaultSettings},
};
use serde_json::{Map, Value};
use types::{
    Opaque,
    ca::{CaConfig, CaProviderState, VAULT},
};

/// A validated CA provider configuration.
#[derive(Clone, Debug)]
pub struct Provider {
    /// The configuration that is stored and returned by the API. It holds no secret.
    pub config: CaConfig,
    /// The settings that all providers have.
    pub settings: Settings,
    /// The Vault provider's settings. `None` for the built-in provider.
    pub vault: Option<VaultSettings>,
    /// A warning for each key that has no effect.
    pub warnings: Vec<String>,
}

impl Provider {
    /// The configuration of a new CA, from `connect.ca_provider` and `connect.ca_config`. Anything but Vault gives the built-in provider.
    ///
    /// # Errors
    /// [`CaError::Config`] if a setting is invalid.
    pub fn initial(provider: &str, overrides: Option<&Opaque>, primary: bool) -> Result<Self, CaError> {
        if provider == VAULT {
            return Self::vault(with_defaults(overrides)?, None, primary);
        }
        default_config("", overrides).map(Self::built_in)
    }

    /// Validates a request's configuration, which replaces `stored`. An omitted Vault credential is carried over if the server and
    /// login settings are unchanged.
    ///
    /// # Errors
    /// [`CaError::Config`] if a setting is invalid.
    pub fn given(
        provider: &str,
        given: &Opaque,
        stored: Option<(&CaConfig, &CaProviderState)>,
        primary: bool,
    ) -> Result<Self, CaError> {
        if provider != VAULT {
            return given_config("", provider, given).map(Self::built_in);
        }
        let Value::Object(map) = given.to_json() else { return Err(refuse("Config must be an object")) };
        let stored = stored.filter(|(config, _)| config.is_vault());
        let stored = stored.and_then(|(config, state)| VaultSettings::of(config, state).ok());
        Self::vault(canonical(map), stored.as_ref(), primary)
    }

    /// The stored configuration.
    ///
    /// # Errors
    /// [`CaError::Config`] when it came from a Consul snapshot and cannot be used here.
    pub fn stored(config: &CaConfig, state: &CaProviderState) -> Result<Self, CaError> {
        let vault = config.is_vault().then(|| VaultSettings::of(config, state)).transpose()?;
        Ok(Self { config: config.clone(), settings: Settings::of(config)?, vault, warnings: Vec::new() })
    }

    fn built_in((config, settings): (CaConfig, Settings)) -> Self {
        Self { config, settings, vault: None, warnings: Vec::new() }
    }

    fn vault(
        map: Map<String, Value>,
        stored: Option<&VaultSettings>,
        primary: bool,
    ) -> Result<Self, CaError> {
        let Split { public, secret, ignored } = Split::of(map);
        let vault = VaultSettings::read(&public, secret?, stored)?;
        if primary && vault.root.is_none() {
            return Err(refuse("must provide a valid path to a root PKI backend (RootPKIPath)"));
        }
        let (config, settings) = config_of("", VAULT, public)?;
        // Vault can generate P-224 and P-521 keys, but their CSRs cannot be read here.
        can_make(settings.key).map_err(|_kind| refuse("EC key length must be 256 or 384 bits with Vault"))?;
        let warnings = ignored.iter().map(|key| format!("the Vault CA provider ignores {key:?}")).collect();
        Ok(Self { config, settings, vault: Some(vault), warnings })
    }
}

/// Checks `connect.ca_provider` with its `connect.ca_config`, and returns warnings.
///
/// # Errors
/// [`CaError::Config`] when no CA could be initialized with them.
pub fn check_provider(
    provider: &str,
    ca_config: &Map<String, Value>,
    primary: bool,
) -> Result<Vec<String>, CaError> {
    let given = Opaque::from_json(&Value::Object(ca_config.clone()));
    match provider {
        // Report unusable settings as warnings, not errors, because a datacenter whose CA is already initialized ignores them.
        "" | "consul" => {
            let usable = default_config("", Some(&given)).and_then(|(_, settings)| can_make(settings.key));
            let why = usable.err();
            Ok(why.iter().map(|why| format!("no CA can be created from connect.ca_config: {why}")).collect())
        }
        other => Provider::given(other, &given, None, primary).map(|checked| checked.warnings),
    }
}
