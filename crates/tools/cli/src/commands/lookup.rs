//! Reads that only serve a note on what a command changed. They never fail the command: no answer means no note.

use api_client::{
    Path,
    blocking::{Answer, Client, Params},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Whether the agent says that the object does not exist, and ACLs cannot have hidden it.
pub(super) fn is_absent(client: &Client, path: impl Into<Path>, query: Params) -> bool {
    matches!(client.find(path, client.scoped(query)), Ok(None)) && client.acl_hint().is_none()
}

/// The decoded response, if there is one.
pub(super) fn try_read<T: DeserializeOwned>(
    client: &Client,
    path: impl Into<Path>,
    query: Params,
) -> Option<T> {
    client.get(path, client.scoped(query)).and_then(|answer| answer.json()).ok()
}

/// Whether the object that a write has returned is `old`, except for the fields that each write may renew.
pub(super) fn is_rewritten(old: Option<Map<String, Value>>, written: &Answer) -> bool {
    let content = |mut fields: Map<String, Value>| {
        fields.retain(|key, _| !matches!(key.as_str(), "CreateIndex" | "ModifyIndex" | "Hash"));
        fields
    };
    old.is_some_and(|old| written.json().is_ok_and(|new| content(old) == content(new)))
}
