//! Requests from non-members: listing the pool's members, and fetching the keys of another pool on the same port.

use super::{Core, KeysAnswer, StreamError};
use crate::{
    meta::Meta,
    sync::{StreamMessage, SyncEntry, SyncState},
};
use types::member::{Member, MemberStatus};

impl Core {
    /// Builds a request for the member list without joining. It is a state exchange with no entries, which every release supports.
    /// Earlier releases ignore `servers_only`.
    pub fn peek_request(servers_only: bool) -> Vec<u8> {
        StreamMessage::Sync { join: servers_only, clock: 0, events: Vec::new(), entries: Vec::new() }.encode()
    }

    /// Decodes the members in the response to [`Self::peek_request`].
    ///
    /// # Errors
    /// [`StreamError`]
    pub fn peek_answered(body: &[u8]) -> Result<Vec<Member>, StreamError> {
        let StreamMessage::Sync { entries, .. } = StreamMessage::decode(body)? else {
            return Err(StreamError::Unexpected);
        };
        Ok(entries.iter().filter_map(member).collect())
    }

    /// Builds a request, sent to a server in the default pool, for the keys of `partition`'s pool. [`Self::keyring_answered`] decodes
    /// the response.
    pub fn pool_keys_request(partition: &str) -> Vec<u8> {
        StreamMessage::PoolKeys { partition: partition.to_owned() }.encode()
    }

    /// The partition that `request` names, if it is a [`Self::pool_keys_request`].
    pub fn pool_keys_wanted(request: &[u8]) -> Option<String> {
        match StreamMessage::decode(request) {
            Ok(StreamMessage::PoolKeys { partition }) => Some(partition),
            _ => None,
        }
    }

    /// Encodes the response to [`Self::pool_keys_request`].
    pub fn pool_keys_answer(answer: KeysAnswer) -> Vec<u8> {
        StreamMessage::Keys { error: answer.error, keys: answer.keys }.encode()
    }
}

pub(super) fn member(entry: &SyncEntry<'_>) -> Option<Member> {
    let meta = Meta::decode(entry.record).ok()?;
    let status = match entry.state {
        SyncState::Alive | SyncState::Suspect => MemberStatus::Alive,
        SyncState::Failed => MemberStatus::Failed,
        SyncState::Left => MemberStatus::Left,
    };
    Some(Member { addr: entry.id.addr(), tags: meta.tags(), name: meta.name.clone(), status })
}
