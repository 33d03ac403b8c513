//! Transactions: several reads and writes that take effect together or not at all (`PUT /v1/txn`).

use crate::{
    names::{NodeName, Str, Tenancy},
    record::{HealthCheck, KvEntry, Node, NodeService},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of operations in a transaction.
pub const TXN_OPS_MAX: usize = 128;

/// The verb of a KV operation.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is the API's word of the same name")]
pub enum KvVerb {
    Set,
    Cas,
    Lock,
    Unlock,
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex,
    CheckSession,
    CheckNotExists,
    Delete,
    DeleteTree,
    DeleteCas,
    /// An unknown verb; the operation fails.
    Unknown(Str),
}

impl KvVerb {
    /// Parses the verb's name in the API.
    pub fn parse(word: &str) -> Self {
        match word {
            "set" => Self::Set,
            "cas" => Self::Cas,
            "lock" => Self::Lock,
            "unlock" => Self::Unlock,
            "get" => Self::Get,
            "get-or-empty" => Self::GetOrEmpty,
            "get-tree" => Self::GetTree,
            "check-index" => Self::CheckIndex,
            "check-session" => Self::CheckSession,
            "check-not-exists" => Self::CheckNotExists,
            "delete" => Self::Delete,
            "delete-tree" => Self::DeleteTree,
            "delete-cas" => Self::DeleteCas,
            other => Self::Unknown(Str::new(other)),
        }
    }
    fn writes(&self) -> bool {
        matches!(
            self,
            Self::Set
                | Self::Cas
                | Self::Lock
                | Self::Unlock
                | Self::Delete
                | Self::DeleteTree
                | Self::DeleteCas
        )
    }
}

/// The verb of a node, service or check operation.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is the API's word of the same name")]
pub enum RowVerb {
    Get,
    Set,
    Cas,
    Delete,
    DeleteCas,
    /// An unknown verb; the operation fails.
    Unknown(Str),
}

impl RowVerb {
    /// Parses the verb's name in the API.
    pub fn parse(word: &str) -> Self {
        match word {
            "get" => Self::Get,
            "set" => Self::Set,
            "cas" => Self::Cas,
            "delete" => Self::Delete,
            "delete-cas" => Self::DeleteCas,
            other => Self::Unknown(Str::new(other)),
        }
    }
}

/// One operation. For check-and-set verbs, the row's `index` holds the expected modify index.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum TxnOp {
    /// An operation on a key or prefix.
    Kv {
        /// The key's partition and namespace.
        tenancy: Tenancy,
        /// The verb.
        verb: KvVerb,
        /// Key or prefix.
        key: Str,
        /// Value.
        value: Bytes,
        /// Flags.
        flags: u64,
        /// Expected modify index.
        index: u64,
        /// Session.
        session: Str,
    },
    /// A node operation.
    Node {
        /// The verb.
        verb: RowVerb,
        /// The node that the operation applies to.
        node: Box<Node>,
    },
    /// A service instance operation.
    Service {
        /// The verb.
        verb: RowVerb,
        /// The instance's node.
        node: NodeName,
        /// The service instance that the operation applies to.
        service: Box<NodeService>,
    },
    /// A check operation.
    Check {
        /// The verb.
        verb: RowVerb,
        /// The health check that the operation applies to.
        check: Box<HealthCheck>,
    },
}

impl TxnOp {
    /// Whether the operation may write. Unknown verbs always fail, but count as reads for KV and as writes for catalog rows.
    pub fn writes(&self) -> bool {
        match self {
            Self::Kv { verb, .. } => verb.writes(),
            Self::Node { verb, .. } | Self::Service { verb, .. } | Self::Check { verb, .. } => {
                *verb != RowVerb::Get
            }
        }
    }

    /// Returns the tenancy of the operation's target.
    pub fn owner(&self) -> &Tenancy {
        match self {
            Self::Kv { tenancy, .. } => tenancy,
            Self::Node { node, .. } => &node.tenancy,
            Self::Service { service, .. } => &service.tenancy,
            Self::Check { check, .. } => &check.tenancy,
        }
    }
}

/// The result of one operation.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum TxnResult {
    /// A KV entry, and whether the response includes its value.
    Kv(Arc<KvEntry>, bool),
    /// A node.
    Node(Arc<Node>),
    /// An instance.
    Service(Arc<NodeService>),
    /// A check.
    Check(Arc<HealthCheck>),
}

/// The result of a transaction. If there are errors, nothing was changed and there are no results.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct TxnAnswer {
    /// Results in operation order. Some operations yield none, and `get-tree` yields one per entry.
    pub results: Vec<TxnResult>,
    /// The failed operations, each as its position in the transaction and an error message.
    pub errors: Vec<(u32, Str)>,
}

/// Validates operations without consulting the state. Returns the position and message of each error.
pub fn mistakes(ops: &[TxnOp]) -> Vec<(u32, Str)> {
    let mistake = |op: &TxnOp| match op {
        TxnOp::Kv { verb: KvVerb::Unknown(word), .. } => {
            Some(Str::from(format!("unknown KV operation: {word}")))
        }
        TxnOp::Kv { verb, key, .. } if key.is_empty() && *verb != KvVerb::DeleteTree => {
            Some("Must provide key".into())
        }
        TxnOp::Service { verb: RowVerb::Get | RowVerb::Unknown(_), .. } => None,
        TxnOp::Service { service, .. } if service.service.is_empty() && !service.id.is_empty() => {
            Some("Must provide service name (Service.Service) when service ID is provided".into())
        }
        TxnOp::Service { service, .. } if service.service.is_empty() => {
            Some("Must provide service name (Service.Service)".into())
        }
        TxnOp::Kv { .. } | TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => None,
    };
    (0u32..).zip(ops).filter_map(|(at, op)| mistake(op).map(|what| (at, what))).collect()
}
