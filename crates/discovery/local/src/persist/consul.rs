//! Reads the registrations in a Consul agent's data directory, so that they survive a migration.
//!
//! Consul uses the same directories and file names, and the JSON shapes of its HTTP API.

use super::{PersistError, PersistedCheck, PersistedCheckState, PersistedService};
use crate::Key;
use serde::{Deserialize, de::Error as _};
use serde_json::{Map, Value, json};
use types::{SecretToken, Str};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceFile {
    token: String,
    service: Map<String, Value>,
    #[serde(default)]
    locally_registered_as_sidecar: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckFile {
    token: String,
    check: Map<String, Value>,
    /// The check's definition (Consul's `ChkType`); absent for maintenance checks.
    chk_type: Option<Map<String, Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StateFile {
    #[serde(rename = "CheckID")]
    check_id: Str,
    status: Str,
    output: Str,
    /// When the saved TTL status expires, in Unix seconds.
    expires: u64,
}

fn malformed(why: impl std::fmt::Display) -> PersistError {
    serde_json::Error::custom(why).into()
}

pub(super) fn service(bytes: &[u8]) -> Result<PersistedService, PersistError> {
    let file: ServiceFile = serde_json::from_slice(bytes)?;
    let body = serde_json::to_vec(&json!({ "Service": file.service }))?;
    let service = api::request::register(&body).map_err(malformed)?.service;
    Ok(PersistedService {
        token: SecretToken::new(&file.token),
        service: *service.filter(|s| !s.id.is_empty()).ok_or_else(|| malformed("the service has no ID"))?,
        is_sidecar: file.locally_registered_as_sidecar,
    })
}

pub(super) fn check(bytes: &[u8]) -> Result<PersistedCheck, PersistError> {
    let file: CheckFile = serde_json::from_slice(bytes)?;
    let body = serde_json::to_vec(&json!({ "Check": file.check }))?;
    let check = api::request::register(&body).map_err(malformed)?.checks.pop();
    let check = check.filter(|c| !c.check_id.is_empty()).ok_or_else(|| malformed("the check has no ID"))?;
    let definition = file.chk_type.map(|mut fields| {
        // Drop redundant fields: the check's row already has the ID, and the registry derives the addresses of exposed checks.
        fields.retain(|name, _| !matches!(name.as_str(), "CheckID" | "ProxyHTTP" | "ProxyGRPC"));
        api::request::check_definition(&serde_json::to_vec(&fields)?).map_err(malformed)
    });
    Ok(PersistedCheck { token: SecretToken::new(&file.token), check, definition: definition.transpose()? })
}

pub(super) fn state(bytes: &[u8]) -> Result<PersistedCheckState, PersistError> {
    let StateFile { check_id, status, output, expires } = serde_json::from_slice(bytes)?;
    let key = Key::from(check_id.as_str());
    Ok(PersistedCheckState { key, status, output, expires_ms: expires.saturating_mul(1000) })
}
