//! The arguments shared by the functions that build sidecar and gateway configurations.

use crate::{
    input::{AgentContext, Inputs, Proxy},
    tracing::Traced,
};
use types::record::NodeService;

/// The arguments of a planner.
pub(crate) struct Planning<'a> {
    pub(crate) agent: &'a AgentContext,
    pub(crate) inputs: &'a Inputs<'a>,
    /// The proxy's registration, merged with the central defaults.
    pub(crate) service: &'a NodeService,
    pub(crate) requester: &'a Proxy,
    pub(crate) traced: Option<&'a Traced>,
}
