//! `Reader` and `Writer`: how every shell reaches the replicated state, on servers and client agents alike.
//!
//! - [`Writer`]: a write, which goes to the leader; the answer says applied, not applied, or unknown.
//! - [`Reader`]: a read with consistency and optional blocking.
//! - [`Restore`]: replaces the state through a [`Writer`].
//! - [`Follower`]: a read whose answer is kept current.
//! - [`Streams`]: follows the services and key prefixes that an agent is asked for, and answers from them.
//! - [`Authority`]: what only the leader does, as certificate authority.
//! - [`ViewHub`]: the published version of the state and those who wait for it to change.
//! - [`Datacenters`]: the other ones, and whether they answer.
//! - [`envelope`]: a request, with datacenter and token; `facts` has one table of who may send it, who answers it, and what it counts as.
//! - [`Service`]: both traits for one agent; [`server`] and [`Pool`] carry requests over the server port.
//!
//! It refuses to know consensus (the [`Consensus`] port is plugged in) and HTTP. Start with [`service`].
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

pub mod access;
pub mod blocking;
mod calls;
mod changes_meter;
mod conn;
pub mod consensus;
pub mod datacenters;
mod drain;
pub mod envelope;
mod evaluation;
mod facts;
mod follower;
pub mod hub;
mod keepalive;
mod leader_link;
mod leader_route;
pub mod limits;
mod link;
pub mod message;
pub mod migration;
pub mod pool;
pub mod ports;
mod read_points;
mod readiness;
mod renewals;
pub mod report;
mod script;
pub mod server;
pub mod servers;
pub mod service;
mod service_config;
mod shared;
mod streams;
mod transfer;
pub mod tunnel;
mod txn_reads;
mod weight;

pub use access::{AccessConfig, AccessMeter, DownPolicy};
pub use calls::CallError;
pub use catalog::snapshot::Verifier as SnapshotVerifier;
pub use changes_meter::ChangesMeter;
pub use consensus::{Consensus, Leadership};
pub use datacenters::Datacenters;
pub use follower::Follower;
pub use hub::ViewHub;
pub use limits::RateLimits;
pub use poll::{Pace, Poller};
pub use pool::Pool;
pub use ports::{
    Authority, Contact, Migration, Observer, Reader, ServerTasks, SharedResponse, Version, Writer,
};
pub use readiness::Readiness;
pub use renewals::Renewals;
pub use script::Script;
pub use servers::ServerList;
pub use service::{
    AsServer, PROBE_TIMEOUT, Restore, RestoreError, ServerSide, Service, name_of_query, request_tenancy,
};
pub use service_config::ServiceConfig;
pub use streams::{StreamLevels, Streams};
pub use tunnel::{Sinks, Tunnel, TunnelSink, Tunnels};
pub use weight::{response_bytes, results_bytes};
