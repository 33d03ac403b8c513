//! Decodes the request body of `/v1/config-plan` and `/v1/config-txn`.

use crate::error::HttpError;
use api::entry::older_clients::{self, FIELDS_KEY};
use config_plan::{Proposal, pause};
use entries::{document::explain, lint::label};
use serde::Deserialize;
use serde_json::Value as Json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKey, EntryKind},
    validate::limits::ENTRY_CHANGES_MAX,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Body {
    entries: Option<Vec<Json>>,
    delete: Option<Vec<Json>>,
}

pub(super) async fn decode(body: &[u8], tenancy: &Tenancy) -> Result<Vec<Proposal>, HttpError> {
    let refuse = |why: String| HttpError::bad_request(format!("Request decoding failed: {why}"));
    let body = api::decode::first_value(body).map_err(|error| refuse(error.to_string()))?.to_value();
    let body = Body::deserialize(body).map_err(|error| refuse(error.to_string()))?;
    let mut proposals = Vec::new();
    for (key, values, is_deletion) in [("Entries", body.entries, false), ("Delete", body.delete, true)] {
        for (i, mut value) in values.into_iter().flatten().enumerate() {
            pause().await;
            if proposals.len() == ENTRY_CHANGES_MAX {
                return Err(refuse(format!("a request can have at most {ENTRY_CHANGES_MAX} entries")));
            }
            // Drop the name when the `mesh` entry is deleted. A deletion request always includes a name, but a `mesh` entry has no `Name`
            // field.
            if is_deletion && value["Kind"] == EntryKind::Mesh.as_str() {
                value["Name"] = Json::Null;
            }
            let mut entry = api::entry::decode_for(&value, tenancy).map_err(|error| {
                let mistakes = explain(&value);
                let why = if mistakes.is_empty() { error.to_string() } else { mistakes.join("\n") };
                refuse(format!("{key}[{i}]: {why}"))
            })?;
            entry.index.modify = modify_index(&value)
                .ok_or_else(|| refuse(format!("{key}[{i}]: ModifyIndex is not a number")))?;
            proposals.push(Proposal { entry: Arc::new(entry), is_deletion });
        }
    }
    Ok(proposals)
}

/// An entry's `ModifyIndex` in any style, or 0 without one.
fn modify_index(entry: &Json) -> Option<u64> {
    let mut fields = entry.as_object().into_iter().flatten();
    let given = fields
        .find(|(key, value)| key.replace('_', "").eq_ignore_ascii_case("ModifyIndex") && !value.is_null());
    given.map_or(Some(0), |(_, value)| value.as_u64())
}

/// The stored entries, by tenancy, kind and name.
#[derive(Default)]
pub(super) struct Stored(BTreeMap<(Tenancy, EntryKey), Arc<ConfigEntry>>);

impl Stored {
    pub(super) fn new(entries: &[Arc<ConfigEntry>]) -> Self {
        Self(entries.iter().map(|entry| ((entry.tenancy.clone(), entry.key()), entry.clone())).collect())
    }

    pub(super) fn of(&self, entry: &ConfigEntry) -> Option<&ConfigEntry> {
        let key = EntryKey::new(entry.kind(), &api::entry::shown_name(entry));
        self.0.get(&(entry.tenancy.clone(), key)).map(Arc::as_ref)
    }
}

/// Normalizes and validates each entry as a real write would.
pub(super) async fn prepare(proposals: &mut [Proposal], stored: &Stored) -> Result<(), HttpError> {
    let mut seen = BTreeSet::new();
    for proposal in proposals {
        pause().await;
        let entry = Arc::make_mut(&mut proposal.entry);
        let name = api::entry::shown_name(entry);
        let prepared = match proposal.is_deletion {
            true if name.is_empty() || entry.kind() == EntryKind::BoundApiGateway => {
                Err("it cannot be deleted".to_owned())
            }
            true => {
                entry.name = name;
                Ok(())
            }
            false => prepare_write(entry, stored),
        };
        prepared.map_err(|why| HttpError::bad_request(format!("{}: {why}", label(entry))))?;
        if !seen.insert((entry.tenancy.clone(), entry.key())) {
            return Err(HttpError::bad_request(format!("{} is in the request twice", label(entry))));
        }
    }
    Ok(())
}

fn prepare_write(entry: &mut ConfigEntry, stored: &Stored) -> Result<(), String> {
    if older_clients::take_key(entry) {
        let old = stored.of(entry).ok_or_else(|| {
            format!("no stored entry has the fields that the Meta key {FIELDS_KEY:?} names")
        })?;
        *entry = older_clients::restore(entry, old)?;
    }
    entries::prepare(entry)
        .and_then(|()| mesh::check_extensions(entry))
        .map_err(|refusal| refusal.to_string())
}
