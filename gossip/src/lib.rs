//! Membership core: who is in a pool, under which name and tags, and who has failed or left.
//!
//! Owns: the SWIM protocol (foca runs its probe cycle and is named nowhere else), Lifeguard around it, sealing of packets and
//! streams under a keyring, names and tags, the full state exchange, leave, force-leave, reaping, user events, and the
//! place of this member in the network.
//! Refuses: sockets, clocks, tasks, files, OS randomness. Time and a generator are handed in; what comes out is a list
//! of things to do. `gossip-driver` does them on a real network, the simulation in `tests/` on an invented one.
//!
//! Start reading at [`Core`].

mod awareness;
mod claim;
mod codec;
mod counters;
mod event;
#[cfg(test)]
mod formats;
#[cfg(test)]
mod hostile_tests;
mod identity;
mod keyring;
mod lag;
mod membership;
mod meta;
mod packet;
mod pool_id;
mod queue;
mod replay;
mod ring;
mod roster;
mod seal;
mod sink;
mod stamp;
mod suspicion;
mod sync;
mod table;
mod timing;
mod user;
mod vivaldi;
mod wire;

pub use claim::Refusal;
pub use counters::Counters;
pub use event::{MemberEvent, NameConflict};
pub use identity::NodeId;
pub use keyring::{KEYS_MAX, Key, KeyError, Keyring};
pub use membership::{
    Core, CoreConfig, KeysAnswer, Output, PACKET_BYTES_MAX, SharedRecords, StreamAnswer, StreamError,
};
pub use meta::{CLONE_TAG, MemberError};
pub use pool_id::PoolId;
pub use seal::{OpenError, STREAM_BYTES_MAX, StreamBinding, StreamReader};
pub use suspicion::Evidence;
pub use sync::KeyringAction;
pub use timing::Timing;
pub use user::{EventTooLarge, USER_EVENT_BYTES_MAX, UserEvent};
pub use wire::WireError;
