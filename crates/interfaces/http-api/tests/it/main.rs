//! Tests the HTTP server against a mock agent and a mock state store.

mod common;
mod config_txn;
mod forwarding;
mod network;
mod overload;
mod parking;
mod server;
