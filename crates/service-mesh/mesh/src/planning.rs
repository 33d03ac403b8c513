//! What the planners of sidecars and gateways have in common.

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
