//! Fails closed when a CloudFormation resource could not be evaluated.

use super::references::aws_name;
use crate::{
    Context,
    object::{Object, UNRESOLVED},
};
use std::collections::BTreeSet;

/// The names of the routers or gateways that have a route which could not be evaluated from its CloudFormation template. An empty name
/// matches every router or gateway.
pub(super) struct Incomplete<'a>(BTreeSet<&'a str>);

impl<'a> Incomplete<'a> {
    /// Collects the routers or gateways that own an unresolved route of `kind`.
    pub fn new(cx: &Context<'a>, kind: &str) -> Self {
        Self(cx.objects(UNRESOLVED, kind).iter().map(|route| route.scope[1].as_str()).collect())
    }

    /// Whether all routes of a router or gateway must be dropped, because one of them could not be evaluated. The other routes could
    /// otherwise capture its requests. Adds a note to the report if so.
    pub fn closes(&self, parent: &Object) -> bool {
        let closes = self.0.contains("") || self.0.contains(aws_name(parent).as_str());
        if closes {
            parent.root().differs("it gets no routes, because an unresolved route may have had precedence");
        }
        closes
    }
}
