//! `proxy list`, `proxy read`, `proxy stats` and `proxy log`.

use super::{
    admin::Admin,
    cluster::{self, Cluster, PODS},
    output::{Format, print, print_json, table, warn},
};
use anyhow::{Context as _, Result, ensure};
use http::Method;
use k8s_core::{
    annotations::{MANAGED_BY, MANAGER, key},
    diagnosis::{
        envoy::{Filter, Summary},
        pods,
    },
};
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt as _, api::ListParams};
use serde_json::{Map, Value, json};

const LOG_LEVELS: [&str; 8] = ["trace", "debug", "info", "warning", "warn", "error", "critical", "off"];

/// The flags of `proxy`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    /// The Kubernetes namespace [default: that of the context]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    cluster: cluster::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the pods that run a sidecar or a gateway
    List {
        /// List all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        /// The output format
        #[arg(short, long, value_enum, default_value = "table")]
        output: Format,
    },
    /// Show the configuration of a pod's proxy, without tokens and private keys
    Read(Read),
    /// Show the statistics of a pod's proxy
    Stats {
        /// The pod
        pod: String,
    },
    /// Show or change the log levels of a pod's proxy
    Log {
        /// The pod
        pod: String,
        /// The level of all loggers, or a comma-separated list of LOGGER:LEVEL
        #[arg(short, long, value_name = "[LOGGER:]LEVEL", value_parser = log_query)]
        update_level: Option<String>,
        /// Set all loggers to info
        #[arg(short, long, conflicts_with = "update_level")]
        reset: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Read {
    /// The pod
    pod: String,
    /// Show clusters
    #[arg(long)]
    clusters: bool,
    /// Show endpoints
    #[arg(long)]
    endpoints: bool,
    /// Show listeners
    #[arg(long)]
    listeners: bool,
    /// Show routes
    #[arg(long)]
    routes: bool,
    /// Show the names of secrets
    #[arg(long)]
    secrets: bool,
    /// Only clusters, and their endpoints, whose full name contains this
    #[arg(long, value_name = "TEXT")]
    fqdn: Option<String>,
    /// Only clusters, endpoints and listeners whose address contains this
    #[arg(long, value_name = "TEXT")]
    address: Option<String>,
    /// Only clusters, endpoints and listeners with this port
    #[arg(long)]
    port: Option<u16>,
    /// The output format; raw is the proxy's whole config dump
    #[arg(short, long, value_enum, default_value = "table")]
    output: ReadFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum ReadFormat {
    Table,
    Json,
    Raw,
}

pub(super) async fn run(args: Args) -> Result<()> {
    let cluster = Cluster::connect(&args.cluster).await?;
    let namespace = cluster.namespace(args.namespace.as_deref());
    match args.command {
        Command::List { all_namespaces, output } => {
            list(&cluster, (!all_namespaces).then_some(namespace), output).await
        }
        Command::Read(args) => read(&cluster, namespace, &args).await,
        Command::Stats { pod } => relay(&cluster, namespace, &pod, Method::GET, "/stats").await,
        Command::Log { pod, update_level, reset } => {
            let query = if reset { "?level=info".to_owned() } else { update_level.unwrap_or_default() };
            if !query.is_empty() {
                // Change the levels first and list them in a second request,
                // because some Envoy versions do not list them in response to a change.
                let found = running_pod(&cluster, namespace, &pod).await?;
                for (_, port) in pods::admin_ports(&found) {
                    Admin { cluster: &cluster, pod: &found, port }
                        .request(Method::POST, &format!("/logging{query}"))
                        .await?;
                }
            }
            relay(&cluster, namespace, &pod, Method::POST, "/logging").await
        }
    }
}

/// Converts the value of `-update-level` into a query string for Envoy's `/logging` endpoint.
fn log_query(value: &str) -> Result<String, String> {
    let per_logger = value.contains([':', ',']);
    for item in value.split(',') {
        let (logger, level) = item.split_once(':').unwrap_or(("", item));
        if !LOG_LEVELS.contains(&level) {
            return Err(format!("{level:?} is not one of {}", LOG_LEVELS.join(", ")));
        }
        if per_logger
            && (logger.is_empty() || !logger.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_'))
        {
            return Err(format!("{item:?} is not LOGGER:LEVEL"));
        }
    }
    Ok(format!("?{}={value}", if per_logger { "paths" } else { "level" }))
}

async fn list(cluster: &Cluster, namespace: Option<&str>, output: Format) -> Result<()> {
    let selector = ListParams::default().labels(&format!("{}={MANAGER}", key(MANAGED_BY)));
    let found: Vec<Pod> = cluster.list(PODS, namespace, selector).await?;
    let proxies = found.iter().map(|pod| {
        (
            pod.namespace().unwrap_or_default(),
            pod.name_any(),
            pods::proxy_kind(pod).unwrap_or_default(),
            pods::is_ready(pod),
        )
    });
    match (output, namespace) {
        (Format::Json, _) => print_json(
            &proxies.map(|(namespace, name, kind, ready)| json!({ "namespace": namespace, "name": name, "type": kind, "ready": ready })).collect(),
        ),
        (_, Some(namespace)) if found.is_empty() => print(&format!("No proxies in namespace {namespace}. Use -A for all namespaces.")),
        (_, None) if found.is_empty() => print("No proxies in any namespace."),
        _ => {
            let rows = proxies.map(|(namespace, name, kind, ready)| vec![namespace, name, kind.to_owned(), ready.to_string()]);
            print(&table(&["NAMESPACE", "NAME", "TYPE", "READY"], rows))
        }
    }
}

async fn running_pod(cluster: &Cluster, namespace: &str, name: &str) -> Result<Pod> {
    let pod = cluster.get(PODS, Some(namespace), name).await?;
    let pod = pod.with_context(|| {
        format!("no pod {name} in namespace {namespace}; see `praetor k8s proxy list -A`")
    })?;
    let hint = format!("see `praetor k8s status {name} -n {namespace}`");
    let pod: Pod = serde_json::from_value(pod)?;
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Unknown");
    ensure!(pods::proxy_kind(&pod).is_some(), "pod {name} has no proxy; {hint}");
    ensure!(matches!(phase, "Running" | "Pending"), "pod {name} is not running: {phase}");
    ensure!(
        pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()),
        "pod {name} has not started; {hint}"
    );
    Ok(pod)
}

/// Sends an admin API request to each proxy in the pod, and prints the responses.
async fn relay(cluster: &Cluster, namespace: &str, name: &str, method: Method, path: &str) -> Result<()> {
    let pod = running_pod(cluster, namespace, name).await?;
    let proxies = pods::admin_ports(&pod);
    for (proxy, port) in &proxies {
        let response = Admin { cluster, pod: &pod, port: *port }.request(method.clone(), path).await?;
        print(&if proxies.len() > 1 { format!("==> {proxy}\n{response}") } else { response })?;
    }
    Ok(())
}

async fn read(cluster: &Cluster, namespace: &str, args: &Read) -> Result<()> {
    let sections = [
        ("clusters", args.clusters),
        ("endpoints", args.endpoints),
        ("listeners", args.listeners),
        ("routes", args.routes),
        ("secrets", args.secrets),
    ];
    let all = sections.iter().all(|(_, chosen)| !chosen);
    let sections: Vec<_> =
        sections.iter().filter(|(_, chosen)| all || *chosen).map(|(name, _)| *name).collect();
    let filter = Filter { fqdn: args.fqdn.clone(), address: args.address.clone(), port: args.port };
    let unfiltered = all && filter.fqdn.is_none() && filter.address.is_none() && filter.port.is_none();
    ensure!(unfiltered || args.output != ReadFormat::Raw, "-output raw cannot be filtered; use -output json");

    let pod = running_pod(cluster, namespace, &args.pod).await?;
    let (mut documents, mut tables) = (Map::new(), String::new());
    for (proxy, port) in pods::admin_ports(&pod) {
        let dump = Admin { cluster, pod: &pod, port }.config_dump().await?;
        let mut summary = Summary::new(&dump);
        summary.retain(&filter);
        if summary.skipped > 0 && args.output != ReadFormat::Raw {
            warn(&format!(
                "{} parts of the configuration of {proxy} cannot be decoded and are left out; use -output raw to see them",
                summary.skipped
            ));
        }
        match args.output {
            ReadFormat::Raw => drop(documents.insert(proxy, dump)),
            ReadFormat::Json => {
                let mut summary = serde_json::to_value(&summary)?;
                documents.insert(proxy, sections.iter().map(|name| (*name, summary[name].take())).collect());
            }
            ReadFormat::Table => {
                tables += &format!("Envoy configuration of {proxy} in namespace {namespace}\n\n");
                tables.extend(sections.iter().map(|name| section(&summary, name)));
            }
        }
    }
    if args.output == ReadFormat::Table { print(&tables) } else { print_json(&Value::Object(documents)) }
}

fn section(summary: &Summary, name: &str) -> String {
    match name {
        "clusters" => {
            let header = ["NAME", "FQDN", "ENDPOINTS", "TYPE", "LAST UPDATED"];
            titled(name, &header, &summary.clusters, |c| {
                row([&c.name, &c.fqdn, &c.endpoints.join("\n"), &c.kind, &c.last_updated])
            })
        }
        "endpoints" => titled(name, &["ADDRESS", "CLUSTER", "WEIGHT", "STATUS"], &summary.endpoints, |e| {
            row([&e.address, &e.cluster, &e.weight.to_string(), &e.status])
        }),
        "listeners" => {
            titled(name, &["NAME", "ADDRESS", "DIRECTION", "FILTER CHAINS"], &summary.listeners, |l| {
                let chains =
                    l.filter_chains.iter().map(|c| format!("{}: {}", c.matches, c.filters.join(", ")));
                let lines: Vec<_> =
                    chains.chain(l.rejected.iter().map(|why| format!("REJECTED: {why}"))).collect();
                row([&l.name, &l.address, &l.direction, &lines.join("\n")])
            })
        }
        "routes" => titled(name, &["NAME", "DOMAINS", "MATCH", "DESTINATION"], &summary.routes, |r| {
            row([&r.name, &r.domains.join("\n"), &r.matches, &r.destinations.join("\n")])
        }),
        _ => titled(name, &["NAME", "STATUS", "LAST UPDATED"], &summary.secrets, |s| {
            row([&s.name, s.status, &s.last_updated])
        }),
    }
}

/// The title with the number of items, and their table unless there are none.
fn titled<T>(title: &str, header: &[&str], items: &[T], to_row: impl Fn(&T) -> Vec<String>) -> String {
    let rows = if items.is_empty() { String::new() } else { table(header, items.iter().map(to_row)) };
    format!("==> {title} ({})\n{rows}\n", items.len())
}

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).into()
}

#[cfg(test)]
mod tests {
    use super::log_query;

    #[test]
    fn log_levels_are_validated() {
        assert_eq!(log_query("debug").unwrap(), "?level=debug");
        assert_eq!(log_query("http:debug,rbac:trace").unwrap(), "?paths=http:debug,rbac:trace");
        for bad in ["loud", "http:", "debug,http:info", "a&b:info"] {
            assert!(log_query(bad).is_err(), "{bad}");
        }
    }
}
