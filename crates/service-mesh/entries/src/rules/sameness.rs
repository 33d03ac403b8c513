//! Validation of sameness-group entries.

use crate::{
    fields::{named, one_line},
    refusal::{Checked, ensure, quote},
};
use service_config::sameness::Member;
use std::collections::BTreeSet;
use types::{Str, entry::SamenessGroup};

/// Maximum members per sameness group. Each member adds a failover target to discovery chains and a source to intentions.
const GROUP_MEMBERS_MAX: usize = 64;
/// Longest name of a member, in bytes.
const MEMBER_NAME_MAX: usize = 128;

pub(super) fn check(name: &Str, b: &SamenessGroup) -> Checked {
    named(name)?;
    ensure(!name.contains(['*', '/']), || format!("Name {} must not contain '*' or '/'", quote(name)))?;
    ensure(!b.members.is_empty(), || "At least one member is required")?;
    ensure(b.members.len() <= GROUP_MEMBERS_MAX, || {
        format!("Members exceeds maximum element count {GROUP_MEMBERS_MAX}")
    })?;
    let mut seen = BTreeSet::new();
    for (i, m) in b.members.iter().enumerate() {
        let field_path = format!("Members[{i}]");
        ensure(m.partition.is_empty() != m.peer.is_empty(), || {
            format!("{field_path}: exactly one of Partition and Peer is required")
        })?;
        one_line(&field_path, [("Name", name), ("Partition", &m.partition), ("Peer", &m.peer)])?;
        let member = if m.peer.is_empty() { &m.partition } else { &m.peer };
        ensure(member.len() <= MEMBER_NAME_MAX, || {
            format!("{field_path} exceeds maximum length {MEMBER_NAME_MAX}")
        })?;
        ensure(!member.contains('*'), || format!("{field_path}: wildcard character '*' cannot be used"))?;
        ensure(seen.insert(Member::new(&m.partition, &m.peer)), || {
            format!("{field_path} lists {} more than once", quote(member))
        })?;
    }
    Ok(())
}
