//! Tests rolling upgrades and rollbacks under load.
//!
//! `leg` moves all agents from one binary to another, and `row` reports the result. `release` identifies a binary, and `data` stores and
//! compares test data. `traffic` calls the `echo` service through the proxies that `mesh` runs. `tagged` is the last stage, which writes
//! config entries that need storage format 4.

mod data;
mod echo;
mod leg;
mod mesh;
mod release;
mod row;
mod tagged;
mod tagged_entries;
mod traffic;

pub use release::Release;
pub use row::{HEAD, Row, text};

use crate::{
    attack::{DEFAULT_MULTIPLIER, with_cluster},
    cluster::{Cluster, Setup},
};
use anyhow::{Context, Result};
use data::Expected;
use leg::Leg;
use mesh::{Caller, Mesh};
use std::{path::PathBuf, time::Duration};

/// The orders in which three servers are replaced. 0 is the initial leader, so the leader goes first, second or last.
pub const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [2, 0, 1], [1, 2, 0], [2, 1, 0]];

/// The parameters of an upgrade test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The old release.
    pub from: Release,
    /// The new release.
    pub to: Release,
    /// The directory for data and logs.
    pub dir: PathBuf,
    /// Whether to use network namespaces instead of ports on 127.0.0.1.
    pub spaces: bool,
    /// The clients' random seed.
    pub seed: u64,
    /// Log events as they happen.
    pub verbose: bool,
    /// After the rollback, upgrade the servers again and write format 4.
    pub write_format_4: bool,
}

/// The longest write outage that one election can cause: the old leader's lease plus the maximum election timeout.
pub fn election() -> Duration {
    raft::Timing::of_multiplier(DEFAULT_MULTIPLIER).election_max * 2
}

/// Upgrades and rolls back in one of [`ORDERS`].
///
/// # Errors
/// The old release's agents do not start, or reject the test data.
pub fn upgrade(plan: &Plan, order: [usize; 3], interrupted: &(dyn Fn() -> bool + Sync)) -> Result<Vec<Row>> {
    let setup = Setup {
        servers: order.len(),
        clients: 1,
        raft_multiplier: DEFAULT_MULTIPLIER,
        spaces: plan.spaces,
        seed: plan.seed,
        ..Setup::new(plan.from.binary.clone(), plan.dir.clone())
    };
    with_cluster(&setup, "", interrupted, |cluster| upgrade_and_roll_back(cluster, plan, order, interrupted))
}

fn upgrade_and_roll_back(
    cluster: &Cluster,
    plan: &Plan,
    order: [usize; 3],
    interrupted: &(dyn Fn() -> bool + Sync),
) -> Result<Vec<Row>> {
    data::store(cluster, plan.from.format).context("the old release does not store the data")?;
    let mesh =
        Mesh::start(cluster, &plan.from, interrupted).context("the old release's mesh does not start")?;
    let mut expected = Expected::record(cluster, plan.from.format)?;
    mesh.set_intention(&mut expected, &cluster.clients[0], Caller::Denied, false)?;
    let leader = cluster.leader().context("there is no leader")?;
    let turn = order.map(|n| (leader + n) % order.len());
    let mut leg = Leg {
        cluster,
        turn,
        seed: plan.seed,
        verbose: plan.verbose,
        keeps_lock_delays: plan.from.has_log_clock && plan.to.has_log_clock,
        mesh: &mesh,
        name: "upgrade",
        interrupted,
    };
    let mut rows = vec![leg.run(&plan.to, &mut expected)?];
    // Roll back only after a successful upgrade.
    if rows[0].passed() {
        leg.name = "back";
        rows.push(leg.run(&plan.from, &mut expected)?);
    }
    if plan.write_format_4 && rows.iter().all(Row::passed) {
        leg.name = "format-4";
        rows.push(tagged::run(&leg, plan, &mut expected)?);
    }
    Ok(rows)
}
