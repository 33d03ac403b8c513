//! Fails closed when a CloudFormation resource could not be evaluated.

use super::references::aws_name;
use crate::{
    Context,
    object::{Object, UNRESOLVED},
};
use std::collections::BTreeSet;

/// The names of the routers or gateways with a route that could not be evaluated from its template. An empty name stands for all of them.
pub(super) struct Incomplete<'a>(BTreeSet<&'a str>);

impl<'a> Incomplete<'a> {
    /// `kind` is the kind of the route objects.
    pub fn new(cx: &Context<'a>, kind: &str) -> Self {
        Self(cx.objects(UNRESOLVED, kind).iter().map(|route| route.scope[1].as_str()).collect())
    }

    /// Returns true, and adds a note, if all routes of a router or gateway must be dropped because one of them could not be evaluated. The
    /// remaining routes could otherwise capture that route's requests.
    pub fn closes(&self, parent: &Object) -> bool {
        let closes = self.0.contains("") || self.0.contains(aws_name(parent).as_str());
        if closes {
            parent.root().differs("it gets no routes, because an unresolved route may have had precedence");
        }
        closes
    }
}
