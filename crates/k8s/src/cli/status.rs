//! `status`: collects the objects that `k8s_core::diagnosis` explains, and prints its findings.

use super::{
    admin::Admin,
    cluster::{self, APPS, CORE, Cluster, Kind, PODS, TIMEOUT},
    controller,
    output::{Format, print, print_json, table},
    sidecars,
};
use anyhow::{Result, anyhow, ensure};
use futures_util::future::{join_all, try_join_all};
use k8s_core::{
    diagnosis::{
        Finding, Log, Severity, datacenter, disks,
        objects::PodOwner,
        pods::{self, Diagnoser},
        release::{self, Component},
        services::Services,
    },
    install::Install,
    resources::{GROUP, KINDS, VERSION},
    sidecar::ADMIN_PORT,
};
use k8s_openapi::api::core::v1::{Event, Namespace, ObjectReference, Pod, Service};
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, LogParams},
};
use serde::{Deserialize as _, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of findings for which a log line is fetched. Further pods usually fail for the same reason.
const LOGS_MAX: usize = 20;
const LOG_BYTES_MAX: i64 = 2048;
/// The label of the Deployments that the controller creates for API gateways.
const API_GATEWAYS: &str = "gateway.consul.hashicorp.com/managed=true";

/// The flags of `status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Explain only this pod, or the pods of the workload of this name
    pod: Option<String>,
    /// Look only at pods and resources in this namespace [default: all; with POD, that of the context]
    #[arg(short, long)]
    namespace: Option<String>,
    /// Look for POD in all namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// The output format
    #[arg(short, long, value_enum, default_value = "table")]
    output: Format,
    #[command(flatten)]
    release: cluster::ReleaseArgs,
    #[command(flatten)]
    cluster: cluster::Args,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    components: Vec<Component>,
    /// Active pods with a proxy.
    mesh_pods: Count,
    /// The count of custom resources. `None` when diagnosing a single pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<Count>,
    /// Whether the findings include those of `praetor doctor`: `yes`, `partly` or `no`.
    datacenter_examined: &'static str,
    findings: Vec<Finding>,
}

/// The output of `-output json`.
#[derive(Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    report: &'a Report,
    healthy: bool,
    release: Value,
}

#[derive(Default, Serialize)]
struct Count {
    ready: usize,
    total: usize,
}

pub(super) async fn run(args: &Args) -> Result<()> {
    let cluster = Cluster::connect(&args.cluster).await?;
    let install = cluster.release(&args.release).await?.install;
    let name = args.pod.as_deref().map(|name| name.rsplit('/').next().unwrap_or(name));
    let namespace = match name {
        Some(_) if !args.all_namespaces => Some(cluster.namespace(args.namespace.as_deref())),
        _ => args.namespace.as_deref(),
    };
    let mut report = Inspection { cluster: &cluster, install: &install, namespace, name }.report().await?;
    let mut seen = BTreeSet::new();
    report.findings.retain(|finding| seen.insert((finding.object.clone(), finding.problem.clone())));
    report.findings.sort_by_key(|finding| finding.severity);
    let with_log = report.findings.iter_mut().filter_map(|f| Some((f.log.as_ref()?, &mut f.last_log_line)));
    join_all(with_log.take(LOGS_MAX).map(async |(log, line)| *line = last_line(&cluster, log).await)).await;

    let errors = report.findings.iter().filter(|finding| finding.severity == Severity::Error).count();
    match args.output {
        Format::Table => print(&render(&install, &report))?,
        Format::Json => {
            let release = json!({
                "name": install.release,
                "namespace": install.namespace,
                "datacenter": install.datacenter,
                "partition": install.partition,
                "image": install.image,
                "acls": install.login.is_some(),
                "tls": install.servers.tls,
            });
            print_json(&json!(Document { report: &report, healthy: errors == 0, release }))?;
        }
    }
    ensure!(errors == 0, "found {errors} problem{}", if errors == 1 { "" } else { "s" });
    Ok(())
}

struct Inspection<'a> {
    cluster: &'a Cluster,
    install: &'a Install,
    namespace: Option<&'a str>,
    /// The pod or workload that the user asked about.
    name: Option<&'a str>,
}

impl Inspection<'_> {
    async fn report(&self) -> Result<Report> {
        let (cluster, all) = (self.cluster, ListParams::default);
        let (workloads, namespaces, mut found, services, warnings) = tokio::try_join!(
            self.workloads(),
            self.namespaces(),
            cluster.list::<Pod>(PODS, self.namespace, all()),
            cluster.list::<Service>(Kind(CORE, "services"), self.namespace, all()),
            cluster.list::<Event>(Kind(CORE, "events"), self.namespace, all().fields("type=Warning")),
        )?;
        let mut report = Report::default();
        report.components.extend(workloads.iter().map(|(kind, workload)| Component::new(kind, workload)));
        report.findings.extend(report.components.iter().filter_map(Component::finding));

        let position = report.components.iter().position(|one| one.component == "connect-injector");
        let injector = position.map(|position| &workloads[position].1);
        let owner = injector.map(PodOwner::deserialize).transpose()?;
        let created = owner.and_then(|owner| owner.metadata.creation_timestamp).map(|time| time.0);
        let mut diagnoser = Diagnoser::new(self.install, created, &namespaces, &warnings)?;
        let (refused, disk_problems, summary) = tokio::join!(
            controller::refused_pods(cluster, self.install),
            controller::disk_problems(cluster, self.install),
            controller::datacenter(cluster, self.install)
        );
        report.findings.extend(disks::findings(disk_problems.as_ref(), &report.components));
        let (name, knows_disks) =
            (&self.install.datacenter, disk_problems.as_ref().is_some_and(|all| !all.is_empty()));
        report.findings.extend(datacenter::findings(summary.as_ref(), name, &report.components, knows_disks));
        report.datacenter_examined =
            summary.map_or("no", |one| if one.is_complete() { "yes" } else { "partly" });
        if let Some(uids) = refused {
            diagnoser.set_refused(uids);
        }
        let exact = found.iter().any(|pod| pod.metadata.name.as_deref() == self.name);
        found.retain(|pod| match self.name {
            Some(name) if exact => pod.name_any() == name,
            Some(name) => {
                pods::is_active(pod)
                    && pod.owner_references().iter().any(|o| is_named(&o.kind, &o.name, name))
            }
            None => true,
        });
        let blocked = if exact { Vec::new() } else { self.blocked_workloads(&diagnoser).await? };
        if let Some(name) = self.name {
            let location = self
                .namespace
                .map_or("any namespace".to_owned(), |namespace| format!("namespace {namespace}"));
            ensure!(
                !found.is_empty() || !blocked.is_empty(),
                "no pod {name}, and no pods of a workload {name}, in {location}"
            );
        }
        report.findings.extend(blocked);
        report.findings.extend(found.iter().flat_map(|pod| diagnoser.pod(pod, self.name.is_some())));

        found.retain(|pod| pods::is_active(pod) && pods::proxy_kind(pod).is_some());
        report.mesh_pods =
            Count { ready: found.iter().filter(|pod| pods::is_ready(pod)).count(), total: found.len() };
        let services = Services::new(self.install, services);
        // The warning about headless Services needs the ServiceDefaults and ProxyDefaults of all namespaces.
        // Skip it if the user cannot list them.
        let defaults =
            tokio::try_join!(self.custom("servicedefaults", None), self.custom("proxydefaults", None));
        for pod in &found {
            if let Ok((of_services, of_proxies)) = &defaults {
                report.findings.extend(services.undialable(pod, of_services, of_proxies));
            }
            report.findings.extend(services.bypassed_ports(pod));
            report.findings.extend(services.changed_fields(pod));
            report.findings.extend(services.kubelet_requests(pod));
        }
        report.findings.extend(services.partial_selectors(&found));
        report.findings.extend(sidecars::problems(cluster, &diagnoser, injector, &found).await);
        if self.name.is_none() {
            self.resources(&mut report).await?;
        }
        report.findings.extend(self.ingress_gateways(&found).await?);
        Ok(report)
    }

    /// Returns the release's workloads with their kinds. Includes API gateways unless a single pod is being diagnosed.
    async fn workloads(&self) -> Result<Vec<(&'static str, Value)>> {
        let (own, release) =
            (Some(self.install.namespace.as_str()), format!("component,release={}", self.install.release));
        let mut queries = vec![
            ("StatefulSet", "statefulsets", own, release.as_str()),
            ("DaemonSet", "daemonsets", own, &release),
            ("Deployment", "deployments", own, &release),
        ];
        queries.extend(self.name.is_none().then_some((
            "Deployment",
            "deployments",
            self.namespace,
            API_GATEWAYS,
        )));
        let mut workloads = Vec::<(_, Value)>::new();
        for (kind, plural, namespace, labels) in queries {
            let listed = self
                .cluster
                .list(Kind(APPS, plural), namespace, ListParams::default().labels(labels))
                .await?;
            workloads.extend(listed.into_iter().map(|workload| (kind, workload)));
        }
        Ok(workloads)
    }

    async fn namespaces(&self) -> Result<Vec<Namespace>> {
        let kind = Kind(CORE, "namespaces");
        match self.namespace {
            Some(name) => Ok(vec![
                self.cluster.find(kind, None, name).await?.ok_or_else(|| anyhow!("no namespace {name}"))?,
            ]),
            None => self.cluster.list(kind, None, ListParams::default()).await,
        }
    }

    async fn blocked_workloads(&self, diagnoser: &Diagnoser<'_>) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for event in diagnoser.failed_creations() {
            let ObjectReference { kind: Some(kind), name: Some(name), namespace, .. } =
                &event.involved_object
            else {
                continue;
            };
            let resource = match kind.as_str() {
                "ReplicaSet" => Kind(APPS, "replicasets"),
                "StatefulSet" => Kind(APPS, "statefulsets"),
                "DaemonSet" => Kind(APPS, "daemonsets"),
                "Job" => Kind("/apis/batch/v1", "jobs"),
                _ => continue,
            };
            if self.name.is_none_or(|wanted| is_named(kind, name, wanted))
                && let Some(workload) = self.cluster.find(resource, namespace.as_deref(), name).await?
            {
                findings.extend(diagnoser.workload(event, &workload, self.name.is_some()));
            }
        }
        Ok(findings)
    }

    async fn custom<T: DeserializeOwned>(&self, plural: &str, namespace: Option<&str>) -> Result<Vec<T>> {
        self.cluster
            .list(Kind(&format!("/apis/{GROUP}/{VERSION}"), plural), namespace, ListParams::default())
            .await
    }

    async fn resources(&self, report: &mut Report) -> Result<()> {
        let kinds: Vec<_> =
            KINDS.iter().filter(|kind| kind.namespaced() || self.namespace.is_none()).collect();
        let lists = try_join_all(kinds.iter().map(|kind| self.custom(kind.plural, self.namespace))).await?;
        let count = report.resources.insert(Count::default());
        for (kind, resources) in kinds.iter().zip(lists) {
            let findings: Vec<_> =
                resources.iter().filter_map(|one| release::resource(kind.kind, one)).collect();
            count.total += resources.len();
            count.ready += resources.len() - findings.len();
            report.findings.extend(findings);
        }
        Ok(())
    }

    /// Checks the ports of ingress gateways. Listeners are read from Envoy, to cover config entries that have no custom resource.
    async fn ingress_gateways(&self, found: &[Pod]) -> Result<Vec<Finding>> {
        let gateways = found
            .iter()
            .filter(|pod| pods::proxy_kind(pod) == Some("ingress-gateway") && pods::is_ready(pod));
        let gateways: BTreeMap<_, _> =
            gateways.map(|pod| ((pod.namespace(), release::gateway_name(pod)), pod)).collect();
        let mut findings = Vec::new();
        for ((namespace, _), pod) in gateways {
            let services = self
                .cluster
                .list(Kind(CORE, "services"), namespace.as_deref(), ListParams::default())
                .await?;
            let mut listeners =
                match (Admin { cluster: self.cluster, pod, port: ADMIN_PORT }).listener_ports().await {
                    Ok(ports) => ports,
                    Err(error) => {
                        findings.push(release::unknown_listeners(pod, &format!("{error:#}")));
                        Default::default()
                    }
                };
            if listeners.is_empty() {
                listeners =
                    release::declared_listeners(pod, &self.custom("ingressgateways", self.namespace).await?);
            }
            findings.extend(release::ingress_ports(pod, &services, &listeners));
        }
        Ok(findings)
    }
}

/// Whether the pod owner with this `kind` and `name` is the workload `wanted`, or is a ReplicaSet or Job that `wanted` generated.
fn is_named(kind: &str, name: &str, wanted: &str) -> bool {
    let parent =
        name.rsplit_once('-').map(|(parent, _)| parent).filter(|_| matches!(kind, "ReplicaSet" | "Job"));
    name == wanted || parent == Some(wanted)
}

async fn last_line(cluster: &Cluster, log: &Log) -> Option<String> {
    let params = LogParams {
        container: Some(log.container.clone()),
        tail_lines: Some(1),
        limit_bytes: Some(LOG_BYTES_MAX),
        ..LogParams::default()
    };
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), &log.namespace);
    let text = tokio::time::timeout(TIMEOUT, pods.logs(&log.pod, &params)).await.ok()?.ok()?;
    Some(text.trim().to_owned()).filter(|line| !line.is_empty())
}

fn render(install: &Install, report: &Report) -> String {
    let on = |enabled| if enabled { "on" } else { "off" };
    let mut text = format!(
        "Release {}/{}: image {}, datacenter {}, partition {}, ACLs {}, TLS {}\n\n",
        install.namespace,
        install.release,
        install.image,
        install.datacenter,
        install.partition,
        on(install.login.is_some()),
        on(install.servers.tls),
    );
    let rows = report
        .components
        .iter()
        .map(|c| vec![c.component.clone(), format!("{}/{}", c.ready, c.desired), c.object.clone()]);
    text += &table(&["COMPONENT", "READY", "OBJECT"], rows);
    text += &format!("\nMesh pods ready: {}/{}\n", report.mesh_pods.ready, report.mesh_pods.total);
    text.extend(
        report
            .resources
            .iter()
            .map(|count| format!("Custom resources synced: {}/{}\n", count.ready, count.total)),
    );
    text += &format!("Datacenter examined: {}", report.datacenter_examined);
    text += if report.datacenter_examined == "yes" { "\n" } else { "; run `praetor doctor`\n" };
    for finding in &report.findings {
        text += &format!("\n{:?}: {}\n  {}\n", finding.severity, finding.object, finding.problem);
        text.extend(finding.last_log_line.iter().map(|line| format!("  Last log line: {line}\n")));
        text += &format!("  Remedy: {}\n", finding.remedy);
    }
    if report.findings.is_empty() {
        text += "\nNo problems found.\n";
    }
    text
}
