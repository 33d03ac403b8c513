//! The process around the built-in proxy: its threads and signals, the sources of its plans, and Envoy's command line and admin API.
//!
//! It decides nothing about traffic: `mesh` makes the plans and `proxy` executes them. Start reading at [`run()`].

mod admin;
mod arguments;
mod bootstrap;
mod hot_restart;
mod json;
mod legacy;
mod options;
mod plans;
mod run;
mod source;
mod store;
mod workers;

pub use arguments::{ArgumentError, Arguments};
pub use bootstrap::{Bootstrap, BootstrapError, Tags, XdsSource};
pub use options::{AdminAddress, Environment, HttpSource, Options, ProxyIdentity, Startup};
pub use run::{RunError, run};
