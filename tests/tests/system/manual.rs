//! The tutorials and guides, whose commands `tests/manual/run.py` runs as they are written.

use anyhow::Result;
use harness::process::binary;
use harness::tools::{client, passes, program, script_with};
use std::{ffi::OsString, path::Path};

fn run(script: &str, arguments: &[OsString]) -> Result<()> {
    let mut command = script_with(&program("python3")?, &format!("manual/{script}"))?;
    passes(command.arg(binary()?).args(arguments))
}

fn page(name: &str) -> OsString {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name).into()
}

fn follow(name: &str) -> Result<()> {
    run("run.py", &[page(name)])
}

#[test]
fn wrong_pages_fail() -> Result<()> {
    run("wrong_pages.py", &[])
}

#[test]
fn results_reach_their_pages() -> Result<()> {
    passes(&mut script_with(&program("python3")?, "release/selftest.py")?)
}

#[test]
fn first_datacenter() -> Result<()> {
    follow("tutorials/first-datacenter.md")
}

#[test]
fn kv() -> Result<()> {
    follow("tutorials/kv.md")
}

#[test]
fn service_mesh() -> Result<()> {
    follow("tutorials/service-mesh.md")
}

#[test]
fn register_services() -> Result<()> {
    follow("how-to/register-services.md")
}

#[test]
fn forward_dns() -> Result<()> {
    let resolved = client("resolved")?;
    run("run.py", &[page("how-to/forward-dns.md"), "--resolved".into(), resolved.into()])
}

#[test]
fn load_balancer() -> Result<()> {
    follow("how-to/load-balancer.md")
}

#[test]
fn prepared_queries() -> Result<()> {
    follow("how-to/prepared-queries.md")
}

#[test]
fn leader_election() -> Result<()> {
    follow("how-to/leader-election.md")
}

#[test]
fn change_queries() -> Result<()> {
    follow("reference/change-queries.md")
}

#[test]
fn kv_history() -> Result<()> {
    follow("how-to/kv-history.md")
}

#[test]
fn external_services() -> Result<()> {
    follow("how-to/external-services.md")
}

#[test]
fn kv_replication() -> Result<()> {
    follow("how-to/kv-replication.md")
}

#[test]
fn federation() -> Result<()> {
    follow("how-to/federation.md")
}

#[test]
fn production() -> Result<()> {
    follow("how-to/production.md")
}
