//! Generated meshes: calls use any healthy path, a change gives the old result or the new one, and the tools predict the proxies.
//!
//! `generate` makes a mesh from a seed. `model` runs it in this process, on the state machine, the planner and `proxy-core`. `running` runs
//! it with real agents and proxies, which must agree with the model. `PRAETOR_MESH_SEEDS` sets the number of seeds, from `PRAETOR_SEED` on.

mod generate;
mod hops;
mod model;
mod predictions;
mod processes;
mod running;
mod servers;

use anyhow::{Result, ensure};
use generate::Mesh;
use model::Writes;
use processes::Proxies;

/// Runs `check`, which returns the violations that it has found, on each seed.
fn each_seed(default: u64, check: impl Fn(&Mesh) -> Result<Vec<String>>) -> Result<()> {
    let mut failed = Vec::new();
    for seed in (harness::seed()..).take(harness::number("PRAETOR_MESH_SEEDS", default) as usize) {
        let mesh = Mesh::new(seed);
        let violations = check(&mesh).unwrap_or_else(|error| vec![format!("{error:#}")]);
        failed
            .extend(violations.iter().take(8).map(|violation| format!("seed {seed} ({mesh}): {violation}")));
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

#[test]
fn modelled_meshes_keep_their_promises() -> Result<()> {
    each_seed(20, |mesh| model::check(mesh, Writes::Together))
}

#[test]
fn the_model_notices_entries_that_are_written_one_by_one() {
    let violations = (1..40)
        .map(Mesh::new)
        .flat_map(|mesh| model::check_change(&mesh, Writes::OneByOne).unwrap_or_default());
    assert!(violations.into_iter().any(|violation| violation.contains("while the entries change")));
}

#[test]
fn running_built_in_proxies_agree_with_the_model() -> Result<()> {
    each_seed(1, |mesh| running::check(mesh, Proxies::BuiltIn))
}

#[test]
fn running_envoys_agree_with_the_model() -> Result<()> {
    each_seed(1, |mesh| running::check(mesh, Proxies::Envoy))
}
