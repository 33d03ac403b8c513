//! The built-in proxy: serves traffic according to the configuration (called plans) of a sidecar or gateway.
//!
//! `proxy-core` makes the decisions; this crate owns the sockets, TLS, connection pools and timers. A [`Proxy`] has no global state, so one
//! process can run several. `proxy-process` fetches the configuration and serves the admin API.

mod access_log;
mod authorizer;
mod budget;
mod client;
mod common;
mod connection;
mod drain;
mod http;
mod key_sets;
mod limits;
mod listen;
mod network;
mod observer;
mod proxy;
mod relay;
mod shared;
mod snapshot;
mod spans;
pub mod stats;
mod stream;
mod tcp;
mod throttle;
mod tls;
mod traffic;
mod upstream;
mod when_woken;

pub use self::{
    common::Context,
    drain::{Drain, Listeners},
    limits::Limits,
    listen::BindError,
    network::{HostNetwork, Network},
    observer::{Observer, Refusal, TunnelCounters},
    proxy::Proxy,
    upstream::HostStatus,
};
