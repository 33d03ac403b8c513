//! The chained plugin, which the container runtime runs for every pod of the node. It succeeds even if the agent is down.

use super::{connect_to_root, receive, sandboxes::identity, scan, send};
use anyhow::{Context as _, Result};
use k8s_core::cni::{
    CHECK_SOCKET, PLUGIN,
    plugin::{Action, Code, Failure, Operation},
};
use serde_json::{Value, json};
use std::{
    io::{self, Read as _, Write as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Duration,
};
use tokio::time::timeout;

/// The longest that an unresponsive CNI node agent can delay a pod's startup.
const AGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether this process was started under the plugin's name.
pub(crate) fn is_invoked() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with(PLUGIN))
}

/// Runs the operation in `CNI_COMMAND`.
pub(crate) async fn run() -> Result<ExitCode> {
    let (output, status) = match respond().await {
        Ok(result) => (result, ExitCode::SUCCESS),
        Err(error) => (Some(json!(error)), ExitCode::FAILURE),
    };
    if let Some(output) = output {
        writeln!(io::stdout(), "{output}")?;
    }
    Ok(status)
}

async fn respond() -> Result<Option<Value>, Failure> {
    let env = |name: &str| std::env::var(name).unwrap_or_default();
    let operation = Operation::read(&env)?;
    let mut input = Vec::new();
    io::stdin()
        .read_to_end(&mut input)
        .map_err(|e| Failure::new("", Code::Io, format!("reading the network configuration: {e}")))?;
    match operation.decide(&env, &input)? {
        Action::Nothing => Ok(None),
        Action::Print(output) => Ok(Some(output)),
        Action::Announce(result) => {
            // Ignore failures: the agent's periodic scan also finds the pod, and a mesh pod's init container waits for the agent.
            let _ignored = timeout(AGENT_TIMEOUT, scan()).await;
            Ok(Some(result))
        }
        Action::Verify { netns, version } => verify(&netns, &version).await.map(|()| None),
    }
}

/// Asks the CNI node agent to verify the pod's redirection rules. The plugin cannot do so itself, because the node's `iptables` may be
/// missing or use another backend.
async fn verify(netns: &str, version: &str) -> Result<(), Failure> {
    let namespace = std::fs::metadata(netns)
        .map_err(|e| Failure::new(version, Code::InvalidEnvironment, format!("CNI_NETNS {netns}: {e}")))?;
    let query_agent = async {
        let mut stream = connect_to_root(CHECK_SOCKET).await?;
        send(&mut stream, &identity(&namespace)).await?;
        receive::<Option<String>>(&mut stream).await
    };
    match timeout(AGENT_TIMEOUT, query_agent).await.context("no reply").flatten() {
        Ok(None) => Ok(()),
        Ok(Some(damage)) => {
            let message = format!("traffic bypasses the proxy: {damage}; delete the pod");
            Err(Failure::new(version, Code::NotRedirected, message))
        }
        // Succeed if the agent is unreachable: running pods do not need it, and a runtime may destroy a pod that fails `CHECK`.
        Err(error) => {
            let _unlogged = writeln!(io::stderr(), "the CNI agent did not check the rules: {error:#}");
            Ok(())
        }
    }
}

/// The arguments of [`probe`].
#[derive(Debug, clap::Args)]
pub(crate) struct Probe {
    /// Where the node's root directory is mounted.
    root: PathBuf,
    /// The plugin's path on the node.
    plugin: PathBuf,
}

/// Tests that the plugin runs on the node, by replacing this process with its `VERSION` operation. It runs in a chroot, so that it uses the
/// node's shared libraries.
pub(crate) fn probe(args: &Probe) -> Result<()> {
    rustix::process::chroot(&args.root).with_context(|| format!("entering {}", args.root.display()))?;
    Err(Command::new(&args.plugin).env_clear().env("CNI_COMMAND", "VERSION").exec().into())
}
