//! The Kubernetes probes of the CNI node agent. They halt a rollout if an agent runs but cannot redirect traffic.

use super::{
    sandboxes::{block_on, in_thread},
    scan,
};
use crate::iptables;
use anyhow::{Context as _, Result, bail};
use k8s_core::sidecar::redirect::Rules;
use rustix::thread::UnshareFlags;
use std::time::Duration;
use tokio::time::timeout;

const SCAN_TIMEOUT: Duration = Duration::from_secs(8);

/// The flags of the probe.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also install rules in a scratch network namespace.
    #[arg(long)]
    iptables: bool,
}

/// The readiness probe: fails unless the node agent completes a scan of the pods' network namespaces.
pub(crate) async fn run(args: Args) -> Result<()> {
    timeout(SCAN_TIMEOUT, scan())
        .await
        .context("the agent is stuck")?
        .context("the agent does not listen")?;
    if args.iptables {
        in_thread(try_iptables)?;
    }
    Ok(())
}

fn try_iptables() -> Result<()> {
    #[expect(deprecated, reason = "only unsharing file descriptors is unsound")]
    rustix::thread::unshare(UnshareFlags::NEWNET).context("creating a network namespace")?;
    block_on(async {
        iptables::install(&Rules::sample()).await?;
        match iptables::damage(true).await? {
            Some(damage) => bail!("iptables did not install the rules: {damage}"),
            None => Ok(()),
        }
    })
}
