//! An agent's gossip pools, and the state derived from their members: the addresses and formats of the servers, the other
//! datacenters, events for the leader, and the first Raft configuration.
//!
//! The gossip protocol is in `gossip`, and `leader` writes members to the catalog. This crate reads no configuration: the agent
//! passes [`Settings`]. Start reading at [`GossipPools::start`], then [`members`].

mod addresses;
pub mod bootstrap;
pub mod formats;
mod gossip_pools;
pub mod members;
mod server_tags;
mod settings;
pub mod tags;

pub use addresses::Addresses;
pub use gossip_pools::{AmbiguousNode, Deps, GossipPools, PoolSettings, StartError};
pub use members::Members;
pub use server_tags::{on_new_history, set_tags};
pub use settings::{ServerSettings, Settings};
