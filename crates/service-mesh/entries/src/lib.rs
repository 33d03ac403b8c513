//! Normalization and validation of a single config entry.
//!
//! [`prepare`] runs once, before an entry is proposed. The state machine validates it against other entries when it applies the
//! command. This crate is pure: it uses no clock or files. Its error messages are part of the public API.
//!
//! Start with [`prepare`]; the rules for each kind are in `rules`. [`decide`] evaluates stored intentions for a connection, and
//! [`intentions`] lists and edits them individually.

mod decide;
pub mod document;
mod fields;
pub mod intentions;
pub mod lint;
#[cfg(test)]
mod manual;
mod pem;
pub mod proxy;
mod refusal;
mod rules;

pub use decide::{Decision, allowed_by_default, decide, decide_for_peer};
pub use refusal::Refusal;

use types::entry::{ConfigEntry, EntryBody, IntentionSource};

/// Normalizes an entry (names, case, defaults, order), validates it and sets its hash.
///
/// # Errors
/// A [`Refusal`] with the message that clients expect.
pub fn prepare(entry: &mut ConfigEntry) -> Result<(), Refusal> {
    rules::clear_legacy_fields(entry);
    entry.meta.remove(api::entry::older_clients::FIELDS_KEY);
    finish(entry)?;
    check_values(&entry.body)
}

/// Like [`prepare`], for an entry imported from another cluster. It keeps legacy intention IDs. It also accepts header modifiers with
/// disallowed Envoy command operators, because they are dropped when proxies are configured.
///
/// # Errors
/// As [`prepare`].
pub fn prepare_stored(entry: &mut ConfigEntry) -> Result<(), Refusal> {
    finish(entry)?;
    let mut served = entry.body.clone();
    proxy::headers::remove_unsafe(&mut served);
    check_values(&served)
}

fn check_values(body: &EntryBody) -> Result<(), Refusal> {
    rules::patterns::check(body)?;
    proxy::check(body)
}

fn finish(entry: &mut ConfigEntry) -> Result<(), Refusal> {
    rules::normalize(entry);
    rules::check(entry)?;
    entry.hash = api::entry::content_hash(entry);
    Ok(())
}

/// Whether proxies can compile all of a source's regexes. This can be false for a source stored before regexes were validated.
pub fn has_valid_regexes(source: &IntentionSource) -> bool {
    rules::patterns::has_valid_regexes(source)
}

/// Returns warnings about values that are stored but have no effect.
pub fn warnings(entry: &ConfigEntry) -> Vec<String> {
    rules::warnings(entry)
}

/// Decodes and prepares an entry.
///
/// # Errors
/// The entry is malformed or invalid.
pub fn read(value: &serde_json::Value) -> Result<ConfigEntry, Refusal> {
    let mut entry = decode(value)?;
    prepare(&mut entry)?;
    Ok(entry)
}

/// Like [`read`], for `config_entries.bootstrap`. An error would stop the agent, so problems that Consul tolerates become warnings.
///
/// Headers with disallowed Envoy command operators are removed. An entry is kept even if proxies would reject one of its values, because
/// dropping it could lift an access restriction in another field.
///
/// # Errors
/// The entry breaks a rule of its kind.
pub fn read_bootstrap(value: &serde_json::Value) -> Result<(ConfigEntry, Vec<String>), Refusal> {
    let mut entry = decode(value)?;
    let removed = proxy::headers::remove_unsafe(&mut entry.body);
    let mut warnings: Vec<_> = removed.iter().map(|error| format!("a header is ignored: {error}")).collect();
    rules::clear_legacy_fields(&mut entry);
    entry.meta.remove(api::entry::older_clients::FIELDS_KEY);
    finish(&mut entry)?;
    if let Err(error) = check_values(&entry.body) {
        warnings.push(format!(
            "{error}; proxies cannot use this value, so correct it before the entry is created"
        ));
    }
    Ok((entry, warnings))
}

fn decode(value: &serde_json::Value) -> Result<ConfigEntry, Refusal> {
    api::entry::decode(value).map_err(|e| Refusal::Invalid(e.to_string()))
}

#[cfg(test)]
mod tests;
