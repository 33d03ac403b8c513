//! `recover`: restarts the server with the most recent data as the only voter.
//!
//! Commands run inside the servers' containers, which have the CA and a token, so no secret leaves the cluster.

use super::{
    cluster::{self, APPS, Cluster, Kind, PODS, TIMEOUT},
    output::{print, table},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures_util::future::join_all;
use k8s_core::{
    diagnosis::pods,
    install::Install,
    recovery::{CONTAINER, Plan, Raft, Server, address, ordinals_beyond},
};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod},
};
use kube::{Api, api::AttachParams};
use std::time::Duration;
use tokio::{
    io::AsyncReadExt as _,
    time::{Instant, sleep, timeout},
};

/// Prints a server's state. The read is linearizable, so it succeeds only with a quorum.
/// A server of a secondary datacenter has the replication token instead of the management token.
const INFO: &str = r#"
for token in /consul/secrets/replication /consul/secrets/initial_management; do
  [ ! -e $token ] || export CONSUL_HTTP_TOKEN="$(cat $token)"
done
praetor kv get -keys quorum-probe/ >/dev/null 2>&1 && quorum=true || quorum=false
praetor info
echo "quorum = $quorum"
echo "node_id = $(cat /consul/data/node-id)""#;
/// Lets the chart's start script set the data aside once the server has learned of the recovery and stopped.
const REJOIN: &str = ": >/consul/data/raft/rejoin";
/// Writes `$0` as `peers.json` and ends the agent. The kubelet starts it again in the same pod, so its address stays.
const RESTART: &str = r#"
cd /consul/data/raft
printf %s "$0" >peers.new
rm -f rejoin
mv peers.new peers.json
kill 1"#;

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// The kubelet may delay the restart of a container by up to five minutes.
const RESTART_TIMEOUT: Duration = Duration::from_secs(420);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The flags of `recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Server pods that do not answer and will not return with their volumes
    #[arg(long, value_name = "POD,...", value_delimiter = ',')]
    lost: Vec<String>,
    /// Show the servers and the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    release: cluster::ReleaseArgs,
    #[command(flatten)]
    cluster: cluster::Args,
}

pub(super) async fn run(args: &Args) -> Result<()> {
    let cluster = Cluster::connect(&args.cluster).await?;
    let install = cluster.release(&args.release).await?.install;
    let mut servers = Servers::find(&cluster, &install).await?;
    let mut found = servers.ask(&servers.names).await?;
    let stopped = servers.volumes_without_pods(&found).await?;
    servers.names.extend(stopped.iter().map(|server| server.name.clone()));
    found.extend(stopped);
    print(&table(&["SERVER", "STATE"], found.iter().map(|one| vec![one.name.clone(), one.state()])))?;
    let plan = Plan::new(&found, &args.lost).context("nothing was changed")?;
    print(&format!("\n{plan}"))?;
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        print("Type yes to continue:")?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        ensure!(answer.trim() == "yes", "nothing was changed");
        let now =
            Plan::new(&servers.ask(&servers.names).await?, &args.lost).context("nothing was changed")?;
        ensure!(
            now.agrees_with(&plan),
            "nothing was changed: the servers' state has changed; run the command again"
        );
    }
    servers.recover(&plan).await?;
    // The StatefulSet may recreate a claim so soon that kubectl would wait for the new one to go.
    for name in &plan.silent {
        let (namespace, claim) = (&install.namespace, &servers.claim);
        print(&format!(
            "Replace {name} with an empty server: kubectl delete --wait=false -n {namespace} pvc/{claim}-{name} pod/{name}"
        ))?;
    }
    if !plan.silent.is_empty() {
        print(
            "A pod on a lost node stays Terminating until you delete that Node. Make sure first that the machine is off.",
        )?;
    }
    Ok(())
}

/// The pods of the servers' StatefulSet.
struct Servers<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
    /// The name of the StatefulSet.
    set: String,
    names: Vec<String>,
    /// The prefix of the names of their PersistentVolumeClaims.
    claim: String,
}

impl<'a> Servers<'a> {
    async fn find(cluster: &'a Cluster, install: &'a Install) -> Result<Self> {
        let (namespace, name) = (install.namespace.as_str(), format!("{}-server", install.full_name));
        let set: Option<StatefulSet> =
            cluster.find(Kind(APPS, "statefulsets"), Some(namespace), &name).await?;
        let spec = set.and_then(|set| set.spec).context(
            "the release has no servers; recover external ones with `praetor operator recover` on their hosts",
        )?;
        let names = (0..spec.replicas.unwrap_or(1)).map(|number| format!("{name}-{number}")).collect();
        let claim = spec.volume_claim_templates.into_iter().flatten().find_map(|claim| claim.metadata.name);
        Ok(Self {
            cluster,
            namespace,
            set: name,
            names,
            claim: claim.context("the servers have no volumes")?,
        })
    }

    /// The voters that have a volume but are beyond the number of replicas. They may hold the latest writes, or form a quorum later.
    async fn volumes_without_pods(&self, found: &[Server]) -> Result<Vec<Server>> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.cluster.client.clone(), self.namespace);
        let mut stopped = Vec::new();
        for number in ordinals_beyond(found) {
            let name = format!("{}-{number}", self.set);
            let claim = format!("{}-{name}", self.claim);
            let answer =
                timeout(TIMEOUT, claims.get_opt(&claim)).await.context("Kubernetes does not respond")?;
            if answer.with_context(|| format!("reading the claim {claim}"))?.is_some() {
                let why =
                    format!("it has a volume, but starts only with server.replicas={} or more", number + 1);
                stopped.push(Server { name, ready: false, raft: Err(why) });
            }
        }
        Ok(stopped)
    }

    async fn recover(&self, plan: &Plan) -> Result<()> {
        let survivor = &plan.survivor;
        let pod = self.pod(survivor).await?;
        let address = pod.as_ref().and_then(address).with_context(|| format!("{survivor} has no address"))?;
        for name in &plan.left_out {
            self.exec(name, REJOIN, "sh").await.with_context(|| format!("preparing {name}"))?;
        }
        self.exec(survivor, RESTART, &plan.peers(address)).await.with_context(|| {
            format!("restarting {survivor}; the recovery may have begun, so run the command again to see")
        })?;
        self.wait(std::slice::from_ref(survivor)).await?;
        print(&format!("{survivor} is the leader."))?;
        let answering: Vec<_> =
            self.names.iter().filter(|name| !plan.silent.contains(name)).cloned().collect();
        self.wait(&answering).await?;
        print(&format!("Recovered: {} of {} servers vote.", answering.len(), self.names.len()))
    }

    /// Waits until each of these servers has a quorum and a vote.
    async fn wait(&self, names: &[String]) -> Result<()> {
        let deadline = Instant::now() + RESTART_TIMEOUT;
        let has_joined = |server: &Server| server.raft.as_ref().is_ok_and(|r| r.has_quorum && r.votes());
        while let Some(late) = self.ask(names).await?.into_iter().find(|server| !has_joined(server)) {
            ensure!(
                Instant::now() < deadline,
                "{} has no leader or no vote yet ({}); see its log",
                late.name,
                late.state()
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn pod(&self, name: &str) -> Result<Option<Pod>> {
        self.cluster.find(PODS, Some(self.namespace), name).await
    }

    async fn ask(&self, names: &[String]) -> Result<Vec<Server>> {
        let one = async |name: &String| {
            let pod = self.pod(name).await?;
            let raft = async {
                ensure!(pod.is_some(), "the pod does not exist");
                Raft::parse(&self.exec(name, INFO, "sh").await?)
                    .context("`praetor info` lacks the Raft state")
            };
            let raft = raft.await.map_err(|error| format!("{error:#}"));
            Ok(Server { name: name.clone(), ready: pod.as_ref().is_some_and(pods::is_ready), raft })
        };
        join_all(names.iter().map(one)).await.into_iter().collect()
    }

    /// Runs a shell script in a server's container, with `argument` as `$0`, and returns its output.
    async fn exec(&self, pod: &str, script: &str, argument: &str) -> Result<String> {
        let pods = Api::<Pod>::namespaced(self.cluster.client.clone(), self.namespace);
        let script = format!("exec 2>&1\n{script}");
        let run = async {
            let params = AttachParams::default().container(CONTAINER).stderr(false);
            let mut process =
                pods.exec(pod, ["/bin/sh", "-ec", &script, argument], &params).await.map_err(|error| {
                    match error {
                        kube::Error::Api(status) => anyhow!("Kubernetes: {}", status.message),
                        error => anyhow!("cannot run a command in the pod: {error}"),
                    }
                })?;
            let (stdout, status) = process.stdout().zip(process.take_status()).context("no output stream")?;
            let mut output = String::new();
            stdout.take(OUTPUT_BYTES_MAX).read_to_string(&mut output).await?;
            let status = status.await.context("the connection was closed")?;
            if status.status.as_deref() != Some("Success") {
                bail!("{}", output.lines().next_back().or(status.message.as_deref()).unwrap_or_default());
            }
            Ok(output)
        };
        timeout(TIMEOUT, run).await.context("the pod does not respond")?
    }
}
