//! Google credentials, from a file or the metadata server.

use crate::host::{install_tls_provider, root_cause, with_causes};
use google_cloud_auth::credentials::{
    CacheableResource, Credentials, external_account, external_account_authorized_user, impersonated, mds,
    service_account, user_account,
};
use serde_json::Value;
use std::path::Path;

/// A new access token for the credentials in a file.
///
/// # Errors
/// The file cannot be used, or no token was issued. The message names the file.
pub async fn google_access_token(file: &Path) -> Result<String, String> {
    let headers = headers(Some(file)).await?;
    let authorization = headers.iter().find(|(name, _)| name == "authorization");
    let token = authorization.and_then(|(_, value)| value.strip_prefix("Bearer "));
    token.map(str::to_owned).ok_or_else(|| format!("{}: no bearer token was issued", file.display()))
}

/// The headers that authenticate a request. Without a file, the metadata server is used.
pub(crate) async fn headers(file: Option<&Path>) -> Result<Vec<(String, String)>, String> {
    install_tls_provider();
    // The library panics if it cannot build this client, which happens on a host without CA certificates.
    reqwest::Client::builder().build().map_err(|e| with_causes(&e))?;
    let headers = match file {
        Some(path) => {
            let failed = |error| format!("{}: {error}", path.display());
            let credentials = from_file(path).map_err(failed)?;
            credentials.headers(http::Extensions::new()).await.map_err(|e| failed(with_causes(&e)))?
        }
        None => {
            let credentials = mds::Builder::default().build().map_err(|e| with_causes(&e))?;
            let headers = credentials.headers(http::Extensions::new()).await;
            headers.map_err(|e| {
                format!("no file is set, and the metadata server gave no token: {}", root_cause(&e))
            })?
        }
    };
    match headers {
        CacheableResource::New { data, .. } => Ok(data
            .iter()
            .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())))
            .collect()),
        CacheableResource::NotModified => Err("no token was issued".to_owned()),
    }
}

fn from_file(path: &Path) -> Result<Credentials, String> {
    let bytes = std::fs::read(path).map_err(|e| e.to_string())?;
    let text = types::text::decode(&bytes).map_err(|e| e.to_string())?;
    let json: Value = serde_json::from_str(&text).map_err(|e| format!("invalid JSON: {e}"))?;
    let built = match json["type"].as_str() {
        Some("service_account") => service_account::Builder::new(json).build(),
        Some("authorized_user") => user_account::Builder::new(json).build(),
        Some("impersonated_service_account") => impersonated::Builder::new(json).build(),
        Some("external_account") => external_account::Builder::new(json).build(),
        Some("external_account_authorized_user") => {
            external_account_authorized_user::Builder::new(json).build()
        }
        _ => return Err("\"type\" is missing or not a supported type of credentials".to_owned()),
    };
    built.map_err(|e| with_causes(&e))
}
