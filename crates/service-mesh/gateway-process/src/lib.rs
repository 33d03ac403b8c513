//! The built-in mesh gateway as a process beside an agent: what it registers there, where it listens, and its life from the flags
//! to the last tunnel.
//!
//! Owns: what the flags of `connect gateway` mean, the registration, signals and the order of the end. Refuses to parse a command
//! line, and to route: that is [`gateway`]'s. Start with [`run`].

mod api;
mod keeper;
mod place;
mod plan;
mod run;

pub use place::bindable;
pub use plan::{Plan, Registration};
pub use run::run;

use api_client::ClientError;
use gateway::Limits;
use std::{fmt::Display, net::SocketAddr, time::Duration};
use telemetry::LogConfig;

/// What a user asks of a gateway.
#[derive(Debug)]
pub struct Options {
    /// What to register; `None` for the gateway that the agent has.
    pub plan: Option<Plan>,
    /// Name of that gateway's service, if there are several.
    pub service: Option<String>,
    /// Where `/metrics`, `/ready` and `/routes` are served, if at all.
    pub admin: Option<SocketAddr>,
    /// Time that open tunnels have at the end.
    pub drain: Duration,
    /// Bounds of tunnels.
    pub limits: Limits,
    /// Where its log goes.
    pub log: LogConfig,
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
