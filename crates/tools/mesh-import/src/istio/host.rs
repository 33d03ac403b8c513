//! Conversion state for the hosts of ServiceEntries.

use crate::{names::Name, object::Field};

pub(super) struct Host<'a> {
    /// The service behind the host, if the ServiceEntry lists its instances.
    pub service: Option<Name>,
    /// The `trafficPolicy` of the host's DestinationRule.
    pub policy: Option<Field<'a>>,
    /// Whether a VirtualService routes mesh traffic for the host, usually through an egress gateway.
    pub routed: bool,
}
