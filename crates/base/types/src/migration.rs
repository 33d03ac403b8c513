//! The end of a migration from Consul, in which the servers take over what Consul has owned.

use crate::{Str, record::Map};
use serde::{Deserialize, Serialize};

/// The format version that this module's types require.
pub const FORMAT: u8 = 6;
/// The node metadata that holds a mirror's [mark](Origin::mark).
pub const MIRROR_KEY: &str = "praetor-mirror-of";
/// The ID of `serfHealth` in a mirror. A leader deregisters a node that has that check and is not a member.
pub const MIRRORED_HEALTH: &str = "mirroredSerfHealth";

/// How much of a node's name its mark has. The values of metadata are limited to 512 bytes.
const MARKED_NAME_BYTES_MAX: usize = 256;

/// The cluster that has the original of a mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The mirror is in Praetor.
    Consul,
    /// The mirror is in Consul.
    Praetor,
}

impl Origin {
    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Consul => "consul",
            Self::Praetor => "praetor",
        }
    }

    /// The value of [`MIRROR_KEY`] in the mirror of `node`. Clients copy metadata, so it counts for no other node, and not in the origin.
    pub fn mark(self, node: &str) -> String {
        let node = node.to_lowercase();
        format!("{}/{}", self.as_str(), &node[..node.floor_char_boundary(MARKED_NAME_BYTES_MAX)])
    }

    /// Whether `node`, which has this metadata in the other cluster, is a mirror.
    pub fn is_mirrored(self, node: &str, meta: Option<&Map>) -> bool {
        meta.and_then(|meta| meta.get(MIRROR_KEY)).is_some_and(|mark| *mark == *self.mark(node))
    }
}

/// How far `migrate finish` has come. Nothing is stored before it is first run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Finish {
    /// Whichever server leads works on it.
    Running {
        /// Whether to drop the records of Consul that cannot be converted.
        allow_loss: bool,
    },
    /// It was given up for this reason, and Consul still owns the data.
    Failed(Str),
    /// This cluster owns the data.
    Done,
    /// Like [`Self::Running`], but the snapshot for the take-over may have been taken, so a later write to Consul could be lost.
    Sealed {
        /// As in [`Self::Running`].
        allow_loss: bool,
        /// The only restore that may take over.
        restore: Str,
    },
}

impl Finish {
    /// `Some(allow_loss)` while the leader has to work on it.
    pub fn running(&self) -> Option<bool> {
        match self {
            Self::Running { allow_loss } | Self::Sealed { allow_loss, .. } => Some(*allow_loss),
            Self::Failed(_) | Self::Done => None,
        }
    }
}

/// Changes the [`Finish`]. Each is refused once that is done.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MigrationCommand {
    /// Starts it.
    Begin {
        /// As in [`Finish::Running`].
        allow_loss: bool,
    },
    /// Gives it up.
    Fail(Str),
    /// Takes what Consul owns from the snapshot that is staged as for a restore, and keeps the rest of the state.
    TakeOver {
        /// The restore.
        id: Str,
        /// How many chunks it has.
        chunks: u32,
    },
    /// Announces the snapshot that this restore will stage.
    Seal(Str),
    /// Voids that snapshot, because Consul may have applied a write since.
    Unseal,
}
