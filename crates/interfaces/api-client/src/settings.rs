//! Flags and environment into connection settings.

use crate::{address::Address, setup_error::SetupError, token::Token};
use std::path::PathBuf;
use tls::HostAuthorities;
use types::SecretToken;

/// How to reach the agent and as whom.
#[derive(Debug)]
pub struct Settings {
    pub(crate) address: Address,
    /// The address as it was given, for messages.
    pub(crate) shown: String,
    pub(crate) tls: bool,
    pub(crate) verify: bool,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) ca_path: Option<PathBuf>,
    /// They count when neither of the two is given.
    pub(crate) host_authorities: HostAuthorities,
    pub(crate) client_cert: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
    pub(crate) server_name: Option<String>,
    pub(crate) token: Token,
    pub(crate) basic_auth: Option<SecretToken>,
    pub(crate) namespace: String,
    pub(crate) partition: String,
    pub(crate) datacenter: String,
    pub(crate) stale: bool,
}

impl Settings {
    /// From the flags and environment variables that Consul's tools have. Flags beat environment; a variable without a value counts
    /// as none. `warn` gets what is ignored.
    ///
    /// # Errors
    /// What cannot be used, in words that name it.
    pub fn read<'a>(
        flag: &dyn Fn(&str) -> Option<&'a str>,
        env: &dyn Fn(&str) -> Option<&'a str>,
        mut warn: impl FnMut(String),
    ) -> Result<Self, SetupError> {
        let either = |name: &str, var: &str| flag(name).or_else(|| env(var)).filter(|v| !v.is_empty());
        let path = |flag: &str, var: &str| either(flag, var).map(PathBuf::from);
        let mut boolean = |var: &str| {
            let text = env(var)?;
            let value = parse_bool(text);
            if value.is_none() {
                warn(format!("could not parse {var}: expected true or false, not {text:?}"));
            }
            value
        };
        let shown = either("http-addr", "CONSUL_HTTP_ADDR").unwrap_or("127.0.0.1:8500").to_owned();
        let address = Address::parse(&shown)?;
        let ssl = boolean("CONSUL_HTTP_SSL").unwrap_or(false);
        let verify = boolean("CONSUL_HTTP_SSL_VERIFY").unwrap_or(true);
        Ok(Self {
            tls: address.tls.unwrap_or(ssl),
            address,
            shown,
            verify,
            ca_file: path("ca-file", "CONSUL_CACERT"),
            ca_path: path("ca-path", "CONSUL_CAPATH"),
            host_authorities: HostAuthorities::at(env("SSL_CERT_FILE"), env("SSL_CERT_DIR")),
            client_cert: path("client-cert", "CONSUL_CLIENT_CERT"),
            client_key: path("client-key", "CONSUL_CLIENT_KEY"),
            server_name: either("tls-server-name", "CONSUL_TLS_SERVER_NAME").map(str::to_owned),
            token: token(flag, env, warn)?,
            basic_auth: env("CONSUL_HTTP_AUTH").map(SecretToken::new),
            namespace: either("namespace", "CONSUL_NAMESPACE").unwrap_or_default().to_owned(),
            partition: either("partition", "CONSUL_PARTITION").unwrap_or_default().to_owned(),
            datacenter: flag("datacenter").unwrap_or_default().to_owned(),
            stale: flag("stale").and_then(parse_bool).unwrap_or(false),
        })
    }
}

impl Settings {
    /// The token that requests carry, empty for none.
    pub fn token(&self) -> SecretToken {
        self.token.get()
    }

    /// Whether requests carry nothing that another must not see.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.token.is_absent() && self.basic_auth.is_none()
    }
}

/// `-token-file`, `-token`, `CONSUL_HTTP_TOKEN_FILE`, `CONSUL_HTTP_TOKEN`: the first that is given.
fn token<'a>(
    flag: &dyn Fn(&str) -> Option<&'a str>,
    env: &dyn Fn(&str) -> Option<&'a str>,
    mut warn: impl FnMut(String),
) -> Result<Token, SetupError> {
    let given = |value: Option<&'a str>| value.filter(|value| !value.is_empty());
    if let Some(path) = given(flag("token-file")) {
        return Token::from_file(path);
    }
    if let Some(token) = given(flag("token")) {
        return Ok(Token::fixed(token));
    }
    if let Some(path) = given(env("CONSUL_HTTP_TOKEN_FILE")) {
        let token = Token::from_file(path)?;
        if given(env("CONSUL_HTTP_TOKEN")).is_some_and(|other| other != token.get().expose()) {
            warn(format!(
                "Warning: CONSUL_HTTP_TOKEN is ignored, because CONSUL_HTTP_TOKEN_FILE is set ({path}). Unset one of them."
            ));
        }
        return Ok(token);
    }
    Ok(Token::fixed(env("CONSUL_HTTP_TOKEN").unwrap_or_default()))
}

/// The spellings of a boolean that Go has.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
