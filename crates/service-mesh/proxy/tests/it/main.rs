//! Integration tests that run proxies on Unix sockets, with configuration given as JSON literals.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

mod bodies;
mod closing;
mod endpoints;
mod generated;
mod mutual_tls;
mod rig;
mod spans;
mod stalls;
mod upstreams;
