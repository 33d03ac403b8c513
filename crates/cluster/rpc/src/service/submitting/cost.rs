//! What a write will cost the leader, as far as that is known before it is proposed.

use overload::Write;
use types::{
    command::{Command, KvOp},
    txn::TxnOp,
};

/// How `command` waits for room in the log. `None` for a restore, which paces itself and cannot repeat a part.
#[expect(clippy::wildcard_enum_match_arm, reason = "the cost of other commands is learned")]
pub(super) fn class_of(command: &Command) -> Option<Write> {
    match command {
        Command::RestoreChunk { .. }
        | Command::RestoreCommit { .. }
        | Command::RestoreAbort
        | Command::Migration(_) => None,
        Command::Kv { op, .. } if !matches!(op, KvOp::DeleteTree { .. }) => Some(Write::Key),
        _ => Some(Write::Other),
    }
}

/// The operations of `command`, if it is a transaction.
pub(super) fn operations(command: &Command) -> &[TxnOp] {
    if let Command::Txn { ops, .. } = command { ops } else { &[] }
}
