//! What the conversion knows about the hosts of ServiceEntries.

use crate::{names::Name, object::Field};

/// A host of a ServiceEntry.
pub(super) struct Host<'a> {
    /// The service whose instances stand behind it, if the ServiceEntry lists them.
    pub service: Option<Name>,
    /// The `trafficPolicy` of its DestinationRule.
    pub policy: Option<Field<'a>>,
    /// Whether a VirtualService routes the mesh's calls to it, usually through an egress gateway.
    pub routed: bool,
}
