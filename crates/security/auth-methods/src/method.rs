//! What an auth method is: its settings, read and checked, and what it will tell of somebody.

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

/// Longest name.
const NAME_MAX: usize = 128;
/// Shortest life of its tokens, nanoseconds.
const TTL_MIN_NS: u64 = 60_000_000_000;

/// Settings by kind.
pub(crate) enum Method {
    Jwt(Box<Jwt>),
    Oidc(Box<Oidc>),
    Kubernetes(Kubernetes),
    Aws(Box<aws::Settings>),
}

/// Tokens that somebody brings along.
pub(crate) struct Jwt {
    pub(crate) source: KeySource,
    pub(crate) expected: Expected,
    pub(crate) mappings: Mappings,
}

/// Where the keys are that have signed them.
pub(crate) enum KeySource {
    Here(Vec<Key>),
    /// A document of keys.
    Document(Place),
    /// What a provider says of itself.
    Provider(Place),
}

/// A URL, and the authorities by which its server is known; those of the host when empty.
#[derive(Clone, Default)]
pub(crate) struct Place {
    pub(crate) url: String,
    pub(crate) authorities: String,
}

/// A provider where somebody logs in with a browser.
pub(crate) struct Oidc {
    pub(crate) provider: Place,
    pub(crate) client_id: String,
    pub(crate) client_secret: SecretToken,
    pub(crate) redirects: Vec<String>,
    pub(crate) scopes: Vec<String>,
    pub(crate) acr_values: Vec<String>,
    /// Use PKCE (RFC 7636).
    pub(crate) pkce: bool,
    /// Log which claims came.
    pub(crate) verbose: bool,
    pub(crate) expected: Expected,
    pub(crate) mappings: Mappings,
}

/// Service accounts of a Kubernetes cluster.
#[derive(Default)]
pub(crate) struct Kubernetes {
    pub(crate) host: String,
    pub(crate) authorities: String,
    /// Of the account that may ask about others.
    pub(crate) account: SecretToken,
    /// Tokens are in the namespace of this name, after the prefix.
    pub(crate) map_namespaces: bool,
    pub(crate) namespace_prefix: String,
}

/// What a method of kind `jwt` or `oidc` may have.
#[derive(Default)]
struct Claimed {
    keys: Vec<String>,
    document: Place,
    provider: Place,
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

/// Checks what every method has to keep, whatever its kind. `stored` is the one that has its name already.
///
/// # Errors
/// The texts that clients know.
pub(crate) fn check(method: &AuthMethod, stored: Option<&AuthMethod>, primary: bool) -> Result<(), String> {
    let bad = |what: &str| Err(format!("Invalid Auth Method: {what}"));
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
        // Clients compare it; `oidc` is one, too.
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
    /// Reads the `Config` of a method of type `jwt`.
    pub(crate) fn read(config: &Value) -> Result<Self, String> {
        claimed(config).and_then(Claimed::jwt)
    }
}

/// What a name in a selector over claims stands for.
pub(crate) fn claim_shape(name: &str) -> Option<Shape> {
    match name.split_once('.') {
        Some(("value", _)) => Some(Shape::Text),
        Some(("list", _)) => Some(Shape::List),
        None if matches!(name, "value" | "list") => Some(Shape::List),
        _ => None,
    }
}

impl Method {
    /// Reads the settings.
    ///
    /// # Errors
    /// The texts that clients know.
    pub(crate) fn read(method: &AuthMethod) -> Result<Self, String> {
        let config = method.config.as_ref().map_or(Value::Null, |config| config.to_json());
        let read = match method.kind.as_str() {
            "jwt" => Jwt::read(&config).map(|jwt| Self::Jwt(Box::new(jwt))),
            "oidc" => claimed(&config).and_then(Claimed::oidc).map(|oidc| Self::Oidc(Box::new(oidc))),
            "kubernetes" => kubernetes(&config).map(Self::Kubernetes),
            "aws-iam" => aws::Settings::read(&config).map(|aws| Self::Aws(Box::new(aws))),
            other => Err(format!("unknown Type {other:?}")),
        };
        read.map_err(|what| format!("Invalid Auth Method: {what}"))
    }

    /// What will be known of anybody, without values.
    pub(crate) fn blank(&self) -> Identity {
        let texts = |names: &[&str]| Identity {
            texts: names.iter().map(|name| (Str::new(name), Str::default())).collect(),
            ..Identity::default()
        };
        match self {
            Self::Jwt(jwt) => jwt.mappings.blank(),
            Self::Oidc(oidc) => oidc.mappings.blank(),
            Self::Kubernetes(_) => {
                texts(&["serviceaccount.namespace", "serviceaccount.name", "serviceaccount.uid"])
            }
            Self::Aws(aws) => aws.blank(),
        }
    }

    /// What a name in a selector stands for. Claims may get their names later than the selectors that use them.
    pub(crate) fn shape(&self, name: &str) -> Option<Shape> {
        match self {
            Self::Jwt(_) | Self::Oidc(_) => claim_shape(name),
            Self::Kubernetes(_) | Self::Aws(_) => self.blank().shape(name),
        }
    }
}

fn claimed(config: &Value) -> Result<Claimed, String> {
    let mut c = Claimed::default();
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

/// Refuses settings that belong to another kind.
fn none_of(kind: &str, settings: &[(&str, bool)]) -> Result<(), String> {
    match settings.iter().find(|(_, set)| *set) {
        Some((name, _)) => Err(format!("'{name}' must not be set for type {kind:?}")),
        None => Ok(()),
    }
}

impl Claimed {
    /// What both kinds have in common.
    fn common(&mut self) -> Result<(), String> {
        for name in &self.algorithms {
            let known =
                Algorithm::of_name(name).ok_or_else(|| format!("Invalid supported algorithm: {name}"))?;
            self.expected.algorithms.push(known);
        }
        self.mappings.check()
    }

    fn jwt(mut self) -> Result<Jwt, String> {
        let given = |place: &Place| !place.url.is_empty();
        let sources = [!self.keys.is_empty(), given(&self.document), given(&self.provider)];
        if sources.iter().filter(|set| **set).count() != 1 {
            return Err(
                "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\""
                    .to_owned(),
            );
        }
        none_of(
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
        let source = if given(&self.document) {
            KeySource::Document(self.document.clone())
        } else if given(&self.provider) {
            KeySource::Provider(self.provider.clone())
        } else {
            let keys = self.keys.iter().enumerate().map(|(at, pem)| {
                Key::of_pem(pem)
                    .map_err(|e| format!("error parsing public key JWTValidationPubKeys[{at}]: {e}"))
            });
            KeySource::Here(keys.collect::<Result<_, _>>()?)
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
        none_of(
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
    // Only the cluster that gave it out checks it, so it may be signed in any way.
    Parts::read(k.account.expose())
        .map_err(|e| format!("Config.ServiceAccountJWT is not a valid JWT: {e}"))?;
    Ok(k)
}
