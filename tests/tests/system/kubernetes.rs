//! The chart, the image and the control plane on a real Kubernetes node, which `tests/kubernetes/run.py` starts.

use crate::deployments::either_proxy;
use anyhow::{Context, Result, ensure};
use harness::process::{
    binary, clean_command, downloading_command, k8s_binary, packaging_environment, xtask_binary,
};
use harness::tools::{has_ipv6, installed, python, skipped};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes").join(name)
}

fn script(name: &str) -> Command {
    let mut command = clean_command(&python());
    command.arg("-B").arg(file(name)).stdin(Stdio::null());
    command
}

fn passes(command: &mut Command) -> Result<()> {
    let out = command.output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
}

#[test]
fn annotated_pods_join_the_mesh_after_helm_install() -> Result<()> {
    let _permit = harness::load::deployment();
    let host = Command::new(file("lab")).arg("check").output()?;
    if !host.status.success() {
        skipped(String::from_utf8_lossy(&host.stdout).trim());
        return Ok(());
    }
    if !["curl", "iptables", "jq", "readelf", "strip"].iter().all(|tool| installed(tool, "--version")) {
        return Ok(());
    }
    let Some(proxy) = either_proxy()? else { return Ok(()) };
    passes(downloading_command(&file("lab")).arg("fetch"))?;
    // Pass the directory of `praetor-k8s`, because the image build takes both binaries from one directory.
    let envoy = (proxy != binary()?).then_some([Path::new("--envoy"), &proxy]);
    let k8s = k8s_binary()?;
    let binaries = k8s.parent().context("praetor-k8s has no directory")?;
    passes(
        script("run.py")
            .env("PRAETOR_TEST_XTASK", xtask_binary()?)
            .envs(packaging_environment())
            .arg("--quick")
            .args(envoy.into_iter().flatten())
            .arg("--binaries")
            .arg(binaries),
    )
}

#[test]
fn the_sidecar_works_in_a_network_namespace() -> Result<()> {
    let isolation =
        Command::new("unshare").args(["--net", "--pid", "--fork", "--mount-proc", "ip", "link"]).output();
    if !isolation.is_ok_and(|out| out.status.success()) {
        skipped("sidecar.py needs root, namespaces and iproute2");
        return Ok(());
    }
    let tools = [("curl", "--version"), ("dig", "-v"), ("iptables", "--version"), ("openssl", "version")];
    if !has_ipv6() || !tools.iter().all(|(tool, argument)| installed(tool, argument)) {
        return Ok(());
    }
    let Some(proxy) = either_proxy()? else { return Ok(()) };
    if !Command::new(python()).args(["-c", "import google.protobuf, grpc"]).output()?.status.success() {
        skipped("sidecar.py needs the Python packages grpcio and protobuf");
        return Ok(());
    }
    passes(script("sidecar.py").arg(binary()?).arg(k8s_binary()?).arg(proxy))
}
