//! Scripted deployments from `tests/mesh/` that combine many features.

use anyhow::Result;
use harness::process::binary;
use harness::tools::{envoy, passes, script};
use std::process::Command;

/// Builds the command for a script that takes our binary and Envoy.
pub(crate) fn deployment(name: &str) -> Result<Command> {
    let mut command = script(&format!("mesh/{name}"))?;
    command.arg(binary()?).arg(envoy()?);
    Ok(command)
}

#[test]
fn two_datacenters_work_with_every_security_feature_on() -> Result<()> {
    passes(&mut deployment("production.py")?)
}

#[test]
fn servers_provide_the_public_grpc_services() -> Result<()> {
    passes(&mut deployment("agentless.py")?)
}

/// Set `PRAETOR_TEST_ACCEPTOR` or `PRAETOR_TEST_DIALER` to the path of a Consul binary to run that side with Consul.
#[test]
fn peered_clusters_carry_traffic_through_gateways() -> Result<()> {
    let side = |variable| std::env::var_os(variable).map_or_else(binary, |path| Ok(path.into()));
    passes(deployment("peering.py")?.args([side("PRAETOR_TEST_ACCEPTOR")?, side("PRAETOR_TEST_DIALER")?]))
}

#[test]
fn the_built_in_proxy_starts_reports_and_drains() -> Result<()> {
    passes(script("mesh/proxy_process.py")?.arg(binary()?))
}

mod nomad {
    use super::*;
    use harness::tools::program;
    use std::path::PathBuf;

    fn runs_a_job(sidecar: PathBuf) -> Result<()> {
        passes(script("mesh/nomad_job.py")?.args([binary()?, sidecar, program("nomad")?]))
    }

    #[test]
    fn runs_a_job_with_envoy() -> Result<()> {
        runs_a_job(envoy()?)
    }

    #[test]
    fn runs_a_job_with_the_built_in_proxy() -> Result<()> {
        runs_a_job(binary()?)
    }
}
