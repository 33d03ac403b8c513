//! Predicts what writing and deleting config entries would change.
//!
//! [`plan`] tries the changes on the servers' own state machine to find an order that it accepts (`order`). It then compares the states
//! before and after: the entries (`diff`), their lint findings (`problems`) and the calls between services (`calls`). It sees only the
//! [`Cluster`] that it is given, so a plan reveals nothing that its requester could not read.
//!
//! A plan can take seconds, so it is a future that does a small step each time it is polled ([`pause`]). It waits for nothing.

mod calls;
mod cluster;
mod diff;
mod endpoints;
mod order;
mod pause;
mod problems;
pub mod report;
#[cfg(test)]
mod tests;

pub use calls::TooLarge;
pub use cluster::{Cluster, Permissions};
pub use order::Proposal;
pub use pause::pause;
pub use problems::{extension_problems, has_extensions, problems};

use entries::lint::Finding;
use report::Plan;
use std::collections::BTreeSet;

/// Predicts the effects of the proposed changes, leaving out any that the servers would reject.
/// Each proposal must be for a different entry.
///
/// # Errors
/// There are too many calls to compare.
pub async fn plan(
    cluster: &Cluster,
    proposals: &[Proposal],
    permissions: &dyn Permissions,
) -> Result<Plan, TooLarge> {
    let (changes, after) = order::apply(cluster, proposals, permissions).await;
    let (calls, truncated) = calls::compare(cluster, &after, permissions).await?;
    let old = problems(cluster, &cluster.entries).await;
    let new = problems(cluster, &after).await;
    let (new_problems, resolved_problems) = (without(&new, &old), without(&old, &new));
    Ok(Plan { changes, new_problems, resolved_problems, calls, truncated, is_filtered: cluster.is_filtered })
}

/// Builds a plan that lists the entry changes without analyzing their effects. It does not need `cluster.instances`.
pub async fn changes(cluster: &Cluster, proposals: &[Proposal], permissions: &dyn Permissions) -> Plan {
    let (changes, _) = order::apply(cluster, proposals, permissions).await;
    Plan { changes, is_filtered: cluster.is_filtered, ..Plan::default() }
}

/// Returns the findings that are not in `others`. List indexes are ignored, so moving an item does not create a new finding.
fn without(findings: &[Finding], others: &[Finding]) -> Vec<Finding> {
    let identity =
        |one: &Finding| Finding { field: one.field.replace(|c: char| c.is_ascii_digit(), ""), ..one.clone() };
    let others: BTreeSet<_> = others.iter().map(identity).collect();
    findings.iter().filter(|one| !others.contains(&identity(one))).cloned().collect()
}
