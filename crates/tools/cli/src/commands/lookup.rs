//! Reads that only serve a note on what a command changed. They never fail the command: no answer means no note.

use api_client::{
    Path,
    blocking::{Client, Params},
};
use serde::de::DeserializeOwned;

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
