//! Runs before a server's pod stops. Lowering `server.replicas` removes several pods at once and restarts another, so those that are removed
//! must leave the Raft configuration while the others still vote.

use anyhow::{Context as _, Result};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::Api;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long Kubernetes may take to answer. Without an answer, the server keeps its vote.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a server that stays waits for those that leave. It ends within the pod's grace period of 30 s.
const LEAVERS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The flags of `server-stop`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The server's pod
    pod: String,
}

/// Prints `leave` if the pod will not return.
#[expect(clippy::print_stdout, reason = "the answer for the pod's preStop hook")]
pub(crate) async fn run(args: Args) -> Result<()> {
    let (set, ordinal) = args.pod.rsplit_once('-').context("the pod's name has no ordinal")?;
    let ordinal: i32 = ordinal.parse().context("the pod's ordinal")?;
    let api = Api::<StatefulSet>::default_namespaced(crate::kubernetes::client().await?);
    let counts = async || {
        let scale = timeout(ANSWER_TIMEOUT, api.get_scale(set)).await??;
        let wanted = scale.spec.and_then(|spec| spec.replicas).unwrap_or(0);
        anyhow::Ok((wanted, scale.status.map_or(0, |status| status.replicas)))
    };
    let decided = async {
        loop {
            let (wanted, present) = counts().await?;
            // With no replicas, the datacenter is only paused.
            if wanted == 0 || present <= wanted && ordinal < wanted {
                return anyhow::Ok(false);
            }
            if ordinal >= wanted {
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(LEAVERS_TIMEOUT, decided).await?? {
        println!("leave");
    }
    Ok(())
}
