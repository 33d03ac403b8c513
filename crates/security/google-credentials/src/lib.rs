//! Google credentials, from a file or the metadata server, for cloud auto-join and backups.
//!
//! This crate is separate from `cloud-credentials` because Google's libraries take long to compile, and the HTTP API does not need them.

use cloud_credentials::causes::{root_cause, with_causes};
use google_cloud_auth::{
    build_errors::Error as BuildError,
    credentials::{
        CacheableResource, Credentials, external_account, external_account_authorized_user, impersonated,
        mds, service_account, user_account,
    },
    errors::CredentialsError,
};
use serde_json::Value;
use std::{
    io,
    path::{Path, PathBuf},
};
use types::text::NotText;

/// Why no Google access token could be obtained.
#[derive(Debug, thiserror::Error)]
pub enum GoogleError {
    /// The HTTP client cannot be built, as on a host without CA certificates.
    #[error("{}", with_causes(.0))]
    HttpClient(reqwest::Error),
    /// A credentials file gave no token.
    #[error("{}: {error}", .path.display())]
    File {
        /// The path of the credentials file.
        path: PathBuf,
        /// The underlying error.
        error: FileError,
    },
    /// The client of the metadata server cannot be built.
    #[error("{}", with_causes(.0))]
    MetadataClient(BuildError),
    /// The metadata server is absent or refused the request.
    #[error("no file is set, and the metadata server gave no token: {}", root_cause(.0))]
    Metadata(CredentialsError),
    /// Google's auth library reported success but returned no token.
    #[error("no token was issued")]
    NoToken,
}

/// Why a credentials file gave no token.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("{0}")]
    Read(io::Error),
    /// The file's encoding is not supported.
    #[error("{0}")]
    Encoding(NotText),
    /// The file is not valid JSON.
    #[error("invalid JSON: {0}")]
    Json(serde_json::Error),
    /// The credential type is unknown.
    #[error("\"type\" is missing or not a supported type of credentials")]
    UnsupportedType,
    /// The fields do not match the credential type.
    #[error("{}", with_causes(.0))]
    Invalid(BuildError),
    /// The credentials could not be exchanged for a token.
    #[error("{}", with_causes(.0))]
    Exchange(CredentialsError),
    /// The result of the exchange is not a bearer token.
    #[error("no bearer token was issued")]
    NoBearerToken,
}

/// A new access token for the credentials in a file.
///
/// # Errors
/// The file cannot be used, or no token was issued. The message names the file.
pub async fn access_token(file: &Path) -> Result<String, GoogleError> {
    let headers = headers(Some(file)).await?;
    let authorization = headers.iter().find(|(name, _)| name == "authorization");
    let token = authorization.and_then(|(_, value)| value.strip_prefix("Bearer "));
    token
        .map(str::to_owned)
        .ok_or_else(|| GoogleError::File { path: file.to_owned(), error: FileError::NoBearerToken })
}

/// The headers that authenticate a request. Without a file, the metadata server is used.
///
/// # Errors
/// The file cannot be used, or no token was issued.
pub async fn headers(file: Option<&Path>) -> Result<Vec<(String, String)>, GoogleError> {
    tls::install_default_provider();
    // Check that an HTTP client can be built. Google's auth library panics otherwise, as on a host without CA certificates.
    reqwest::Client::builder().build().map_err(GoogleError::HttpClient)?;
    let headers = match file {
        Some(path) => {
            let failed = |error| GoogleError::File { path: path.to_owned(), error };
            let credentials = from_file(path).map_err(failed)?;
            credentials.headers(http::Extensions::new()).await.map_err(|e| failed(FileError::Exchange(e)))?
        }
        None => {
            let credentials = mds::Builder::default().build().map_err(GoogleError::MetadataClient)?;
            credentials.headers(http::Extensions::new()).await.map_err(GoogleError::Metadata)?
        }
    };
    match headers {
        CacheableResource::New { data, .. } => Ok(data
            .iter()
            .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())))
            .collect()),
        CacheableResource::NotModified => Err(GoogleError::NoToken),
    }
}

fn from_file(path: &Path) -> Result<Credentials, FileError> {
    let bytes = std::fs::read(path).map_err(FileError::Read)?;
    let text = types::text::decode(&bytes).map_err(FileError::Encoding)?;
    let json: Value = serde_json::from_str(&text).map_err(FileError::Json)?;
    let built = match json["type"].as_str() {
        Some("service_account") => service_account::Builder::new(json).build(),
        Some("authorized_user") => user_account::Builder::new(json).build(),
        Some("impersonated_service_account") => impersonated::Builder::new(json).build(),
        Some("external_account") => external_account::Builder::new(json).build(),
        Some("external_account_authorized_user") => {
            external_account_authorized_user::Builder::new(json).build()
        }
        _ => return Err(FileError::UnsupportedType),
    };
    built.map_err(FileError::Invalid)
}
