//! The composition root: configuration in, parts built in order of dependency, a running agent out.
//!
//! Everything that decides lives in other crates; here they are connected. Start with `start`, which shows the order, and
//! [`run`], which is the `agent` command with its signals.

mod agent;
pub mod allocator;
mod auto_config;
mod autopilot;
mod base;
mod below_minimum;
mod certificates;
mod connections;
mod consensus;
mod convert;
mod coordinates;
mod data_dir;
mod doctor;
mod duties;
mod enroll;
mod error;
mod events;
mod federation_view;
mod gauges;
mod grpc_services;
mod interfaces;
mod joining;
mod listeners;
pub mod local_commands;
mod local_state;
mod logins;
mod metering;
mod migrating;
mod outage;
mod peering;
mod pid_file;
mod pools;
mod ports;
mod preflight;
mod readiness;
mod recovery;
mod reload;
mod remote_exec;
mod requests;
pub mod run;
mod server;
mod server_tasks;
mod start;
mod stats;
mod tls_refusals;
mod tokens;
mod tunnels;
mod watches;
mod world;

pub use agent::Agent;
pub use error::StartError;
pub use reload::Reloader;
pub use world::{RaftStorage, World};
