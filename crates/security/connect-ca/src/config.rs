//! Settings of the built-in provider.

use crate::root::CaError;
use serde_json::{Map, Value};
use std::time::Duration;
use types::{Opaque, SecretToken, Str, ca::CaConfig};

/// Default of `CSRMaxPerSecond`. It is higher than Consul's 50, which would delay thousands of proxies that start together.
const CSR_PER_SECOND: f64 = 500.0;
/// Name of the built-in provider.
const PROVIDER: &str = "consul";
const HOUR: u64 = 3600;

/// The cluster's SPIFFE trust domain, `<cluster id>.consul`.
pub fn trust_domain(cluster_id: &str) -> String {
    format!("{cluster_id}.consul")
}

/// The setting names in the API's spelling. Configuration files may also use snake case.
pub(crate) const KEYS: [&str; 10] = [
    "LeafCertTTL",
    "IntermediateCertTTL",
    "RootCertTTL",
    "CSRMaxPerSecond",
    "CSRMaxConcurrent",
    "PrivateKeyType",
    "PrivateKeyBits",
    "SkipValidate",
    PRIVATE_KEY,
    "RootCert",
];
const PRIVATE_KEY: &str = "PrivateKey";
/// The CA setting that holds the cluster ID, from which the trust domain is derived. API responses omit it from the configuration.
const CLUSTER_ID: &str = "clusterid";

/// Returns the built-in provider's defaults merged with `overrides`, whose keys may use the API or file spelling.
///
/// # Errors
/// [`CaError::Config`] if a setting is invalid, with the message for clients.
pub fn default_config(cluster_id: &str, overrides: Option<&Opaque>) -> Result<(CaConfig, Settings), CaError> {
    config_of(cluster_id, PROVIDER, with_defaults(overrides)?)
}

/// The `cluster_id` of `connect.ca_config`, which fixes the trust domain.
pub fn configured_cluster_id(overrides: &Opaque) -> Option<Str> {
    let given = overrides.to_json();
    given.as_object()?.iter().find(|(key, _)| plain(key) == CLUSTER_ID)?.1.as_str().map(Str::new)
}

pub(crate) fn with_defaults(overrides: Option<&Opaque>) -> Result<Map<String, Value>, CaError> {
    let mut map = Map::new();
    for (key, value) in [("LeafCertTTL", "72h"), ("IntermediateCertTTL", "8760h"), ("RootCertTTL", "87600h")]
    {
        map.insert(key.into(), value.into());
    }
    if let Some(overrides) = overrides {
        let Value::Object(given) = overrides.to_json() else {
            return Err(CaError::Config("the CA configuration must be an object".into()));
        };
        map.extend(canonical(given));
    }
    Ok(map)
}

/// Validates the built-in provider's settings from a request. They replace the stored settings entirely.
///
/// # Errors
/// [`CaError::Config`], as [`default_config`].
pub fn given_config(
    cluster_id: &str,
    provider: &str,
    given: &Opaque,
) -> Result<(CaConfig, Settings), CaError> {
    match provider {
        PROVIDER => {}
        "aws-pca" => {
            return Err(CaError::Config(format!(
                "could not initialize provider: the CA provider \"{provider}\" is not supported: use \"consul\" or \"vault\""
            )));
        }
        other => {
            return Err(CaError::Config(format!(
                "could not initialize provider: unknown CA provider \"{other}\""
            )));
        }
    }
    let map = match given.to_json() {
        Value::Object(map) => canonical(map),
        Value::Null => Map::new(),
        _ => return Err(CaError::Config("error configuring provider: Config must be an object".into())),
    };
    config_of(cluster_id, provider, map)
}

/// Normalizes a key, so that its camel case and snake case spellings compare equal.
pub(crate) fn plain(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

pub(crate) fn canonical(given: Map<String, Value>) -> Map<String, Value> {
    given
        .into_iter()
        .filter(|(key, _)| plain(key) != CLUSTER_ID)
        .filter_map(|(key, value)| match KEYS.iter().find(|k| k.to_ascii_lowercase() == plain(&key)) {
            // Drop null values, so that they count as unset and are not stored.
            Some(_) if value.is_null() => None,
            Some(known) => Some(((*known).to_owned(), value)),
            None => Some((key, value)),
        })
        .collect()
}

/// Builds the configuration to store. It never includes a private key, which is kept in the provider state.
pub(crate) fn config_of(
    cluster_id: &str,
    provider: &str,
    mut map: Map<String, Value>,
) -> Result<(CaConfig, Settings), CaError> {
    let settings = Settings::read(&map)?;
    map.remove(PRIVATE_KEY);
    if provider == PROVIDER {
        // Drop credentials left over from a Vault configuration.
        map.retain(|key, _| !matches!(plain(key).as_str(), "token" | "authmethod"));
    }
    let config = CaConfig {
        cluster_id: Str::new(cluster_id),
        provider: Str::new(provider),
        config: Some(Opaque::from_json(&Value::Object(map))),
        ..CaConfig::default()
    };
    Ok((config, settings))
}

/// Kind and size of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyKind {
    /// Whether the key is RSA instead of EC.
    pub rsa: bool,
    /// Key size in bits.
    pub bits: u32,
}

impl KeyKind {
    /// The name of the key type: `ec` or `rsa`.
    pub fn name(self) -> &'static str {
        if self.rsa { "rsa" } else { "ec" }
    }
}

/// The validated settings common to all providers, plus the built-in provider's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Lifetime of a leaf certificate.
    pub leaf_ttl: Duration,
    /// Lifetime of an intermediate CA.
    pub intermediate_ttl: Duration,
    /// Lifetime of a root CA.
    pub root_ttl: Duration,
    /// Maximum number of CSRs signed per second; 0 means no limit.
    pub csr_per_second: f64,
    /// Maximum number of concurrent CSRs, used only without a per-second limit; 0 means no limit.
    pub csr_concurrent: usize,
    /// Type and size of generated keys.
    pub key: KeyKind,
    /// The PEM signing key; empty to generate one.
    pub private_key: SecretToken,
    /// The PEM root certificate; empty to generate one.
    pub root_cert: String,
}

impl Settings {
    /// Parses the settings of a stored configuration.
    ///
    /// # Errors
    /// [`CaError::Config`] if a setting is invalid.
    pub fn of(config: &CaConfig) -> Result<Self, CaError> {
        match config.config.as_ref().map(Opaque::to_json) {
            Some(Value::Object(mut map)) => {
                // Ignore `RootCert`, which is valid only together with its private key. The stored configuration never holds that key.
                map.remove("RootCert");
                Self::read(&map)
            }
            _ => Self::read(&Map::new()),
        }
    }

    fn read(map: &Map<String, Value>) -> Result<Self, CaError> {
        let ttl = |key: &str, default: u64| match map.get(key) {
            None => Ok(Duration::from_secs(default * HOUR)),
            Some(value) => duration(value).ok_or_else(|| refuse(&format!("invalid duration in {key}"))),
        };
        let number = |key: &str, default: f64| match map.get(key) {
            None => Ok(default),
            Some(value) => value
                .as_f64()
                .or_else(|| value.as_str()?.parse().ok())
                .filter(|n: &f64| n.is_finite() && *n >= 0.0)
                .ok_or_else(|| refuse(&format!("{key} must be a number, 0 or greater"))),
        };
        let text = |key: &str| match map.get(key) {
            None => Ok(String::new()),
            Some(Value::String(s)) => Ok(s.clone()),
            Some(_) => Err(refuse(&format!("{key} must be a string"))),
        };
        let settings = Self {
            leaf_ttl: ttl("LeafCertTTL", 72)?,
            intermediate_ttl: ttl("IntermediateCertTTL", 8760)?,
            root_ttl: ttl("RootCertTTL", 87_600)?,
            csr_per_second: number("CSRMaxPerSecond", CSR_PER_SECOND)?,
            csr_concurrent: number("CSRMaxConcurrent", 0.0)? as usize,
            key: KeyKind {
                rsa: match text("PrivateKeyType")?.as_str() {
                    "" | "ec" => false,
                    "rsa" => true,
                    _ => return Err(refuse("private key type must be either 'ec' or 'rsa'")),
                },
                bits: number("PrivateKeyBits", 0.0)? as u32,
            }
            .or_default(),
            private_key: SecretToken::new(text(PRIVATE_KEY)?),
            root_cert: text("RootCert")?,
        };
        let skip = match map.get("SkipValidate") {
            Some(Value::String(s)) => s == "true",
            other => other.and_then(Value::as_bool).unwrap_or(false),
        };
        if !skip {
            settings.check_times()?;
        }
        match settings.key {
            KeyKind { rsa: true, bits: 2048 | 4096 }
            | KeyKind { rsa: false, bits: 224 | 256 | 384 | 521 } => Ok(settings),
            KeyKind { rsa: true, .. } => Err(refuse("RSA key length must be 2048 or 4096 bits")),
            KeyKind { rsa: false, .. } => {
                Err(refuse("EC key length must be one of (224, 256, 384, 521) bits"))
            }
        }
    }

    fn check_times(&self) -> Result<(), CaError> {
        let hours = |n: u64| Duration::from_secs(n * HOUR);
        let rule = |broken: bool, text: &str| if broken { Err(refuse(text)) } else { Ok(()) };
        rule(self.leaf_ttl < hours(1), "leaf cert TTL must be greater or equal than 1h0m0s")?;
        rule(self.leaf_ttl > hours(8760), "leaf cert TTL must be less than 8760h0m0s")?;
        rule(self.intermediate_ttl < hours(3), "Intermediate Cert TTL must be greater or equal than 3h")?;
        let least = self.leaf_ttl * 3;
        rule(
            self.intermediate_ttl < least,
            &format!(
                "Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={}).",
                go_text(least)
            ),
        )?;
        rule(
            self.root_ttl < self.intermediate_ttl,
            &format!(
                "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: {}, intermediate cert ttl: {}",
                go_text(self.root_ttl),
                go_text(self.intermediate_ttl)
            ),
        )
    }
}

impl KeyKind {
    /// Applies the key type's default size if none is set.
    fn or_default(self) -> Self {
        match self {
            Self { rsa: true, bits: 0 } => Self { rsa: true, bits: 2048 },
            Self { rsa: false, bits: 0 } => Self { rsa: false, bits: 256 },
            given => given,
        }
    }
}

pub(crate) fn refuse(text: &str) -> CaError {
    CaError::Config(format!("error configuring provider: {text}"))
}

/// Formats a whole number of seconds in Go's duration syntax.
fn go_text(d: Duration) -> String {
    let s = d.as_secs();
    format!("{}h{}m{}s", s / HOUR, s % HOUR / 60, s % 60)
}

/// Parses a duration from text such as `72h` or `1h30m`, or from a number of nanoseconds.
fn duration(value: &Value) -> Option<Duration> {
    if let Some(ns) = value.as_u64() {
        return Some(Duration::from_nanos(ns));
    }
    Duration::try_from_secs_f64(types::text::duration_ns(value.as_str()?)? / 1e9).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(json: &str) -> Result<(CaConfig, Settings), CaError> {
        default_config("id", Some(&Opaque::from_json(&serde_json::from_str(json).unwrap())))
    }

    #[test]
    fn defaults_are_known() {
        let (config, settings) = default_config("id", None).unwrap();
        assert_eq!(config.cluster_id, "id");
        assert_eq!(
            config.config.unwrap().as_json_text(),
            r#"{"IntermediateCertTTL":"8760h","LeafCertTTL":"72h","RootCertTTL":"87600h"}"#
        );
        assert_eq!(config.provider, "consul");
        assert_eq!(settings.key, KeyKind { rsa: false, bits: 256 });
        assert_eq!((settings.csr_per_second, settings.csr_concurrent), (CSR_PER_SECOND, 0));
    }

    #[test]
    fn settings_override_and_rules_hold() {
        let (config, settings) = with(r#"{"leaf_cert_ttl":"48h", "cluster_id": "x"}"#).unwrap();
        let text = config.config.unwrap();
        assert!(text.as_json_text().contains(r#""LeafCertTTL":"48h""#), "{text:?}");
        assert!(!text.as_json_text().contains("cluster"));
        assert_eq!(settings.leaf_ttl, Duration::from_secs(48 * HOUR));
        assert!(with(r#"{"LeafCertTTL":3600000000000}"#).is_ok());
        let text = |json: &str| with(json).unwrap_err().to_string();
        for (json, why) in [
            (r#"{"LeafCertTTL":"30m"}"#, "leaf cert TTL must be greater or equal than 1h0m0s"),
            (r#"{"LeafCertTTL":"8761h"}"#, "leaf cert TTL must be less than 8760h0m0s"),
            (
                r#"{"IntermediateCertTTL":"2h", "LeafCertTTL":"1h"}"#,
                "Intermediate Cert TTL must be greater or equal than 3h",
            ),
            (
                r#"{"IntermediateCertTTL":"100h"}"#,
                "Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>=216h0m0s).",
            ),
            (
                r#"{"RootCertTTL":"1000h"}"#,
                "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: 1000h0m0s, intermediate cert ttl: 8760h0m0s",
            ),
            (r#"{"LeafCertTTL":"soon"}"#, "invalid duration in LeafCertTTL"),
            (r#"{"PrivateKeyBits":100}"#, "EC key length must be one of (224, 256, 384, 521) bits"),
            (r#"{"PrivateKeyType":"rsa","PrivateKeyBits":1024}"#, "RSA key length must be 2048 or 4096 bits"),
            (r#"{"PrivateKeyType":"dsa"}"#, "private key type must be either 'ec' or 'rsa'"),
            (r#"{"CSRMaxPerSecond":-1}"#, "CSRMaxPerSecond must be a number, 0 or greater"),
        ] {
            assert_eq!(text(json), format!("error configuring provider: {why}"));
        }
        assert!(with("[]").is_err());
        assert!(with(r#"{"LeafCertTTL":"1m","SkipValidate":true}"#).is_ok());
    }

    #[test]
    fn each_lifetime_may_equal_its_limit() {
        for (leaf, others) in [("1h", "3h"), ("8760h", "26280h")] {
            let json = serde_json::json!({ "LeafCertTTL": leaf, "IntermediateCertTTL": others, "RootCertTTL": others });
            assert!(with(&json.to_string()).is_ok(), "{json}");
        }
        for (skip, is_valid) in [("true", true), ("false", false)] {
            assert_eq!(with(&format!(r#"{{"LeafCertTTL":"1m","SkipValidate":"{skip}"}}"#)).is_ok(), is_valid);
        }
    }

    #[test]
    fn a_duration_has_gos_units() {
        for text in ["1h2m3s", "62.05m", "3723000ms", "3723000000us", "3723000000000ns"] {
            assert_eq!(duration(&text.into()).map(go_text).as_deref(), Some("1h2m3s"), "{text}");
        }
        assert_eq!(duration(&"8760000h".into()), Some(Duration::from_secs(8_760_000 * HOUR)));
        assert_eq!(["", "1", "1d"].map(|text| duration(&text.into())), [None; 3]);
    }

    #[test]
    fn a_stored_configuration_keeps_its_settings_but_no_credentials() {
        let given = r#"{"LeafCertTTL":"48h","Token":"SECRET","auth_method":"SECRET","RootCert":"pem","cluster_id":"c1"}"#;
        let (config, _) = with(given).unwrap();
        assert!(!config.config.as_ref().unwrap().as_json_text().contains("SECRET"));
        let stored = Settings::of(&config).unwrap();
        assert_eq!((stored.leaf_ttl.as_secs(), stored.root_cert.as_str()), (48 * HOUR, ""));
        let given = Opaque::from_json(&serde_json::from_str(given).unwrap());
        assert_eq!(configured_cluster_id(&given).as_deref(), Some("c1"));
        assert!(given_config("id", "consul", &Opaque::from_json(&Value::Null)).is_ok());
    }

    #[test]
    fn settings_come_back_as_they_were_sent() {
        for (given, kept) in [
            (r#"{"LeafCertTTL":"48h"}"#, r#"{"LeafCertTTL":"48h"}"#),
            (
                r#"{"LeafCertTTL":172800000000000,"Own":null}"#,
                r#"{"LeafCertTTL":172800000000000,"Own":null}"#,
            ),
            (r#"{"LeafCertTTL":null,"RotationPeriod":"2160h"}"#, r#"{"RotationPeriod":"2160h"}"#),
            ("{}", "{}"),
        ] {
            let given = Opaque::from_json(&serde_json::from_str(given).unwrap());
            let (config, settings) = given_config("id", "consul", &given).unwrap();
            assert_eq!(config.config.as_ref().unwrap().as_json_text(), kept);
            assert_eq!(settings.intermediate_ttl, Duration::from_secs(8760 * HOUR));
            assert!(Settings::of(&config).is_ok());
        }
    }

    #[test]
    fn providers_are_told_apart_and_keys_are_not_kept() {
        let given = Opaque::from_json(&serde_json::json!({"PrivateKey": "SECRET", "RootCert": "pem"}));
        let (config, settings) = given_config("id", "consul", &given).unwrap();
        assert!(!format!("{config:?}{settings:?}").contains("SECRET"));
        assert_eq!(settings.private_key.expose(), "SECRET");
        let text = |p: &str| given_config("id", p, &given).unwrap_err().to_string();
        assert_eq!(text("bogus"), "could not initialize provider: unknown CA provider \"bogus\"");
        assert!(text("aws-pca").contains("not supported"));
    }
}
