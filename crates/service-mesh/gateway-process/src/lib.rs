//! `connect gateway`: runs the built-in proxy as a mesh gateway, with that command's flags, registration, admin pages and metrics.
//!
//! It forwards no traffic itself, and parses no command line. Start with [`run`].

mod address;
mod admin;
mod api;
mod fallback;
mod keeper;
mod limits;
mod metrics;
mod overrides;
mod plan;
mod routes;
mod run;
mod source;
#[cfg(test)]
mod tests;

pub use address::{InvalidFlag, bindable};
pub use limits::limits;
pub use plan::{Plan, Registration};
pub use run::run;

use api_client::ClientError;
use std::{fmt::Display, time::Duration};

/// The gateway-specific settings. The settings common to all built-in proxies are passed separately.
#[derive(Debug)]
pub struct Options {
    /// The gateway to register; `None` to use one that is already registered with the agent.
    pub plan: Option<Plan>,
    /// Selects the registered gateway by service name, if there are several.
    pub service: Option<String>,
    /// Replaces the connect timeouts of all clusters.
    pub connect_timeout: Option<Duration>,
}

/// Terminal output for the user, separate from the log.
pub trait Console {
    /// Prints a line.
    fn say(&mut self, line: &str);
    /// Prints a warning.
    fn warn(&mut self, line: &str);
}

/// A fatal gateway error.
#[derive(PartialEq, Eq, Debug)]
pub struct Failure {
    /// The error message.
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
}

impl Failure {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    fn request(context: impl Display) -> impl FnOnce(ClientError) -> Self {
        move |error| Self { hint: error.hint(), message: format!("{context}: {error}") }
    }
}
