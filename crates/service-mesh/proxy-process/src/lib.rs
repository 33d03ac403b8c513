//! The process around the built-in proxy: its threads and signals, its configuration sources, and Envoy's command line and admin API.
//!
//! It decides nothing about traffic: `mesh` builds the configuration (called plans) and `proxy` applies it. Start reading at [`run()`].

mod admin;
mod arguments;
mod bootstrap;
mod error;
mod hot_restart;
mod json;
mod legacy;
mod options;
mod plans;
mod process;
mod run;
mod saved;
mod source;
mod store;
mod workers;

pub use admin::{AdminPages, Phase};
pub use arguments::{ArgumentError, Arguments};
pub use bootstrap::{Bootstrap, BootstrapError, Tags, XdsSource};
pub use error::RunError;
pub use options::{AdminAddress, Environment, HttpSource, Options, ProxyIdentity, Startup};
pub use plans::Plans;
pub use process::{Process, Threads};
pub use run::run;
pub use source::{
    agent::Agent,
    http::{Fetched, fetch},
};
