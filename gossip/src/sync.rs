//! Stream messages, including the push/pull state.

use crate::{
    NodeId,
    wire::{Reader, WireError, node_len, put_node},
};
use foca::Incarnation;
use types::Str;
use zeroize::Zeroizing;

/// The first format that supports cluster IDs.
pub(crate) const CLUSTER_FORMAT: u8 = 4;

/// A member's state in a push/pull.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SyncState {
    Alive,
    Suspect,
    Failed,
    Left,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SyncEntry<'a> {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: SyncState,
    /// Seconds since the member failed or left.
    pub(crate) ago_s: u32,
    /// The member's encoded record, or empty if unknown.
    pub(crate) record: &'a [u8],
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SyncEvent<'a> {
    pub(crate) ltime: u64,
    pub(crate) name: Str,
    pub(crate) payload: &'a [u8],
}

/// A keyring operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyringAction {
    /// List the keys.
    List,
    /// Add a key.
    Install,
    /// Make a key primary.
    Use,
    /// Remove a key.
    Remove,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum StreamMessage<'a> {
    /// The full state, whose first entry is the sender. `join` is set if the sender is joining. `clock` is the Lamport time of its
    /// next user event, and `events` are its recent ones.
    Sync { join: bool, clock: u64, events: Vec<SyncEvent<'a>>, entries: Vec<SyncEntry<'a>> },
    /// A TCP fallback probe.
    Ping { dst: NodeId },
    /// The ack of a `Ping`.
    Pong { src: NodeId, incarnation: Incarnation },
    /// A keyring request.
    Keyring { action: KeyringAction, key: Zeroizing<String> },
    /// A keyring response: the keys (primary first), or an error.
    Keys { error: String, keys: Vec<Zeroizing<String>> },
    /// The request was understood but refused.
    Refused { why: String },
    /// Requests the keys of a partition's pool. Needs format 3.
    PoolKeys { partition: String },
    /// The response that rejects a `Sync` whose cluster ID is different or missing; nothing was merged. `entries` holds the responder and
    /// the servers that it knows. Needs [`CLUSTER_FORMAT`].
    Cluster { entries: Vec<SyncEntry<'a>> },
}

impl<'a> StreamMessage<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        match self {
            Self::Sync { join, clock, events, entries } => {
                out.extend([0, u8::from(*join)]);
                out.extend(clock.to_be_bytes());
                out.extend((events.len() as u16).to_be_bytes());
                for e in events {
                    out.extend(e.ltime.to_be_bytes());
                    out.push(e.name.len() as u8);
                    out.extend_from_slice(e.name.as_bytes());
                    out.extend((e.payload.len() as u16).to_be_bytes());
                    out.extend_from_slice(e.payload);
                }
                put_entries(&mut out, entries);
            }
            Self::Ping { dst } => {
                out.push(1);
                put_node(&mut out, dst);
            }
            Self::Pong { src, incarnation } => {
                out.push(2);
                put_node(&mut out, src);
                out.extend(incarnation.to_be_bytes());
            }
            Self::Keyring { action, key } => {
                out.extend([3, *action as u8]);
                put_text(&mut out, key);
            }
            Self::Keys { error, keys } => {
                out.push(4);
                put_text(&mut out, error);
                for key in keys {
                    put_text(&mut out, key);
                }
            }
            Self::Refused { why } => {
                out.push(5);
                put_text(&mut out, why);
            }
            Self::PoolKeys { partition } => {
                out.push(6);
                put_text(&mut out, partition);
            }
            Self::Cluster { entries } => {
                out.push(7);
                put_entries(&mut out, entries);
            }
        }
        out
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(bytes);
        let message = match r.u8()? {
            0 => {
                let join = r.u8()? == 1;
                let clock = r.u64()?;
                let mut events = Vec::new();
                for _ in 0..r.u16()? {
                    let (ltime, name) = (r.u64()?, r.text()?);
                    let n = usize::from(r.u16()?);
                    events.push(SyncEvent { ltime, name, payload: r.bytes(n)? });
                }
                Self::Sync { join, clock, events, entries: entries(&mut r)? }
            }
            1 => Self::Ping { dst: r.node()? },
            2 => Self::Pong { src: r.node()?, incarnation: r.u16()? },
            3 => {
                let action = match r.u8()? {
                    0 => KeyringAction::List,
                    1 => KeyringAction::Install,
                    2 => KeyringAction::Use,
                    3 => KeyringAction::Remove,
                    _ => return Err(WireError::Malformed("keyring action")),
                };
                Self::Keyring { action, key: Zeroizing::new(text(&mut r)?) }
            }
            4 => {
                let error = text(&mut r)?;
                let mut keys = Vec::new();
                while !r.is_empty() {
                    keys.push(Zeroizing::new(text(&mut r)?));
                }
                Self::Keys { error, keys }
            }
            5 => Self::Refused { why: text(&mut r)? },
            6 => Self::PoolKeys { partition: text(&mut r)? },
            7 => Self::Cluster { entries: entries(&mut r)? },
            _ => return Err(WireError::Malformed("stream message kind")),
        };
        r.end()?;
        Ok(message)
    }
}

fn put_entries(out: &mut Vec<u8>, entries: &[SyncEntry<'_>]) {
    out.reserve(entries.iter().map(|e| node_len(&e.id) + 9 + e.record.len()).sum());
    for e in entries {
        put_node(out, &e.id);
        out.extend(e.incarnation.to_be_bytes());
        out.push(e.state as u8);
        out.extend(e.ago_s.to_be_bytes());
        out.extend((e.record.len() as u16).to_be_bytes());
        out.extend_from_slice(e.record);
    }
}

fn entries<'a>(r: &mut Reader<'a>) -> Result<Vec<SyncEntry<'a>>, WireError> {
    let mut entries = Vec::new();
    while !r.is_empty() {
        let id = r.node()?;
        let incarnation = r.u16()?;
        let state = match r.u8()? {
            0 => SyncState::Alive,
            1 => SyncState::Suspect,
            2 => SyncState::Failed,
            3 => SyncState::Left,
            _ => return Err(WireError::Malformed("member state")),
        };
        let ago_s = r.u32()?;
        let n = usize::from(r.u16()?);
        entries.push(SyncEntry { id, incarnation, state, ago_s, record: r.bytes(n)? });
    }
    Ok(entries)
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let bytes = &text.as_bytes()[..text.len().min(usize::from(u16::MAX))];
    out.extend((bytes.len() as u16).to_be_bytes());
    out.extend_from_slice(bytes);
}

fn text(r: &mut Reader<'_>) -> Result<String, WireError> {
    let n = usize::from(r.u16()?);
    Ok(r.text_of(n)?.to_string())
}
