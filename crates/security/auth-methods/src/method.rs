//! Parses and validates an auth method's settings, and lists the identity attributes that it provides.

use crate::{
    Identity, aws,
    claims::Mappings,
    decode::{Slot, decode},
    jwt::{Expected, Parts},
};
use api::duration::GoDuration;
use filter::Shape;
use jwks::{Algorithm, Key};
use serde_json::Value;
use types::{SecretToken, Str, acl::AuthMethod};
use x509_parser::pem::Pem;

const NAME_MAX: usize = 128;
/// Minimum value of `MaxTokenTTL`.
const TTL_MIN_NS: u64 = 60_000_000_000;

/// The parsed `Config` of each auth method type.
pub(crate) enum Method {
    Jwt(Box<Jwt>),
    Oidc(Box<Oidc>),
    Kubernetes(Kubernetes),
    Aws(Box<aws::Settings>),
}

pub(crate) struct Jwt {
    pub(crate) source: KeySource,
    pub(crate) expected: Expected,
    pub(crate) mappings: Mappings,
}

/// The source of the keys that verify JWT signatures.
pub(crate) enum KeySource {
    Static(Vec<Key>),
    /// A JWKS URL.
    Document(ProviderUrl),
    /// An OIDC discovery URL.
    Provider(ProviderUrl),
}

/// A URL and the PEM CAs that verify its server. If there are none, the host's CAs are used.
#[derive(Clone, Default)]
pub(crate) struct ProviderUrl {
    pub(crate) url: String,
    pub(crate) authorities: String,
}

/// Settings of an `oidc` auth method, for browser logins.
pub(crate) struct Oidc {
    pub(crate) provider: ProviderUrl,
    pub(crate) client_id: String,
    pub(crate) client_secret: SecretToken,
    pub(crate) redirects: Vec<String>,
    pub(crate) scopes: Vec<String>,
    pub(crate) acr_values: Vec<String>,
    /// Use PKCE (RFC 7636).
    pub(crate) pkce: bool,
    /// Log the names of received claims.
    pub(crate) verbose: bool,
    pub(crate) expected: Expected,
    pub(crate) mappings: Mappings,
}

#[derive(Default)]
pub(crate) struct Kubernetes {
    pub(crate) host: String,
    pub(crate) authorities: String,
    /// The JWT of the service account that performs token reviews.
    pub(crate) account: SecretToken,
    /// Whether to create tokens in the namespace named `namespace_prefix` plus the Kubernetes namespace.
    pub(crate) map_namespaces: bool,
    pub(crate) namespace_prefix: String,
}

/// The raw settings of a `jwt` or `oidc` method, before validation.
#[derive(Default)]
struct RawJwtConfig {
    keys: Vec<String>,
    document: ProviderUrl,
    provider: ProviderUrl,
    algorithms: Vec<String>,
    client_id: String,
    client_secret: SecretToken,
    redirects: Vec<String>,
    scopes: Vec<String>,
    acr_values: Vec<String>,
    pkce: Option<bool>,
    verbose: bool,
    expected: Expected,
    mappings: Mappings,
}

/// Validates the fields common to all method types. `stored` is the existing method with the same name.
///
/// # Errors
/// The method is invalid. The messages match Consul's.
pub(crate) fn check(method: &AuthMethod, stored: Option<&AuthMethod>, primary: bool) -> Result<(), String> {
    let bad = |reason: &str| Err(format!("Invalid Auth Method: {reason}"));
    let is_word = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    if method.name.is_empty() {
        return bad("no Name is set");
    }
    if method.name.len() > NAME_MAX || !method.name.bytes().all(is_word) {
        return bad("invalid Name. Only alphanumeric characters, '-' and '_' are allowed");
    }
    if stored.is_some_and(|stored| stored.kind != method.kind) {
        return Err("the Type field of an Auth Method is immutable".to_owned());
    }
    if !matches!(method.kind.as_str(), "jwt" | "oidc" | "kubernetes" | "aws-iam") {
        // Clients match this exact error text, so it does not list `oidc`, although that type is valid too.
        return bad("Type should be one of: [aws-iam jwt kubernetes]");
    }
    if (1..TTL_MIN_NS).contains(&method.max_token_ttl_ns) {
        let ttl = GoDuration(i64::try_from(method.max_token_ttl_ns).unwrap_or(i64::MAX));
        return Err(format!("MaxTokenTTL {ttl} cannot be less than 1m0s"));
    }
    match method.token_locality.as_str() {
        "" | "local" => Ok(()),
        "global" if primary => Ok(()),
        "global" => bad("TokenLocality 'global' can only be used in the primary datacenter"),
        _ => bad("TokenLocality should be one of 'local' or 'global'"),
    }
}

impl Jwt {
    pub(crate) fn read(config: &Value) -> Result<Self, String> {
        decode_jwt_config(config).and_then(RawJwtConfig::jwt)
    }
}

/// Returns the type of a claim selector such as `value.NAME` or `list.NAME`.
pub(crate) fn claim_shape(name: &str) -> Option<Shape> {
    match name.split_once('.') {
        Some(("value", _)) => Some(Shape::Text),
        Some(("list", _)) => Some(Shape::List),
        None if matches!(name, "value" | "list") => Some(Shape::List),
        _ => None,
    }
}

impl Method {
    /// Parses and validates a method's `Config`.
    pub(crate) fn read(method: &AuthMethod) -> Result<Self, String> {
        let config = method.config.as_ref().map_or(Value::Null, |config| config.to_json());
        let read = match method.kind.as_str() {
            "jwt" => Jwt::read(&config).map(|jwt| Self::Jwt(Box::new(jwt))),
            "oidc" => {
                decode_jwt_config(&config).and_then(RawJwtConfig::oidc).map(|oidc| Self::Oidc(Box::new(oidc)))
            }
            "kubernetes" => kubernetes(&config).map(Self::Kubernetes),
            "aws-iam" => aws::Settings::read(&config).map(|aws| Self::Aws(Box::new(aws))),
            other => Err(format!("unknown Type {other:?}")),
        };
        read.map_err(|reason| format!("Invalid Auth Method: {reason}"))
    }

    /// Returns an identity with all attributes that this method provides, set to empty values.
    pub(crate) fn empty_identity(&self) -> Identity {
        let texts = |names: &[&str]| Identity {
            texts: names.iter().map(|name| (Str::new(name), Str::default())).collect(),
            ..Identity::default()
        };
        match self {
            Self::Jwt(jwt) => jwt.mappings.empty_identity(),
            Self::Oidc(oidc) => oidc.mappings.empty_identity(),
            Self::Kubernetes(_) => {
                texts(&["serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid"])
            }
            Self::Aws(aws) => aws.empty_identity(),
        }
    }

    /// Returns the type of a selector name. Any claim name is accepted, because its mapping may be added after the binding rule.
    pub(crate) fn shape(&self, name: &str) -> Option<Shape> {
        match self {
            Self::Jwt(_) | Self::Oidc(_) => claim_shape(name),
            Self::Kubernetes(_) | Self::Aws(_) => self.empty_identity().shape(name),
        }
    }
}

fn decode_jwt_config(config: &Value) -> Result<RawJwtConfig, String> {
    const NO_LOGOUT: &str = "a logout does not end the session at the provider";
    let unsupported = [
        ("OIDCClientAssertion", "set 'OIDCClientSecret' instead"),
        ("OIDCLogoutURL", NO_LOGOUT),
        ("OIDCPostLogoutRedirectURIs", NO_LOGOUT),
    ];
    let set = config.as_object().into_iter().flatten();
    for (key, _) in set.filter(|(_, value)| !types::unknown_fields::is_ignored(value)) {
        if let Some((name, why)) = unsupported.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)) {
            return Err(format!("'{name}' is not supported: {why}"));
        }
    }
    let mut c = RawJwtConfig::default();
    decode(
        config,
        &mut [
            ("JWTValidationPubKeys", Slot::Texts(&mut c.keys)),
            ("JWKSURL", Slot::Text(&mut c.document.url)),
            ("JWKSCACert", Slot::Text(&mut c.document.authorities)),
            ("OIDCDiscoveryURL", Slot::Text(&mut c.provider.url)),
            ("OIDCDiscoveryCACert", Slot::Text(&mut c.provider.authorities)),
            ("JWTSupportedAlgs", Slot::Texts(&mut c.algorithms)),
            ("BoundAudiences", Slot::Texts(&mut c.expected.audiences)),
            ("BoundIssuer", Slot::Text(&mut c.expected.issuer)),
            ("ExpirationLeeway", Slot::Duration(&mut c.expected.expiration_leeway)),
            ("NotBeforeLeeway", Slot::Duration(&mut c.expected.not_before_leeway)),
            ("ClockSkewLeeway", Slot::Duration(&mut c.expected.clock_skew)),
            ("ClaimMappings", Slot::Map(&mut c.mappings.values)),
            ("ListClaimMappings", Slot::Map(&mut c.mappings.lists)),
            ("OIDCClientID", Slot::Text(&mut c.client_id)),
            ("OIDCClientSecret", Slot::Secret(&mut c.client_secret)),
            ("AllowedRedirectURIs", Slot::Texts(&mut c.redirects)),
            ("OIDCScopes", Slot::Texts(&mut c.scopes)),
            ("OIDCACRValues", Slot::Texts(&mut c.acr_values)),
            ("OIDCClientUsePKCE", Slot::OptionalFlag(&mut c.pkce)),
            ("VerboseOIDCLogging", Slot::Flag(&mut c.verbose)),
        ],
    )?;
    Ok(c)
}

/// Rejects settings that belong to another method type.
fn reject_if_set(kind: &str, settings: &[(&str, bool)]) -> Result<(), String> {
    match settings.iter().find(|(_, set)| *set) {
        Some((name, _)) => Err(format!("'{name}' must not be set for type {kind:?}")),
        None => Ok(()),
    }
}

impl RawJwtConfig {
    /// Validates the settings shared by `jwt` and `oidc`.
    fn common(&mut self) -> Result<(), String> {
        for name in &self.algorithms {
            let algorithm =
                Algorithm::of_name(name).ok_or_else(|| format!("Invalid supported algorithm: {name}"))?;
            self.expected.algorithms.push(algorithm);
        }
        self.mappings.check()
    }

    fn jwt(mut self) -> Result<Jwt, String> {
        let is_set = |endpoint: &ProviderUrl| !endpoint.url.is_empty();
        let sources = [!self.keys.is_empty(), is_set(&self.document), is_set(&self.provider)];
        if sources.iter().filter(|set| **set).count() != 1 {
            return Err(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\""
                    .to_owned(),
            );
        }
        reject_if_set(
            "jwt",
            &[
                ("OIDCClientID", !self.client_id.is_empty()),
                ("OIDCClientSecret", !self.client_secret.is_empty()),
                ("AllowedRedirectURIs", !self.redirects.is_empty()),
                ("OIDCScopes", !self.scopes.is_empty()),
                ("OIDCACRValues", !self.acr_values.is_empty()),
                ("OIDCClientUsePKCE", self.pkce == Some(true)),
                ("VerboseOIDCLogging", self.verbose),
            ],
        )?;
        let source = if is_set(&self.document) {
            KeySource::Document(self.document.clone())
        } else if is_set(&self.provider) {
            KeySource::Provider(self.provider.clone())
        } else {
            let keys = self.keys.iter().enumerate().map(|(at, pem)| {
                Key::of_pem(pem)
                    .map_err(|e| format!("error parsing public key JWTValidationPubKeys[{at}]: {e}"))
            });
            KeySource::Static(keys.collect::<Result<_, _>>()?)
        };
        self.common()?;
        Ok(Jwt { source, expected: self.expected, mappings: self.mappings })
    }

    fn oidc(mut self) -> Result<Oidc, String> {
        for (name, missing) in [
            ("OIDCDiscoveryURL", self.provider.url.is_empty()),
            ("OIDCClientID", self.client_id.is_empty()),
            ("OIDCClientSecret", self.client_secret.is_empty()),
            ("AllowedRedirectURIs", self.redirects.is_empty()),
        ] {
            if missing {
                return Err(format!("'{name}' must be set for type \"oidc\""));
            }
        }
        let e = &self.expected;
        reject_if_set(
            "oidc",
            &[
                ("JWTValidationPubKeys", !self.keys.is_empty()),
                ("JWKSURL", !self.document.url.is_empty()),
                ("JWKSCACert", !self.document.authorities.is_empty()),
                ("BoundIssuer", !e.issuer.is_empty()),
                ("ExpirationLeeway", e.expiration_leeway != 0),
                ("NotBeforeLeeway", e.not_before_leeway != 0),
                ("ClockSkewLeeway", e.clock_skew != 0),
            ],
        )?;
        if let Some(bad) = self.redirects.iter().find(|uri| url::Url::parse(uri).is_err()) {
            return Err(format!("invalid AllowedRedirectURIs entry {bad:?}"));
        }
        self.common()?;
        Ok(Oidc {
            provider: self.provider,
            client_id: self.client_id,
            client_secret: self.client_secret,
            redirects: self.redirects,
            scopes: self.scopes,
            acr_values: self.acr_values,
            pkce: self.pkce.unwrap_or(true),
            verbose: self.verbose,
            expected: self.expected,
            mappings: self.mappings,
        })
    }
}

fn kubernetes(config: &Value) -> Result<Kubernetes, String> {
    let mut k = Kubernetes::default();
    decode(
        config,
        &mut [
            ("Host", Slot::Text(&mut k.host)),
            ("CACert", Slot::Text(&mut k.authorities)),
            ("ServiceAccountJWT", Slot::Secret(&mut k.account)),
            ("MapNamespaces", Slot::Flag(&mut k.map_namespaces)),
            ("ConsulNamespacePrefix", Slot::Text(&mut k.namespace_prefix)),
        ],
    )?;
    for (name, missing) in [
        ("Host", k.host.is_empty()),
        ("CACert", k.authorities.is_empty()),
        ("ServiceAccountJWT", k.account.is_empty()),
    ] {
        if missing {
            return Err(format!("Config.{name} is required"));
        }
    }
    let mut blocks = Pem::iter_from_buffer(k.authorities.as_bytes());
    if !blocks.next().is_some_and(|block| block.is_ok_and(|block| block.parse_x509().is_ok())) {
        return Err("Config.CACert holds no PEM certificate".to_owned());
    }
    // Accept any signature algorithm, because only the issuing Kubernetes cluster verifies this token.
    Parts::read(k.account.expose())
        .map_err(|e| format!("Config.ServiceAccountJWT is not a valid JWT: {e}"))?;
    Ok(k)
}
