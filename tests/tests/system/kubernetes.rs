//! The chart, the image and the control plane on a real Kubernetes node, which `tests/kubernetes/run.py` starts.

use anyhow::{Context, Result};
use harness::process::{binary, k8s_binary, packaging_environment, xtask_binary};
use harness::tools::{envoy, passes, script};
use std::path::PathBuf;

#[test]
fn generated_transitions_cover_all_pairs_of_values() -> Result<()> {
    passes(&mut script("kubernetes/transition_coverage.py")?)
}

mod cluster {
    use super::*;

    fn annotated_pods_join_the_mesh_after_helm_install(envoy: Option<PathBuf>) -> Result<()> {
        let mut command = script("kubernetes/run.py")?;
        command.env("PRAETOR_TEST_XTASK", xtask_binary()?).envs(packaging_environment()).arg("--quick");
        if let Some(envoy) = envoy {
            command.arg("--envoy").arg(envoy);
        }
        // Pass the directory of `praetor-k8s`, because the image build takes both binaries from one directory.
        passes(command.arg("--binaries").arg(k8s_binary()?.parent().context("praetor-k8s has no directory")?))
    }

    #[test]
    fn pods_join_the_mesh_with_envoy() -> Result<()> {
        annotated_pods_join_the_mesh_after_helm_install(Some(envoy()?))
    }

    #[test]
    fn pods_join_the_mesh_with_the_built_in_proxy() -> Result<()> {
        annotated_pods_join_the_mesh_after_helm_install(None)
    }
}

mod sidecar {
    use super::*;

    fn works_in_a_network_namespace(proxy: PathBuf) -> Result<()> {
        passes(script("kubernetes/sidecar.py")?.args([binary()?, k8s_binary()?, proxy]))
    }

    #[test]
    fn works_with_envoy() -> Result<()> {
        works_in_a_network_namespace(envoy()?)
    }

    #[test]
    fn works_with_the_built_in_proxy() -> Result<()> {
        works_in_a_network_namespace(binary()?)
    }
}
