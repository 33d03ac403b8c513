//! Settings of the Vault provider. The credential is stored separately from the other settings, which the API returns.

use crate::{
    ca_cert::CaCert,
    config::{KEYS, canonical, plain, refuse},
    root::CaError,
};
use serde_json::{Map, Value};
use types::{
    Opaque, SecretToken, Str,
    ca::{CaConfig, CaProviderState, CaRoot, VAULT},
};

const VAULT_KEYS: [&str; 12] = [
    "Address",
    "Namespace",
    "RootPKIPath",
    "RootPKINamespace",
    "IntermediatePKIPath",
    "IntermediatePKINamespace",
    "CAFile",
    "CAPath",
    "CertFile",
    "KeyFile",
    "TLSServerName",
    "TLSSkipVerify",
];
const AUTH_METHOD: &str = "AuthMethod";
/// The supported auth methods, each with its secret parameter and its non-secret parameters.
const METHODS: [(&str, &str, &[&str]); 3] = [
    ("approle", "secret_id", &["role_id", "role_id_file_path", "secret_id_file_path"]),
    ("jwt", "jwt", &["role", "path"]),
    ("kubernetes", "jwt", &["role", "token_path"]),
];
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Placeholders that APIs return for a redacted secret.
const PLACEHOLDERS: [&str; 3] = ["hidden", "<hidden>", "[hidden]"];

/// Vault's address and TLS settings. An empty string means unset.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct VaultServer {
    /// Vault's `http://` or `https://` URL, without a trailing slash.
    pub address: String,
    /// The namespace of the token or the auth method.
    pub namespace: String,
    /// A file of CA certificates to trust.
    pub ca_file: String,
    /// A directory of CAs to trust.
    pub ca_path: String,
    /// The path of the TLS client certificate.
    pub cert_file: String,
    /// The client certificate's key.
    pub key_file: String,
    /// The name to verify in Vault's certificate instead of the host in `address`.
    pub tls_server_name: String,
    /// Whether to skip verification of Vault's certificate.
    pub tls_skip_verify: bool,
}

/// The source of a login credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credential {
    /// Set inline in the configuration.
    Given(SecretToken),
    /// The path of a credential file on each server, which is read at every login.
    File(String),
}

/// How a Vault token is obtained.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the fields are Vault's parameters")]
pub enum VaultLogin {
    Token(SecretToken),
    AppRole {
        mount: String,
        role_id: Credential,
        secret_id: Option<Credential>,
    },
    /// The `jwt` and `kubernetes` methods, which use the same login request.
    Jwt {
        mount: String,
        role: String,
        jwt: Credential,
    },
}

/// A mount of the PKI secrets engine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VaultMount {
    /// The mount's Vault namespace. Empty for the root namespace.
    pub namespace: String,
    /// The mount path, without a leading or trailing slash.
    pub path: String,
}

/// Settings of the Vault provider.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VaultSettings {
    /// Vault's address and TLS settings.
    pub server: VaultServer,
    /// How to authenticate to Vault: with a token or an auth method.
    pub login: VaultLogin,
    /// The PKI mount of the root CA (`RootPKIPath`). A secondary datacenter does not need it.
    pub root: Option<VaultMount>,
    /// The PKI mount of the intermediate CA (`IntermediatePKIPath`).
    pub intermediate: VaultMount,
}

impl VaultSettings {
    /// Parses the stored settings.
    ///
    /// # Errors
    /// [`CaError::Config`] if a setting is invalid.
    pub fn of(config: &CaConfig, state: &CaProviderState) -> Result<Self, CaError> {
        let public = config.config.as_ref().map(Opaque::to_json).and_then(object).unwrap_or_default();
        Self::read(&public, state.vault_credential.clone(), None)
    }

    /// The private state of a CA that signs with `intermediate_pem`.
    pub fn state(&self, intermediate_pem: &str) -> CaProviderState {
        CaProviderState {
            vault_credential: self.secret().cloned().unwrap_or_default(),
            root_pem: Str::new(intermediate_pem),
            ..CaProviderState::default()
        }
    }

    fn secret(&self) -> Option<&SecretToken> {
        match &self.login {
            VaultLogin::Token(secret)
            | VaultLogin::AppRole { secret_id: Some(Credential::Given(secret)), .. }
            | VaultLogin::Jwt { jwt: Credential::Given(secret), .. } => Some(secret),
            VaultLogin::AppRole { .. } | VaultLogin::Jwt { .. } => None,
        }
    }

    /// Parses the settings. Without a `secret`, reuses the stored secret if the Vault server and the other login settings are unchanged.
    pub(crate) fn read(
        public: &Map<String, Value>,
        secret: SecretToken,
        stored: Option<&Self>,
    ) -> Result<Self, CaError> {
        let server = server(public)?;
        let is_same_login = |stored: &&Self| {
            stored
                .secret()
                .is_some_and(|kept| login(public, kept.clone()).is_ok_and(|same| same == stored.login))
        };
        let login = match stored.filter(|_| secret.is_empty()).filter(is_same_login) {
            Some(stored) if stored.server == server => stored.login.clone(),
            Some(_) => {
                return Err(refuse(
                    "give the Token, secret_id or jwt again: the stored one is not kept when Address, Namespace or a TLS setting changes",
                ));
            }
            None => login(public, secret)?,
        };
        let mount = |path_key, namespace_key| {
            let namespace = Some(text(public, namespace_key)?).filter(|own| !own.is_empty());
            let namespace = path(namespace_key, &namespace.unwrap_or_else(|| server.namespace.clone()))?;
            let path = path(path_key, &text(public, path_key)?)?;
            Ok::<_, CaError>((!path.is_empty()).then_some(VaultMount { namespace, path }))
        };
        let root = mount("RootPKIPath", "RootPKINamespace")?;
        let intermediate = mount("IntermediatePKIPath", "IntermediatePKINamespace")?.ok_or_else(|| {
            refuse("must provide a valid path for the intermediate PKI backend (IntermediatePKIPath)")
        })?;
        if root.as_ref() == Some(&intermediate) {
            return Err(refuse("RootPKIPath and IntermediatePKIPath must be different mounts"));
        }
        Ok(Self { server, login, root, intermediate })
    }
}

/// Converts the Vault CA configuration in a Consul snapshot to the stored form, which keeps the credential separately.
///
/// Unsupported settings do not fail the import, so that the roots survive. [`VaultSettings::of`] reports them as errors later.
pub fn import_vault(cluster_id: &str, config: &Opaque, roots: &[CaRoot]) -> (CaConfig, CaProviderState) {
    let Split { public, secret, .. } = Split::of(canonical(object(config.to_json()).unwrap_or_default()));
    let signing = roots.iter().find(|root| root.active).and_then(|root| {
        let signs = |pem: &&Str| CaCert::read(pem).is_ok_and(|cert| cert.key_id() == root.signing_key_id);
        root.intermediate_certs.iter().rfind(signs).or(root.intermediate_certs.last())
    });
    let config = CaConfig {
        cluster_id: Str::new(cluster_id),
        provider: VAULT.into(),
        config: Some(Opaque::from_json(&Value::Object(public))),
        ..CaConfig::default()
    };
    let (vault_credential, root_pem) = (secret.unwrap_or_default(), signing.cloned().unwrap_or_default());
    (config, CaProviderState { vault_credential, root_pem, ..CaProviderState::default() })
}

/// A configuration split into its public and secret parts.
pub(crate) struct Split {
    /// The known non-secret keys, in the API's spelling. Unknown keys are dropped, because they may be misspelled secrets.
    pub(crate) public: Map<String, Value>,
    pub(crate) secret: Result<SecretToken, CaError>,
    /// The configuration keys that the Vault provider ignores.
    pub(crate) ignored: Vec<String>,
}

impl Split {
    pub(crate) fn of(given: Map<String, Value>) -> Self {
        let mut split = Self { public: Map::new(), secret: Ok(SecretToken::default()), ignored: Vec::new() };
        let (mut token, mut method) = (None, None);
        let texts = VAULT_KEYS.into_iter().filter(|key| *key != "TLSSkipVerify");
        split.public = empty_texts(&given, texts.chain(["Token"]));
        for (key, value) in given.into_iter().filter(|(_, value)| !is_unset(value)) {
            let name = plain(&key);
            match (KEYS.iter().chain(&VAULT_KEYS).find(|known| plain(known) == name), name.as_str()) {
                (_, "token") => token = Some(value),
                (_, "authmethod") => method = Some(value),
                (None, _) | (_, "privatekey" | "rootcert") => split.ignored.push(key),
                (Some(known), _) => drop(split.public.insert((*known).to_owned(), value)),
            }
        }
        let token = secret("Token", token.as_ref());
        split.secret = match method.map(object) {
            Some(None) => Err(refuse("AuthMethod must be an object")),
            Some(Some(method)) if !method.is_empty() => {
                let param = split.auth_method(method);
                token.and_then(|token| match token.is_empty() {
                    true => param,
                    false => Err(refuse(
                        "only one of Vault token or Vault auth method can be provided, but not both",
                    )),
                })
            }
            _ => token,
        };
        split
    }

    /// Splits a Vault auth method's configuration: stores the non-secret fields and returns the secret.
    fn auth_method(&mut self, method: Map<String, Value>) -> Result<SecretToken, CaError> {
        let (mut public, mut given) = (empty_texts(&method, ["MountPath"]), Some(Map::new()));
        for (key, value) in method.into_iter().filter(|(_, value)| !is_unset(value)) {
            match plain(&key).as_str() {
                "type" => drop(public.insert("Type".into(), value)),
                "mountpath" => drop(public.insert("MountPath".into(), value)),
                "params" => given = object(value),
                _ => self.ignored.push(format!("{AUTH_METHOD}.{key}")),
            }
        }
        let kind = text(&public, "Type").unwrap_or_default();
        let known = METHODS.iter().find(|(name, ..)| name.eq_ignore_ascii_case(&kind));
        let (_, hidden, shown) = known.copied().unwrap_or_default();
        let mut found = match given {
            Some(_) => Ok(SecretToken::default()),
            None => Err(refuse("AuthMethod.Params must be an object")),
        };
        let mut params =
            given.as_ref().map(|given| empty_texts(given, shown.iter().copied())).unwrap_or_default();
        for (key, value) in given.into_iter().flatten().filter(|(_, value)| !is_unset(value)) {
            match shown.iter().find(|name| plain(name) == plain(&key)) {
                Some(name) => drop(params.insert((*name).to_owned(), value)),
                None if plain(&key) == plain(hidden) => found = secret(hidden, Some(&value)),
                // Accept this setting only if it is `false`, because Praetor never removes the secret ID file.
                None if key == "remove_secret_id_file_after_reading" && value == false => {
                    drop(params.insert(key, value));
                }
                None => self.ignored.push(format!("{AUTH_METHOD}.Params.{key}")),
            }
        }
        public.insert("Params".into(), Value::Object(params));
        self.public.insert(AUTH_METHOD.into(), Value::Object(public));
        found
    }
}

/// Returns those of `keys` that are set to `""`. They have no effect, but the API must echo them back, or Terraform plans a change for
/// each.
fn empty_texts<'a>(
    given: &Map<String, Value>,
    keys: impl IntoIterator<Item = &'a str>,
) -> Map<String, Value> {
    let is_empty = |key: &&str| given.get(*key).is_some_and(|value| value == "");
    keys.into_iter().filter(is_empty).map(|key| (key.to_owned(), Value::from(""))).collect()
}

fn is_unset(value: &Value) -> bool {
    value.is_null() || value.as_str() == Some("")
}

/// Returns `value` as an object, unwrapping the one-element list that HCL decoders produce for a block.
fn object(value: Value) -> Option<Map<String, Value>> {
    match value {
        Value::Object(map) => Some(map),
        Value::Array(mut blocks) if blocks.len() == 1 => blocks.pop().and_then(object),
        _ => None,
    }
}

fn secret(key: &str, value: Option<&Value>) -> Result<SecretToken, CaError> {
    match value.map(|value| value.as_str().map(str::trim)) {
        Some(None) => Err(refuse(&format!("{key} must be a string"))),
        Some(Some(text)) if !PLACEHOLDERS.contains(&text) => Ok(SecretToken::new(text)),
        _ => Ok(SecretToken::default()),
    }
}

fn text(map: &Map<String, Value>, key: &str) -> Result<String, CaError> {
    match map.get(key) {
        None => Ok(String::new()),
        Some(Value::String(text)) => Ok(text.clone()),
        Some(_) => Err(refuse(&format!("{key} must be a string"))),
    }
}

/// Validates a mount path or namespace, and rejects path traversal.
fn path(key: &str, given: &str) -> Result<String, CaError> {
    let path = given.trim_matches('/');
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..") && part.chars().all(|c| c.is_ascii_graphic() && !"?#%\\".contains(c))
    };
    if path.is_empty() || path.split('/').all(is_plain) {
        return Ok(path.to_owned());
    }
    Err(refuse(&format!("{key} is not a valid Vault path: {given:?}")))
}

fn server(public: &Map<String, Value>) -> Result<VaultServer, CaError> {
    let address = text(public, "Address")?.trim().trim_end_matches('/').to_owned();
    // Errors omit the address, because it might contain a password.
    match address.split_once("://") {
        _ if address.is_empty() => return Err(refuse("must provide a Vault address (Address)")),
        Some((scheme, rest))
            if matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https")
                && !rest.contains(['@', '?', '#', ' ']) => {}
        _ => return Err(refuse("Address must have the form https://host:port or http://host:port")),
    }
    let server = VaultServer {
        address,
        namespace: path("Namespace", &text(public, "Namespace")?)?,
        ca_file: text(public, "CAFile")?,
        ca_path: text(public, "CAPath")?,
        cert_file: text(public, "CertFile")?,
        key_file: text(public, "KeyFile")?,
        tls_server_name: text(public, "TLSServerName")?,
        tls_skip_verify: match public.get("TLSSkipVerify") {
            None => false,
            Some(value) => value
                .as_bool()
                .or_else(|| value.as_str()?.to_ascii_lowercase().parse().ok())
                .ok_or_else(|| refuse("TLSSkipVerify must be true or false"))?,
        },
    };
    if server.cert_file.is_empty() != server.key_file.is_empty() {
        return Err(refuse("CertFile and KeyFile must be set together"));
    }
    Ok(server)
}

fn login(public: &Map<String, Value>, secret: SecretToken) -> Result<VaultLogin, CaError> {
    let Some(Value::Object(method)) = public.get(AUTH_METHOD) else {
        return match secret.is_empty() {
            true => Err(refuse("must provide a Vault token or configure a Vault auth method")),
            false => Ok(VaultLogin::Token(secret)),
        };
    };
    let kind = text(method, "Type")?.to_ascii_lowercase();
    let mount = Some(path("MountPath", &text(method, "MountPath")?)?).filter(|mount| !mount.is_empty());
    let mount = mount.unwrap_or_else(|| kind.clone());
    let params = method.get("Params").cloned().and_then(object).unwrap_or_default();
    let either = |given: SecretToken, name: &str, file_key: &str| {
        let file = text(&params, file_key)?;
        match (given.is_empty(), file.is_empty()) {
            (true, true) => Ok(None),
            (true, false) => Ok(Some(Credential::File(file))),
            (false, true) => Ok(Some(Credential::Given(given))),
            (false, false) => Err(refuse(&format!("AuthMethod.Params has both {name} and {file_key}"))),
        }
    };
    let needs = |what: &str| refuse(&format!("the {kind} auth method needs {what} in AuthMethod.Params"));
    match kind.as_str() {
        "approle" => Ok(VaultLogin::AppRole {
            mount,
            role_id: either(SecretToken::new(text(&params, "role_id")?), "role_id", "role_id_file_path")?
                .ok_or_else(|| needs("role_id or role_id_file_path"))?,
            secret_id: either(secret, "secret_id", "secret_id_file_path")?,
        }),
        "jwt" => Ok(VaultLogin::Jwt {
            mount,
            // The role may be empty, because Vault's auth method may have a default role.
            role: text(&params, "role")?,
            jwt: either(secret, "jwt", "path")?.ok_or_else(|| needs("jwt or path"))?,
        }),
        "kubernetes" => Ok(VaultLogin::Jwt {
            mount,
            role: Some(text(&params, "role")?)
                .filter(|role| !role.is_empty())
                .ok_or_else(|| needs("role"))?,
            jwt: either(secret, "jwt", "token_path")?
                .unwrap_or_else(|| Credential::File(SERVICE_ACCOUNT_TOKEN.into())),
        }),
        _ => Err(refuse(&format!(
            "the Vault auth method {kind:?} is not supported: use approle, jwt, kubernetes or a token"
        ))),
    }
}

#[cfg(test)]
mod tests;
