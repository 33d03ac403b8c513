//! The built-in proxy of the mesh: it does for connections what Envoy does, without Envoy.
//!
//! The agent gives it the configuration that an Envoy would get, so chains, failover, subsets, gateways and intentions hold for it as well
//! (`model` reads it, `rules` authorizes inbound connections). It sees nothing of requests: what only these could decide is refused by the agent, or
//! denied. Start with [`run`].

mod identity;
mod model;
mod relay;
mod rules;
mod run;
mod serve;
mod tls_params;

pub use run::run;

use serde_json::Value;
use telemetry::LogConfig;

/// What a user asks of a proxy.
#[derive(Debug)]
pub struct Options {
    /// Which proxy it is.
    pub who: Who,
    /// What to register with the agent while the proxy runs, for `/v1/agent/service/register`.
    pub registration: Option<Value>,
    /// Where its log goes.
    pub log: LogConfig,
}

/// Which proxy it is.
#[derive(Debug)]
pub enum Who {
    /// One that is registered, or will be, with this id.
    Registered(String),
    /// One that is registered in the catalog, on a node that needs no agent.
    OnNode {
        /// Its service ID.
        id: String,
        /// The node's name.
        node: String,
    },
    /// One that nobody but its user knows: what its registration would be.
    Given(Value),
}
