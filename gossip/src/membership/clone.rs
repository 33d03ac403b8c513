//! Handles a clone: an agent that starts with the name and node ID of another agent that is still running.
//!
//! Other members cannot distinguish a clone from a member that moved, so they give the name to the newer process. The newer process
//! therefore probes the older one. If that responds, the clone gives up the name by setting [`CLONE_TAG`], until the original is down.

use super::Core;
use crate::{MemberError, NodeId, meta::CLONE_TAG, sync::StreamMessage};
use std::net::SocketAddr;
use types::Str;

impl Core {
    /// Returns the identity that this member had before a restart at another address, if that process may still be running.
    pub fn predecessor(&self) -> Option<NodeId> {
        self.roster.predecessor(&self.meta)
    }

    /// Whether `body`, the response to [`Self::ping_request`], shows that `id` is running.
    pub fn is_pong_of(id: NodeId, body: &[u8]) -> bool {
        matches!(StreamMessage::decode(body), Ok(StreamMessage::Pong { src, .. }) if src == id)
    }

    /// Marks this member as a clone of the agent at `original`, which gives up its node name. `None` removes the mark and reclaims the
    /// name.
    ///
    /// # Errors
    /// The tags would exceed the size limit.
    pub fn set_original(&mut self, original: Option<SocketAddr>) -> Result<(), MemberError> {
        let mut tags = self.tags.clone();
        tags.remove(CLONE_TAG);
        tags.extend(original.map(|addr| (Str::new_static(CLONE_TAG), addr.to_string().into())));
        self.replace_tags(tags)
    }
}
