//! The agent as the HTTP API sees it, one file for each of its ports.

mod access;
mod membership;
mod mesh;
mod migration;
mod network;
mod operator;
mod peering;
mod registry;
mod session;
mod snapshot;
mod telemetry;
