//! Decides when the servers have lost what the chart wrote.
//!
//! Each auth method's description carries a mark, which is written after all that the method depends on. A missing or different mark
//! means that the data was lost, or restored from another install or revision. No other object is compared, so a token that an operator
//! has revoked stays revoked.

use super::{Acls, AuthMethod, MANAGED};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use types::SecretToken;

impl Acls {
    /// Returns the description of an auth method that is complete. It changes with any object that the plan writes. `tokens` are the
    /// components' tokens.
    pub fn mark(&self, methods: &[AuthMethod], tokens: &[SecretToken]) -> String {
        let policies: Vec<_> = self.components.iter().map(|one| (&one.name, self.rules(one))).collect();
        let methods: Vec<_> = methods.iter().map(|one| (&one.namespace, &one.body, &one.rules)).collect();
        let tokens: Vec<_> = tokens.iter().map(SecretToken::expose).collect();
        let all = json!([policies, methods, tokens, self.anonymous_read, self.namespaces_enabled]);
        let digest = Sha256::digest(all.to_string());
        format!("{MANAGED} ({})", types::text::hex(&digest[..8]))
    }
}

/// The state of the process that checks the marks periodically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Repair {
    /// The last check found the marks.
    #[default]
    Intact,
    /// One check has missed a mark. The job of an install or upgrade gets until the next check to write it.
    Suspect,
    /// The objects must be written.
    Due,
    /// The objects must be written once more. A restore during the first write would have kept the marks and lost what preceded them.
    Repeat,
}

impl Repair {
    /// Returns the state after a check, which found all marks or not.
    #[must_use]
    pub fn checked(self, marked: bool) -> Self {
        match (self, marked) {
            (Self::Intact | Self::Suspect, true) => Self::Intact,
            (Self::Intact, false) => Self::Suspect,
            (Self::Due | Self::Repeat, true) => Self::Repeat,
            (Self::Suspect | Self::Due | Self::Repeat, false) => Self::Due,
        }
    }

    /// Whether to write the objects now.
    pub fn writes(self) -> bool {
        matches!(self, Self::Due | Self::Repeat)
    }

    /// Returns the state after a successful write.
    #[must_use]
    pub fn written(self) -> Self {
        if self == Self::Due { Self::Repeat } else { Self::Intact }
    }
}
