//! Loads one server as a large datacenter would. This process simulates every client agent over the RPC protocol.
//!
//! Gossip and Raft replication are not measured.

mod client;
mod server;

use crate::{cpu, options::positive};
use anyhow::{Context, Result, bail, ensure};
use client::{Client, INSTANCES, Progress, Subject};
use runtime::{Shutdown, Tasks};
use server::Server;
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// Maximum number of clients that concurrently connect and register, or start their queries.
const STARTING_MAX: usize = 100;
/// Timeout of each step.
const LIMIT: Duration = Duration::from_secs(120);
/// Number of measured changes to a service with few watchers.
const SMALL_CHANGES: usize = 21;
/// Number of measured changes to a service or key that every client watches.
const LARGE_CHANGES: usize = 3;

struct Options {
    ours: PathBuf,
    sizes: Vec<usize>,
    /// The length of the steady-state period over which CPU time is measured.
    steady: Duration,
}

fn options(mut args: impl Iterator<Item = String>) -> Result<Options> {
    let ours = std::env::current_exe()?.with_file_name("praetor");
    let mut out = Options { ours, sizes: vec![1000, 5000, 10_000], steady: Duration::from_secs(60) };
    while let Some(flag) = args.next() {
        let value = args.next().with_context(|| format!("{flag} needs a value"))?;
        match flag.as_str() {
            "--ours" => out.ours = value.into(),
            "--nodes" => {
                out.sizes = value.split(',').map(|size| positive(&flag, size)).collect::<Result<_>>()?;
            }
            "--seconds" => out.steady = Duration::from_secs(positive(&flag, &value)?),
            _ => bail!("unknown flag {flag}; nodes accepts --ours, --nodes and --seconds"),
        }
    }
    out.ours = out.ours.canonicalize().with_context(|| out.ours.display().to_string())?;
    ensure!(
        out.sizes.iter().all(|n| n % INSTANCES == 0 && (2 * INSTANCES..=60_000).contains(n)),
        "--nodes takes multiples of {INSTANCES} from {} to 60000",
        2 * INSTANCES
    );
    Ok(out)
}

/// Measures each datacenter size with a new server, and prints the results as Markdown.
pub fn run(args: impl Iterator<Item = String>) -> Result<()> {
    let options = options(args)?;
    cpu::pin_self(1)?;
    let mut columns = Vec::new();
    for nodes in &options.sizes {
        let server = Server::start(&options.ours, *nodes)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        columns.push(runtime.block_on(measure(&server, *nodes, options.steady))?);
    }
    println!("# One server under the load of many nodes\n\n{}", client::DESCRIPTION);
    println!(
        "CPU time is measured for {} s. The server runs on one core, and all clients on another.\n",
        options.steady.as_secs()
    );
    let sizes: Vec<String> = options.sizes.iter().map(|n| format!("{n} nodes")).collect();
    println!("| figure | {} |\n|---|{}", sizes.join(" | "), "--:|".repeat(sizes.len()));
    for (row, (name, _)) in columns.first().into_iter().flatten().enumerate() {
        let values: Vec<&str> = columns.iter().map(|column| column[row].1.as_str()).collect();
        println!("| {name} | {} |", values.join(" | "));
    }
    Ok(())
}

/// The clients and their tasks. The failure of any task fails the run.
struct Load {
    clients: Vec<Arc<Client>>,
    progress: Arc<Progress>,
    running: JoinSet<Result<()>>,
}

impl Load {
    /// Runs `step` for every client, a limited number at a time.
    async fn each<F>(&self, step: impl Fn(Arc<Client>) -> F) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let mut steps = JoinSet::new();
        for client in &self.clients {
            if steps.len() >= STARTING_MAX {
                steps.join_next().await.context("no step is running")???;
            }
            steps.spawn(step(client.clone()));
        }
        steps.join_all().await.into_iter().collect()
    }

    /// Waits for `work`, unless a client fails first.
    async fn during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            Some(ended) = self.running.join_next() => Err(ended?.err().context("a client stopped")?),
            done = work => done,
        }
    }

    /// Writes to each watched object in turn. Returns the median and maximum delay until the last watcher sees the write.
    async fn changes(&mut self, server: &Server, subjects: impl Iterator<Item = Subject>) -> Result<String> {
        let (mut times, queries) = (Vec::new(), self.clients.iter().flat_map(|c| c.subjects()).count());
        for subject in subjects {
            let (progress, writer) = (self.progress.clone(), self.clients[subject.writer()].clone());
            let (watchers, round) = (subject.watchers(self.clients.len()), progress.next_round());
            let change = async {
                let begun = Instant::now();
                writer.change(subject, round).await?;
                progress.reached(watchers, LIMIT).await?;
                let time = begun.elapsed();
                server.waiting(queries, LIMIT).await?;
                Ok(time.as_secs_f64() * 1e3)
            };
            times.push(self.during(change).await?);
        }
        times.sort_by(f64::total_cmp);
        Ok(format!("{:.1}; {:.1}", times[times.len() / 2], times[times.len() - 1]))
    }
}

async fn measure(server: &Server, nodes: usize, steady: Duration) -> Result<Vec<(&'static str, String)>> {
    let (pid, tasks, progress) =
        (server.agent.pid(), Tasks::new(Shutdown::new()), Arc::new(Progress::default()));
    let clients = (0..nodes).map(|i| Arc::new(Client::new(i, nodes, server, &tasks))).collect();
    let mut load = Load { clients, progress: progress.clone(), running: JoinSet::new() };
    let mut rows = Vec::new();
    let memory = || cpu::private_mib(pid).map(|mib| format!("{mib:.0}"));

    let begun = Instant::now();
    load.each(|client| async move { client.register().await }).await?;
    rows.push(("s until all are connected and registered", format!("{:.1}", begun.elapsed().as_secs_f64())));
    rows.push(("private memory without blocking queries, MiB", memory()?));

    progress.next_round();
    let mut queries = 0;
    for wave in load.clients.clone().chunks(STARTING_MAX) {
        for client in wave {
            for subject in client.subjects() {
                load.running.spawn(client.clone().watch(subject, progress.clone()));
                queries += 1;
            }
        }
        load.during(progress.reached(queries, LIMIT)).await?;
    }
    for client in &load.clients {
        for chore in client.chores() {
            load.running.spawn(client.clone().repeat(chore));
        }
    }
    rows.push(("blocking queries", queries.to_string()));

    let pause = async |time| {
        tokio::time::sleep(time).await;
        Ok(())
    };
    load.during(pause(Duration::from_secs(1))).await?;
    let (begun, busy) = (Instant::now(), cpu::cpu_time(pid)?);
    load.during(pause(steady)).await?;
    let share = (cpu::cpu_time(pid)? - busy).as_secs_f64() / begun.elapsed().as_secs_f64();
    rows.push(("CPU, % of a core", format!("{:.1}", share * 100.0)));
    rows.push(("private memory, MiB", memory()?));
    rows.push(("file descriptors", std::fs::read_dir(format!("/proc/{pid}/fd"))?.count().to_string()));

    let groups = nodes / INSTANCES;
    let few = (0..SMALL_CHANGES).map(|n| Subject::Service { group: 1 + n % (groups - 1), slot: 0 });
    rows.push((
        "ms until a failed check reaches 20 watchers: median; maximum",
        load.changes(server, few).await?,
    ));
    for (subject, time, cost) in [
        (Subject::POPULAR, "ms until a failed check reaches all nodes: median; maximum", "CPU ms of that"),
        (Subject::Key, "ms until a KV write reaches all nodes: median; maximum", "CPU ms of that"),
    ] {
        let busy = cpu::cpu_time(pid)?;
        rows.push((time, load.changes(server, std::iter::repeat_n(subject, LARGE_CHANGES)).await?));
        rows.push((cost, ((cpu::cpu_time(pid)? - busy).as_millis() / LARGE_CHANGES as u128).to_string()));
    }
    rows.push(("private memory after these changes, MiB", memory()?));
    rows.push(("peak resident memory, MiB", format!("{:.0}", cpu::peak_mib(pid)?)));
    Ok(rows)
}
