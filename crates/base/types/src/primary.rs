//! Which cluster a secondary datacenter accepts as its primary. A cluster is identified by its trust domain, which a backup preserves.

use crate::Str;
use serde::{Deserialize, Serialize};

/// The format version that this module's types require.
pub const FORMAT: u8 = 6;

/// Changes the expected primary. By default, that is the cluster whose trust domain this datacenter has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PrimaryCommand {
    /// Keeps expecting the same primary, although this datacenter's CA is about to follow another one.
    Keep,
    /// Expects the primary with this trust domain from now on.
    Accept(Str),
}
