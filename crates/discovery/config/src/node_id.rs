//! Node ID validation. The agent generates and stores the ID.

use types::{Str, text::is_uuid};

/// An invalid node ID. `Display` is the user-facing message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NodeIdError {
    /// The configured ID is invalid.
    #[error("failed to setup node ID: specified NodeID is invalid: {0}")]
    Configured(&'static str),
    /// The ID in the data directory is invalid.
    #[error("failed to setup node ID: NodeID in {path} is invalid: {why}")]
    Stored {
        /// The file.
        path: String,
        /// The reason.
        why: &'static str,
    },
}

/// Checks the form of a UUID and lower-cases it.
fn uuid(text: &str) -> Result<Str, &'static str> {
    if text.len() != 36 {
        return Err("uuid string is wrong length");
    }
    if is_uuid(text) { Ok(Str::from(text.to_ascii_lowercase())) } else { Err("uuid is improperly formatted") }
}

/// Validates the `node_id` setting. Returns `None` if it is unset.
///
/// # Errors
/// [`NodeIdError::Configured`].
pub fn configured(text: &str) -> Result<Option<Str>, NodeIdError> {
    if text.is_empty() {
        return Ok(None);
    }
    uuid(&text.to_lowercase()).map(Some).map_err(NodeIdError::Configured)
}

/// Validates the node ID that was read from the file at `path`.
///
/// # Errors
/// [`NodeIdError::Stored`].
pub fn stored(path: &str, content: &str) -> Result<Str, NodeIdError> {
    uuid(content.trim()).map_err(|why| NodeIdError::Stored { path: path.to_owned(), why })
}

/// Derives a node ID from the SHA-512 digest of the lowercased host ID, by formatting its first 16 bytes as a UUID.
pub fn from_host_digest(digest: &[u8; 64]) -> Str {
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    Str::from(uuid::Uuid::from_bytes(id).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms() {
        assert_eq!(
            configured("AAAAAAAA-BBBB-CCCC-DDDD-EEEEEEEEEEEE").unwrap().unwrap(),
            "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
        );
        assert_eq!(configured("").unwrap(), None);
        assert_eq!(
            configured("x").unwrap_err().to_string(),
            "failed to setup node ID: specified NodeID is invalid: uuid string is wrong length"
        );
        assert!(stored("/d/node-id", "zzzzzzzz-bbbb-cccc-dddd-eeeeeeeeeeee\n").is_err());
        assert_eq!(from_host_digest(&[0xab; 64]), "abababab-abab-abab-abab-abababababab");
    }
}
