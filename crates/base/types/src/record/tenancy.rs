//! Admin partitions and namespaces.

use super::{Map, RaftIndex};
use crate::{
    codec::extensible,
    names::{Opaque, Str},
};

extensible! {
    /// An admin partition: an isolated set of nodes and their services.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Partition {
        /// Name, in lower case.
        pub name: Str,
        /// Free-form description.
        pub description: Str,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// A namespace of a partition.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Namespace {
        /// Partition that it is in.
        pub partition: Str,
        /// Name, in lower case.
        pub name: Str,
        /// Free-form description.
        pub description: Str,
        /// Metadata.
        pub meta: Option<Map>,
        /// The default policies and roles of the namespace's tokens, as a JSON object. See [`crate::acl::NamespaceDefaults`].
        pub acls: Option<Opaque>,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by name
}
