//! The HTTP API server.
//!
//! Owns: routing, query options, status and error mapping, response headers, the caches of answers, connection and body
//! limits. Refuses to know JSON shapes (that is `api`), how state is stored (reached through [`rpc::Reader`] and
//! [`rpc::Writer`]) and the agent's own parts (reached through [`port::AgentPort`]).
//!
//! Start with [`HttpServer`]; `dispatch` has the order of work of a request, `handlers` all endpoints, `read` the way of
//! every catalog, health and key-value read, `handlers::*` the rest.

mod accept;
mod admission;
mod agent_cache;
mod answers;
mod audit;
mod body;
mod cache_control;
pub mod config;
mod conn;
mod context;
mod custom_ui;
mod dispatch;
mod error;
mod fallback;
mod forwarding;
mod handlers;
mod heads;
mod limit;
mod loopback;
mod options;
mod packing;
mod params;
pub mod port;
mod pprof;
mod read;
mod redact;
#[cfg(test)]
mod reference;
mod reply;
mod request_log;
mod respond;
mod route;
mod server;
mod shape;
mod shared;
mod sse;
mod timer;
mod ui_assets;
mod wan_addrs;
mod wire;

pub use accept::HttpListener;
pub use config::HttpConfig;
pub use handlers::unpack_snapshot;
pub use loopback::{Loopback, LoopbackAnswer};
pub use server::HttpServer;
