//! Catalog nodes.

use super::{Locality, Map, RaftIndex};
use crate::{
    codec::extensible,
    names::{DatacenterName, NodeName, PeerName, Str, Tenancy},
};

extensible! {
    /// A node in the catalog.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Node {
        /// Node id (UUID text) or `""`.
        pub id: Str,
        /// Name, unique in (partition, peer) ignoring case.
        pub name: NodeName,
        /// Advertised address.
        pub address: Str,
        /// Datacenter it belongs to.
        pub datacenter: DatacenterName,
        /// The node's partition. The namespace is always the default one.
        pub tenancy: Tenancy,
        /// Peer it was imported from.
        pub peer: PeerName,
        /// Additional addresses by tag, such as `lan`, `wan` or `lan_ipv4`.
        pub tagged_addresses: Option<Map>,
        /// Metadata.
        pub meta: Option<Map>,
        /// Region and zone.
        pub locality: Option<Locality>,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by name
}
