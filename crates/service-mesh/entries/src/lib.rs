//! Rules of configuration entries that concern one entry alone, and the defaults that make it normal.
//!
//! [`prepare`] is called once, before an entry is proposed; what depends on other entries is looked at by the state machine
//! when it applies the command. Pure: no clock, no files, no other entries. The texts of refusals are part of the public API.
//!
//! Start with [`prepare`]; each kind has its rules in `rules`. [`decide`] is what stored intentions say about a connection, and
//! [`intentions`] how they are shown and changed one by one.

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

/// Makes an entry normal (names, cases, defaults, order), checks it, and sets its hash.
///
/// # Errors
/// [`Refusal`], in the words that clients know.
pub fn prepare(entry: &mut ConfigEntry) -> Result<(), Refusal> {
    rules::forget_legacy(entry);
    entry.meta.remove(api::entry::older_clients::FIELDS_KEY);
    finish(entry)?;
    check_values(&entry.body)
}

/// As [`prepare`] for an entry that another cluster stored: it keeps the IDs of intentions, and headers with operators that are not
/// allowed, which proxies do not get.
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
    Ok(proxy::check(body)?)
}

fn finish(entry: &mut ConfigEntry) -> Result<(), Refusal> {
    rules::normalize(entry);
    rules::check(entry)?;
    entry.hash = api::entry::content_hash(entry);
    Ok(())
}

/// Whether a proxy can look at requests as an intention wants it. One that was stored before its expressions were looked at may be wrong.
pub fn is_readable(source: &IntentionSource) -> bool {
    rules::patterns::is_readable(source)
}

/// What is stored as it was written and has no effect, in words for whoever looks for the reason.
pub fn doubts(entry: &ConfigEntry) -> Vec<String> {
    rules::doubts(entry)
}

/// Reads and prepares an entry.
///
/// # Errors
/// The text of what is wrong with it.
pub fn read(value: &serde_json::Value) -> Result<ConfigEntry, Refusal> {
    let mut entry = decode(value)?;
    prepare(&mut entry)?;
    Ok(entry)
}

/// As [`read`] for `config_entries.bootstrap`, where an error stops the agent, so what Consul accepts gives only a warning. Headers with
/// operators that are not allowed are removed. An entry with a value that proxies reject is kept, because the rest of it may restrict access.
///
/// # Errors
/// The entry breaks a rule of its kind.
pub fn read_bootstrap(value: &serde_json::Value) -> Result<(ConfigEntry, Vec<String>), Refusal> {
    let mut entry = decode(value)?;
    let removed = proxy::headers::remove_unsafe(&mut entry.body);
    let mut warnings: Vec<_> = removed.iter().map(|why| format!("a header is ignored: {why}")).collect();
    rules::forget_legacy(&mut entry);
    entry.meta.remove(api::entry::older_clients::FIELDS_KEY);
    finish(&mut entry)?;
    if let Err(why) = check_values(&entry.body) {
        warnings
            .push(format!("{why}; proxies cannot use this value, so correct it before the entry is created"));
    }
    Ok((entry, warnings))
}

fn decode(value: &serde_json::Value) -> Result<ConfigEntry, Refusal> {
    api::entry::decode(value).map_err(|e| Refusal::Invalid(e.to_string()))
}

#[cfg(test)]
mod tests;
