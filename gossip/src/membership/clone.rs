//! What a member does when it turns out to be a clone: an earlier run with its name and node ID is still running elsewhere.
//!
//! The others cannot tell a clone from a member that has moved, and give the name to the later run. So the later run probes the
//! earlier one, and if that answers, returns the name by setting [`CLONE_TAG`]. It gets the name when the original is gone.

use super::Core;
use crate::{MemberError, NodeId, meta::CLONE_TAG, sync::StreamMessage};
use std::net::SocketAddr;
use types::Str;

impl Core {
    /// An earlier run of this member at another address that is not known to be down.
    pub fn predecessor(&self) -> Option<NodeId> {
        self.roster.predecessor(&self.meta)
    }

    /// Whether `body`, the response to [`Self::ping_request`], shows that `id` is running.
    pub fn is_pong_of(id: NodeId, body: &[u8]) -> bool {
        matches!(StreamMessage::decode(body), Ok(StreamMessage::Pong { src, .. }) if src == id)
    }

    /// Leaves the name to the original at this address, or with `None` claims it again.
    ///
    /// # Errors
    /// The tags have no room.
    pub fn set_original(&mut self, original: Option<SocketAddr>) -> Result<(), MemberError> {
        let mut tags = self.tags.clone();
        tags.remove(CLONE_TAG);
        tags.extend(original.map(|addr| (Str::new_static(CLONE_TAG), addr.to_string().into())));
        self.replace_tags(tags)
    }
}
