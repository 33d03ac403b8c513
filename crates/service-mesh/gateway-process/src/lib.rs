//! `connect gateway`: runs the built-in proxy as a mesh gateway, with that command's flags, registration, admin pages and metrics.
//!
//! It forwards no traffic itself, and parses no command line. Start with [`run`].

mod admin;
mod api;
mod catalog;
mod keeper;
mod limits;
mod metrics;
mod overrides;
mod place;
mod plan;
mod routes;
mod run;
mod source;
mod table;
#[cfg(test)]
mod tests;

pub use limits::limits;
pub use place::bindable;
pub use plan::{Plan, Registration};
pub use run::run;

use api_client::ClientError;
use std::{fmt::Display, time::Duration};

/// The settings of a gateway, besides those of its proxy.
#[derive(Debug)]
pub struct Options {
    /// What to register; `None` for the gateway that the agent has.
    pub plan: Option<Plan>,
    /// Name of that gateway's service, if there are several.
    pub service: Option<String>,
    /// Replaces the connect timeouts of all clusters.
    pub connect_timeout: Option<Duration>,
}

/// Whoever started the gateway and reads what it says beside its log.
pub trait Console {
    /// A line of output.
    fn say(&mut self, line: &str);
    /// A line of doubt.
    fn warn(&mut self, line: &str);
}

/// Why a gateway does not run.
#[derive(PartialEq, Eq, Debug)]
pub struct Failure {
    /// What went wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

impl Failure {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    fn request(what: impl Display) -> impl FnOnce(ClientError) -> Self {
        move |error| Self { hint: error.hint(), message: format!("{what}: {error}") }
    }
}
