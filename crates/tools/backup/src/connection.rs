//! The API client, and logging in with an auth method.

use crate::{API_TIMEOUT, Config, ConnectError, Lookup};
use api_client::{ApiResponse, Client, Settings, SetupError, text::text_file};
use http::Method;
use runtime::Tasks;
use serde_json::{Value, json};

/// Builds a client with the configured token, or logs in for a new one. Token and certificate files are reread on each call.
///
/// # Errors
/// The settings cannot be used, or the login failed.
pub async fn connect(config: &Config, env: Lookup<'_>, tasks: &Tasks) -> Result<Client, ConnectError> {
    let Some(method) = config.get("login-auth-method") else { return Ok(client(config, None, env, tasks)?) };
    let bearer = match config.get("login-bearer-token-file") {
        Some(file) => text_file(file).map_err(ConnectError::BearerToken)?,
        None => config.get("login-bearer-token").unwrap_or_default().to_owned(),
    };
    let body = json!({ "AuthMethod": method, "BearerToken": bearer.trim(), "Meta": config.login_meta });
    let anonymous = client(config, Some(""), env, tasks)?;
    let query = scope(&anonymous);
    let answer = anonymous.call(Method::POST, "/v1/acl/login", &query, body.to_string(), API_TIMEOUT).await;
    let answer = answer.and_then(ApiResponse::ok).map_err(ConnectError::Login)?;
    let token: Value = serde_json::from_slice(&answer).unwrap_or_default();
    let secret = token["SecretID"].as_str().ok_or(ConnectError::NoToken)?;
    Ok(client(config, Some(secret), env, tasks)?)
}

/// Checks the address, token file and certificates without making a request.
///
/// # Errors
/// A setting cannot be used. The error names the setting.
pub fn check_settings(config: &Config, env: Lookup<'_>, tasks: &Tasks) -> Result<(), SetupError> {
    client(config, config.get("login-auth-method").and(Some("")), env, tasks).map(drop)
}

/// Destroys the token if it came from a login.
pub async fn disconnect(config: &Config, client: Client) {
    if config.get("login-auth-method").is_some() {
        let answer = client.call(Method::POST, "/v1/acl/logout", &scope(&client), "", API_TIMEOUT).await;
        if let Err(error) = answer.and_then(ApiResponse::ok) {
            tracing::warn!(%error, "cannot log out");
        }
    }
}

fn scope(client: &Client) -> Vec<(&'static str, String)> {
    client.scope().into_iter().filter(|(name, _)| *name != "stale").collect()
}

/// Builds a client. `token`, if set, overrides all other token sources.
fn client(
    config: &Config,
    token: Option<&str>,
    env: Lookup<'_>,
    tasks: &Tasks,
) -> Result<Client, SetupError> {
    let flag = |name: &str| match name {
        "token" | "token-file" if token.is_some() => token.filter(|_| name == "token"),
        _ => config.get(name),
    };
    let env = |name: &str| env(name).filter(|_| token.is_none() || !name.starts_with("CONSUL_HTTP_TOKEN"));
    Client::new(Settings::read(&flag, &env, |warning| tracing::warn!("{warning}"))?, tasks.clone())
}
