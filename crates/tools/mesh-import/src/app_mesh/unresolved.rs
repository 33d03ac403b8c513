//! What stays closed because a resource of a CloudFormation template could not be evaluated.

use super::references::aws_name;
use crate::{
    Context,
    object::{Object, UNRESOLVED},
};
use std::collections::BTreeSet;

/// The names of the routers or gateways that lack a route. An empty name stands for all.
pub(super) struct Incomplete<'a>(BTreeSet<&'a str>);

impl<'a> Incomplete<'a> {
    /// `kind` is that of the routes.
    pub fn new(cx: &Context<'a>, kind: &str) -> Self {
        Self(cx.objects(UNRESOLVED, kind).iter().map(|route| route.scope[1].as_str()).collect())
    }

    /// Whether a router or gateway must go without routes, because they could take the requests of one that is left out. This reports it.
    pub fn closes(&self, parent: &Object) -> bool {
        let closes = self.0.contains("") || self.0.contains(aws_name(parent).as_str());
        if closes {
            parent.root().differs("it gets no routes, because one that is left out may have come first");
        }
        closes
    }
}
