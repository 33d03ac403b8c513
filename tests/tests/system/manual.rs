//! The tutorials and guides, whose commands `tests/manual/run.py` runs as they are written.

use anyhow::{Result, ensure};
use harness::process::{binary, clean_command};
use harness::tools::{client, installed};
use std::{ffi::OsString, path::Path, process::Stdio};

use crate::deployments::can_isolate;

fn run(script: &str, arguments: &[OsString]) -> Result<()> {
    if !can_isolate(script) {
        return Ok(());
    }
    let python = "/usr/bin/python3";
    let tools = [(python, "--version"), ("curl", "--version"), ("dig", "-v"), ("jq", "--version")];
    if !tools.iter().all(|(program, argument)| installed(program, argument)) {
        return Ok(());
    }
    let mut command = clean_command(Path::new(python));
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("manual").join(script));
    let out = command.arg(binary()?).args(arguments).stdin(Stdio::null()).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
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
fn first_datacenter() -> Result<()> {
    let _permit = harness::load::deployment();
    follow("tutorials/first-datacenter.md")
}

#[test]
fn kv() -> Result<()> {
    follow("tutorials/kv.md")
}

#[test]
fn service_mesh() -> Result<()> {
    if !installed("openssl", "version") {
        return Ok(());
    }
    follow("tutorials/service-mesh.md")
}

#[test]
fn register_services() -> Result<()> {
    follow("how-to/register-services.md")
}

#[test]
fn forward_dns() -> Result<()> {
    if !(installed("dnsmasq", "--version") && installed("dbus-daemon", "--version")) {
        return Ok(());
    }
    let Some(resolved) = client("resolved") else { return Ok(()) };
    run("run.py", &[page("how-to/forward-dns.md"), "--resolved".into(), resolved.into()])
}

#[test]
fn load_balancer() -> Result<()> {
    if !installed("haproxy", "-v") {
        return Ok(());
    }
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
