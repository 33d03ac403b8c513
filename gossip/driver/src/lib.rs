//! The sockets, timers and files around the gossip core.
//!
//! Owns: the UDP and TCP sockets, which several pools may share ([`SharedPort`]), the tasks that feed [`gossip::Core`], joining (once, or until it works),
//! the keyring file, the list of former members, keyring operations over the pool.
//! Refuses: protocol decisions (they are the core's) and anything about catalog, servers or leaders: whoever holds the
//! handle acts on members and events.
//!
//! Start reading at [`GossipHandle`]; `driver.rs` is what its tasks share, `tasks.rs` their loops.

mod clone;
mod config;
mod driver;
mod error;
mod files;
mod handle;
mod keyring;
mod net_error;
mod retry;
mod shared_port;
mod stream;
mod synthetic;
mod target;
mod tasks;

pub use config::{DriverConfig, Participation, Pool};
pub use error::{
    ExchangeError, ForceLeaveError, JoinError, PeekError, PoolKeysError, SaveKeysError, SetTagsError,
    StartError,
};
pub use gossip::{
    CLONE_TAG, Counters, EventTooLarge, Evidence, Key, KeyError, Keyring, MemberError, MemberEvent, Timing,
    UserEvent,
};
pub use handle::{GossipHandle, Strangers};
pub use keyring::{KeyringError, KeyringOp, KeyringResponse};
pub use retry::{RetryJoin, RetryJoinError, Try};
pub use shared_port::SharedPort;
pub use target::{ResolveError, TargetError, resolve as resolve_target};
