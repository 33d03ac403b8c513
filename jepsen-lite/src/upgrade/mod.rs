//! Replaces the program of running agents by another one, agent by agent, while clients work on them.
//!
//! `leg` is one way: all agents run one program at its begin and another at its end. `release` identifies a binary, `data`
//! stores data and compares it, `mesh` runs proxies in front of `echo`, `traffic` calls through them, and `row` reports the result.
//! `tagged` is the last stage, which writes `tagged_entries` in format 4.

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

/// Turns in which three servers are replaced: 0 is the one that leads at the begin, so leaders come first, last and between.
pub const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [2, 0, 1], [1, 2, 0], [2, 1, 0]];

/// What to try.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The program that is there.
    pub from: Release,
    /// The program that comes.
    pub to: Release,
    /// Where data and logs are.
    pub dir: PathBuf,
    /// Namespaces instead of ports of 127.0.0.1.
    pub spaces: bool,
    /// Seed of what clients do.
    pub seed: u64,
    /// Say what happens while it happens.
    pub verbose: bool,
    /// After the way back, upgrade the servers again and write format 4.
    pub write_format_4: bool,
}

/// The longest time without an acknowledged write that an election explains: the lease of the leader that is gone, and the longest
/// wait of whoever stands for its place.
pub fn election() -> Duration {
    raft::Timing::of_multiplier(DEFAULT_MULTIPLIER).election_max * 2
}

/// Tries one of [`ORDERS`], there and back.
///
/// # Errors
/// When agents of the old program cannot be started or do not take what they are to store.
pub fn upgrade(plan: &Plan, order: [usize; 3], interrupted: &(dyn Fn() -> bool + Sync)) -> Result<Vec<Row>> {
    let setup = Setup {
        servers: order.len(),
        clients: 1,
        raft_multiplier: DEFAULT_MULTIPLIER,
        spaces: plan.spaces,
        seed: plan.seed,
        ..Setup::new(plan.from.binary.clone(), plan.dir.clone())
    };
    with_cluster(&setup, "", interrupted, |cluster| there_and_back(cluster, plan, order, interrupted))
}

fn there_and_back(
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
    let leader = cluster.leader().context("nobody leads")?;
    let turn = order.map(|n| (leader + n) % order.len());
    let mut leg = Leg {
        cluster,
        turn,
        seed: plan.seed,
        verbose: plan.verbose,
        mesh: &mesh,
        name: "upgrade",
        interrupted,
    };
    let mut rows = vec![leg.run(&plan.to, &mut expected)?];
    // There is no way back from something that did not arrive.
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
