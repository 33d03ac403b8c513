//! Scripted deployments from `tests/mesh/` that combine many features.

use anyhow::{Result, ensure};
use harness::process::{binary, clean_command};
use harness::tools::{envoy, has_ipv6, installed, python, skipped};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Whether `unshare` can give a script its own network and PID namespaces. Reports a skipped test if not.
pub(crate) fn can_isolate(script: &str) -> bool {
    let isolation =
        Command::new("unshare").args(["--net", "--pid", "--fork", "--mount-proc", "ip", "link"]).output();
    let works = isolation.is_ok_and(|out| out.status.success());
    if !works {
        skipped(&format!("{script} needs root, namespaces and iproute2"));
    }
    works
}

/// Picks the proxy for a single-proxy test: Envoy if `PRAETOR_SIM_FIRST_SEED` is even, otherwise the built-in one. `None` is a skip.
pub(crate) fn either_proxy() -> Result<Option<PathBuf>> {
    let seed: u64 = std::env::var("PRAETOR_SIM_FIRST_SEED").map_or(Ok(1), |seed| seed.parse())?;
    // Call `envoy()` even for the built-in proxy, because it also installs the Python packages.
    let Some(envoy) = envoy() else { return Ok(None) };
    Ok(Some(if seed.is_multiple_of(2) { envoy } else { binary()? }))
}

pub(crate) fn run(script: &str, programs: &[PathBuf]) -> Result<()> {
    let Some(envoy) = envoy() else { return Ok(()) };
    run_with(script, &[&[envoy], programs].concat())
}

/// Passes our binary and `programs` to a script.
fn run_with(script: &str, programs: &[PathBuf]) -> Result<()> {
    if !can_isolate(script) {
        return Ok(());
    }
    if !Command::new(python()).args(["-c", "import google.protobuf, grpc"]).output()?.status.success() {
        skipped(&format!("{script} needs the Python packages grpcio and protobuf"));
        return Ok(());
    }
    let mut command = clean_command(&python());
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("mesh").join(script));
    let out = command.arg(binary()?).args(programs).stdin(Stdio::null()).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
}

#[test]
fn two_datacenters_work_with_every_security_feature_on() -> Result<()> {
    let _permit = harness::load::deployment();
    if !(installed("dig", "-v") && installed("curl", "--version") && installed("openssl", "version")) {
        return Ok(());
    }
    run("production.py", &[])
}

#[test]
fn servers_provide_the_public_grpc_services() -> Result<()> {
    if !(installed("curl", "--version") && installed("openssl", "version")) {
        return Ok(());
    }
    run("agentless.py", &[])
}

/// Set `PRAETOR_TEST_ACCEPTOR` or `PRAETOR_TEST_DIALER` to the path of a Consul binary to run that side with Consul.
#[test]
fn peered_clusters_carry_traffic_through_gateways() -> Result<()> {
    let _permit = harness::load::deployment();
    if !(installed("nft", "--version") && installed("openssl", "version")) {
        return Ok(());
    }
    let side = |variable| std::env::var_os(variable).map_or_else(binary, |path| Ok(path.into()));
    run("peering.py", &[side("PRAETOR_TEST_ACCEPTOR")?, side("PRAETOR_TEST_DIALER")?])
}

#[test]
fn the_built_in_proxy_starts_reports_and_drains() -> Result<()> {
    let has_tools = ["curl", "ip6tables", "nft"].iter().all(|tool| installed(tool, "--version"));
    if !has_tools || !has_ipv6() || envoy().is_none() {
        return Ok(());
    }
    run_with("proxy_process.py", &[])
}

#[test]
fn nomad_runs_a_job_with_a_sidecar() -> Result<()> {
    let find =
        |dirs: &str, name: &str| std::env::split_paths(dirs).map(|d| d.join(name)).find(|p| p.is_file());
    let path = std::env::var("PATH")?;
    match (find(&path, "nomad"), find(&path, "iptables"), find("/usr/lib/cni:/opt/cni/bin", "bridge")) {
        (Some(nomad), Some(_), Some(_)) => {
            either_proxy()?.map_or(Ok(()), |proxy| run_with("nomad_job.py", &[proxy, nomad]))
        }
        _ => {
            skipped("Nomad, iptables or the CNI plugins are not installed");
            Ok(())
        }
    }
}
