//! The command: `cargo run -p jepsen-lite -- --workload kv --nemesis partition --time 30s`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser, Subcommand};
use faults::Fault;
use jepsen_lite::{
    attack::{Attempt, Capabilities, attack},
    catches,
    cluster::Setup,
    exit::{self, Conclusion, Goal},
    history,
    nemesis::{Mix, Nemesis},
    overload, peering, report,
    run::Plan,
    scenario::Scenario,
    soak::Soak,
    upgrade::{self, Release, upgrade},
    workload::{self, Workload},
};
use std::{
    fs::File,
    io::{BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

/// Set by Ctrl-C and SIGTERM.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// How long a scenario waits for each expected violation when the binary under test has a deliberate bug.
const OBSERVE: Duration = Duration::from_secs(10);

/// Injects faults into real servers and checks the clients' history.
///
/// Starts servers on a private network (or on 127.0.0.1 without namespaces), runs a workload while a nemesis injects faults, heals
/// them, and checks the history. Exits with 1 on a violation, after printing a minimal history that shows it, or on another failure,
/// and with 2 if it could not run.
#[derive(Parser, Debug)]
#[command(name = "jepsen-lite", after_help = catalogue(), args_conflicts_with_subcommands = true)]
struct Flags {
    #[command(subcommand)]
    other: Option<Action>,
    /// Workloads, separated by commas, or `all`.
    #[arg(long, default_value = "kv")]
    workload: String,
    /// Nemeses, separated by commas, or `all`. `kill+pause` overlaps two in one run, and `combined` all of them.
    #[arg(long, default_value = "none")]
    nemesis: String,
    /// Length of each attack, such as 30s or 2m.
    #[arg(long, default_value = "30s", value_parser = duration)]
    time: Duration,
    /// Run two federated datacenters.
    #[arg(long)]
    federated: bool,
    /// Servers per datacenter.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    servers: u8,
    /// Client agents in the first datacenter. Each gets as many of the workload's clients as a server.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=9))]
    client_agents: u8,
    /// The binary to test; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Random seed. It is printed, so that a run can be repeated, apart from the timing of real processes.
    #[arg(long)]
    seed: Option<u64>,
    /// Query parameter for reads that must be linearizable.
    #[arg(long, default_value = "default", value_parser = ["default", "consistent"])]
    reads: String,
    /// Keep logs, data and histories.
    #[arg(long)]
    keep: bool,
    /// Log events as they happen.
    #[arg(long, short)]
    verbose: bool,
    /// Build the servers with a deliberate bug, to check that it is detected (exit code 1; 2 on another failure). Without a workload,
    /// the attack known to detect the bug is chosen. `all` tries every bug that way, and exits with 0 if each is detected.
    #[arg(long)]
    fault: Option<String>,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Runs a rolling upgrade and rollback of three servers and a client agent under load, in every order.
    ///
    /// Exits with 0 if nothing was lost, mesh calls followed their intentions and no outage was longer than an election, with 1 on a
    /// violation or another failure, and with 2 if it could not run.
    Upgrade {
        /// The old binary.
        #[arg(long)]
        from: PathBuf,
        /// The new binary; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
        #[arg(long)]
        to: Option<PathBuf>,
        /// Try only the first N of the six orders.
        #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..=6))]
        orders: u8,
        /// Keep logs and data.
        #[arg(long)]
        keep: bool,
        /// Log events as they happen.
        #[arg(long, short)]
        verbose: bool,
    },
    /// Peers two clusters of three servers, and checks that imports converge to exports after partitions and leader kills.
    ///
    /// Exits with 0 if they do, with 1 on a violation, and with 2 if it could not run. It needs network namespaces.
    Peering {
        /// Keep injecting faults for this long. Each of the six is injected at least once.
        #[arg(long, default_value = "30s", value_parser = duration)]
        time: Duration,
        /// The binary to test; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
        #[arg(long)]
        binary: Option<PathBuf>,
        /// Seed of the random writes.
        #[arg(long)]
        seed: Option<u64>,
        /// Keep logs and data.
        #[arg(long)]
        keep: bool,
    },
    /// Runs scripted situations with client agents and a second cluster.
    ///
    /// Exits with 0 if every guarantee holds, with 1 on a violation or another failure, and with 2 if it could not run. It needs network
    /// namespaces.
    Scenario {
        /// The scenarios; by default all.
        names: Vec<Scenario>,
        /// How long each state that must persist is observed.
        #[arg(long, default_value = "30s", value_parser = duration)]
        time: Duration,
        /// The binary to test; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
        #[arg(long)]
        binary: Option<PathBuf>,
        /// Keep logs and data.
        #[arg(long)]
        keep: bool,
    },
    /// Runs one cluster through many rounds of workloads under faults, and measures memory, descriptors and disk use after each.
    ///
    /// Exits with 0 if every guarantee holds and nothing keeps growing, with 1 otherwise, and with 2 if it could not run.
    Soak(SoakFlags),
    /// Floods one agent with costly requests, and checks that ordinary callers, the leader, the members and memory are unharmed.
    ///
    /// Exits with 0 if they are for every seed, with 1 on a violation or another failure, and with 2 if it could not run. It needs network
    /// namespaces.
    Overload(OverloadFlags),
    /// Checks a history that `--keep` or other clients have recorded.
    ///
    /// Exits with 0 if every guarantee holds, with 1 on a violation or an undecided key, and with 2 if the file has no completed call or
    /// cannot be read.
    Check {
        /// The workload whose guarantees apply.
        #[arg(long)]
        workload: String,
        /// A file with one call on each line.
        history: PathBuf,
    },
    /// Stores every kind of data with a binary, and saves its data directories, a snapshot and its responses to test later releases.
    Record {
        /// The binary to record.
        #[arg(long)]
        from: PathBuf,
        /// A directory for the recording, such as tests/fixtures/format-1.
        #[arg(long)]
        into: PathBuf,
    },
}

#[derive(Args, Debug)]
struct SoakFlags {
    /// Length of the run. It lasts at least 12 rounds.
    #[arg(long, default_value = "2h", value_parser = duration)]
    time: Duration,
    /// Length of a round.
    #[arg(long, default_value = "1m", value_parser = duration)]
    round: Duration,
    /// Workloads that take turns, separated by commas, or `all`.
    #[arg(long, default_value = "all")]
    workload: String,
    /// Nemeses, joined by `+`, or `combined` for all.
    #[arg(long, default_value = "combined")]
    nemesis: String,
    /// Run one datacenter instead of two, without the `replication` workload.
    #[arg(long)]
    single_datacenter: bool,
    /// The binary to test; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Seed of the random choices.
    #[arg(long)]
    seed: Option<u64>,
    /// Keep logs, measurements and the histories of failed rounds.
    #[arg(long)]
    keep: bool,
    /// Log each fault.
    #[arg(long, short)]
    verbose: bool,
}

#[derive(Args, Debug)]
struct OverloadFlags {
    /// The first seed; by default a random one.
    #[arg(long)]
    seed: Option<u64>,
    /// How many consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Length of each flood.
    #[arg(long, default_value = "5s", value_parser = duration)]
    time: Duration,
    /// Flood only the route with this `operationId`.
    #[arg(long)]
    route: Option<String>,
    /// Print the plans, and run nothing.
    #[arg(long)]
    list: bool,
    /// The binary to test; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Keep the logs and data of failed seeds.
    #[arg(long)]
    keep: bool,
}

fn catalogue() -> String {
    let mut out = String::from("Workloads:\n");
    for w in workload::ALL {
        out.push_str(&format!("  {:<12} {}\n", w.name(), w.about()));
    }
    out.push_str("\nNemeses:\n");
    for n in Nemesis::ALL {
        out.push_str(&format!("  {:<12} {}\n", n.name(), n.about()));
    }
    out.push_str("\nDeliberate bugs (--fault), and the attacks that detect them:\n");
    for c in catches::ALL {
        out.push_str(&format!(
            "  {:<30} --workload {} --nemesis {}\n",
            c.fault.name(),
            c.workload,
            c.nemesis
        ));
    }
    for (fault, scenario) in catches::BY_SCENARIO {
        out.push_str(&format!("  {:<30} scenario {}\n", fault.name(), scenario.name()));
    }
    out
}

fn duration(text: &str) -> Result<Duration, String> {
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let bad = || format!("invalid duration {text:?}; examples: 30s, 2m, 1h");
    let n: u64 = text[..split].parse().map_err(|_e| bad())?;
    match &text[split..] {
        "s" | "" => Ok(Duration::from_secs(n)),
        "m" => Ok(Duration::from_secs(60 * n)),
        "h" => Ok(Duration::from_secs(3600 * n)),
        _ => Err(bad()),
    }
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    watch_signals();
    let done = match &flags.other {
        None => sweep(&flags),
        Some(Action::Peering { time, binary, seed, keep }) => peered(binary.clone(), *time, *seed, *keep),
        Some(Action::Scenario { names, time, binary, keep }) => {
            scenarios(names, binary.clone(), *time, *keep)
        }
        Some(Action::Soak(flags)) => soak(flags),
        Some(Action::Overload(flags)) => floods(flags),
        Some(Action::Check { workload, history }) => judge(workload, history),
        Some(Action::Record { from, into }) => harness::stored::record(from, into).map(|()| 0),
        Some(Action::Upgrade { from, to, orders, keep, verbose }) => {
            upgrades(from, to.as_deref(), usize::from(*orders), *keep, *verbose)
        }
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(e) => {
            eprintln!("jepsen-lite: {e:#}");
            ExitCode::from(2)
        }
    }
}

/// Makes Ctrl-C end a run gracefully, as if its time were up, so that cleanup happens.
fn watch_signals() {
    std::thread::spawn(|| {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            let (Ok(mut int), Ok(mut term)) =
                (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
            else {
                return;
            };
            tokio::select! {
                _ = int.recv() => {}
                _ = term.recv() => {}
            }
            eprintln!("jepsen-lite: cleaning up and exiting");
            INTERRUPTED.store(true, Ordering::SeqCst);
        });
    });
}

fn interrupted() -> bool {
    INTERRUPTED.load(Ordering::SeqCst)
}

/// Builds the workspace's binary, with or without the deliberate bugs.
fn build(faulty: bool) -> Result<PathBuf> {
    let (name, features): (_, &[&str]) =
        if faulty { ("praetor-faults", &["--features", "praetor/faults"]) } else { ("praetor", &[]) };
    harness::process::build(name, features).context("use --binary to test an existing binary")
}

fn is_ours(binary: &Path) -> Result<bool> {
    let out = Command::new(binary).arg("version").output().with_context(|| binary.display().to_string())?;
    Ok(String::from_utf8_lossy(&out.stdout).contains("Praetor"))
}

/// Whether a binary was built with the deliberate bugs. The test passes an unknown bug name, which only such a build rejects.
fn has_faults(binary: &Path) -> Result<bool> {
    let out = Command::new(binary).arg("version").env("PRAETOR_FAULT", "?").output();
    Ok(!out.with_context(|| binary.display().to_string())?.status.success())
}

/// One run of a sweep.
struct Task {
    work: Work,
    fault: Option<Fault>,
}

enum Work {
    Attack(&'static dyn Workload, Mix),
    Scenario(Scenario),
}

fn tasks(flags: &Flags) -> Result<Vec<Task>> {
    let known = |c: &catches::Catch| -> Result<Task> {
        let workload = *workload::of(c.workload)?.first().context("a workload")?;
        let nemesis = Mix::of(c.nemesis)?;
        Ok(Task { work: Work::Attack(workload, nemesis), fault: Some(c.fault) })
    };
    let scripted = catches::BY_SCENARIO
        .map(|(fault, scenario)| Ok(Task { work: Work::Scenario(scenario), fault: Some(fault) }));
    let mut catching = catches::ALL.iter().map(known).chain(scripted).collect::<Result<Vec<_>>>()?;
    let fault = match flags.fault.as_deref() {
        None => None,
        Some("all") => return Ok(catching),
        Some(name) => {
            let names = Fault::ALL.map(Fault::name).join(", ");
            Some(
                Fault::of(name)
                    .with_context(|| format!("unknown fault {name:?}; valid names: {names}, all"))?,
            )
        }
    };
    let is_explicit = std::env::args().any(|a| a.starts_with("--workload") || a.starts_with("--nemesis"));
    if let Some(fault) = fault.filter(|_| !is_explicit) {
        catching.retain(|task| task.fault == Some(fault));
        return Ok(catching);
    }
    let (workloads, nemeses) = (workload::of(&flags.workload)?, Mix::list(&flags.nemesis)?);
    let both = workloads.iter().flat_map(|w| nemeses.iter().map(move |n| (*w, n.clone())));
    Ok(both.map(|(workload, nemesis)| Task { work: Work::Attack(workload, nemesis), fault }).collect())
}

/// `PRAETOR_BINARY`, or this workspace's program.
fn own_binary() -> Result<PathBuf> {
    std::env::var_os("PRAETOR_BINARY").map_or_else(|| build(false), |path| Ok(path.into()))
}

fn upgrades(from: &Path, to: Option<&Path>, orders: usize, keep: bool, verbose: bool) -> Result<u8> {
    let to = to.map_or_else(own_binary, |path| Ok(path.to_owned()))?;
    for binary in [from, &to] {
        if !is_ours(binary)? {
            bail!("{} is not Praetor", binary.display());
        }
    }
    let (from, to) = (Release::of(from)?, Release::of(&to)?);
    let dir = tempfile::Builder::new().prefix("upgrade-").tempdir()?;
    let capabilities = Capabilities::probe(dir.path());
    if let Some(why) = &capabilities.net {
        println!("network namespaces are unavailable, agents are on 127.0.0.1: {why}");
    }
    println!("{} to {}, and back", from.binary.display(), to.binary.display());
    println!("the old release stores the data of format {}", from.format);
    for release in [&from, &to].into_iter().filter(|release| !release.has_proxy()) {
        println!(
            "{} has no built-in proxy: while the client agent or all servers run it, mesh calls only ask /v1/agent/connect/authorize",
            release.binary.display()
        );
    }
    println!(
        "an election takes {:.2} s at most with the configured timeouts",
        upgrade::election().as_secs_f64()
    );
    println!("{}", upgrade::HEAD);
    let mut conclusions = Vec::new();
    for (n, order) in upgrade::ORDERS.into_iter().take(orders).enumerate() {
        if interrupted() {
            break;
        }
        let (spaces, seed) = (capabilities.net.is_none(), rand::random());
        let dir = dir.path().join(n.to_string());
        let (from, to) = (from.clone(), to.clone());
        let write_format_4 = to.has_format_4 && n + 1 == orders;
        let plan = upgrade::Plan { from, to, dir, spaces, seed, verbose, write_format_4 };
        match upgrade(&plan, order, &interrupted) {
            Ok(rows) => {
                rows.iter().for_each(|row| println!("{}", upgrade::text(row)));
                conclusions.extend(rows.iter().map(upgrade::Row::conclusion));
            }
            // Ctrl-C cut short the wait for the agents, so this error is not a test failure.
            Err(_) if interrupted() => break,
            Err(e) => return Err(e),
        }
    }
    if interrupted() {
        conclusions.push(Conclusion::Interrupted);
    }
    if keep {
        println!("logs and data: {}", dir.keep().display());
    }
    Ok(exit::code(Goal::Guarantees, &conclusions))
}

fn peered(binary: Option<PathBuf>, time: Duration, seed: Option<u64>, keep: bool) -> Result<u8> {
    let binary = binary.map_or_else(own_binary, Ok)?.canonicalize()?;
    let seed = seed.unwrap_or_else(rand::random);
    println!("{} | 2 clusters of {} servers | --seed {seed}", binary.display(), peering::SERVERS);
    let dir = tempfile::Builder::new().prefix("peering-").tempdir()?;
    let setup = Setup {
        ours: is_ours(&binary)?,
        servers: 2 * peering::SERVERS,
        seed,
        ..Setup::new(binary, dir.path().to_owned())
    };
    let verdict = peering::run(&setup, time, &interrupted, &|line| println!("{line}"));
    if keep {
        println!("logs and data: {}", dir.keep().display());
    }
    let conclusion = match verdict? {
        _ if interrupted() => Conclusion::Interrupted,
        Ok(()) => {
            println!("ok");
            Conclusion::Passed
        }
        Err(e) => {
            println!("FAILED: {e:#}");
            Conclusion::Violation
        }
    };
    Ok(exit::code(Goal::Guarantees, &[conclusion]))
}

fn judge(name: &str, path: &Path) -> Result<u8> {
    let [workload] = workload::of(name)?[..] else { bail!("a history belongs to one workload") };
    let calls = File::open(path)
        .and_then(|file| history::read(BufReader::new(file)))
        .with_context(|| format!("cannot read {}", path.display()))?;
    let completed = calls.iter().filter(|call| call.outcome == history::Outcome::Ok).count();
    ensure!(completed > 0, "{} has no completed call", path.display());
    let checked = workload.check(&calls);
    for violation in report::broken(&checked.broken) {
        print!("{violation}");
    }
    let (broken, undecided) = (checked.broken.len(), checked.undecided.len());
    println!(
        "{name}: {} calls, {completed} completed, {broken} violations, {undecided} undecided keys",
        calls.len()
    );
    Ok(u8::from(broken + undecided > 0))
}

fn soak(flags: &SoakFlags) -> Result<u8> {
    let (mix, mut workloads) = (Mix::of(&flags.nemesis)?, workload::of(&flags.workload)?);
    workloads.retain(|workload| !(flags.single_datacenter && workload.is_global()));
    ensure!(!workloads.is_empty(), "{} needs two datacenters", flags.workload);
    let binary = flags.binary.clone().map_or_else(own_binary, Ok)?.canonicalize()?;
    let seed = flags.seed.unwrap_or_else(rand::random);
    let dir = tempfile::Builder::new().prefix("soak-").disable_cleanup(flags.keep).tempdir()?;
    let (capabilities, ours) = (Capabilities::probe(dir.path()), is_ours(&binary)?);
    let setup =
        Setup { ours, spaces: capabilities.net.is_none(), seed, ..Setup::new(binary, dir.path().to_owned()) };
    let setup = if flags.single_datacenter { setup } else { setup.with_secondary() };
    let setup = capabilities.equip(&setup, &mix).map_err(|unsupported| anyhow::Error::msg(unsupported.0))?;
    println!("{} | {} servers | --seed {seed}", setup.binary.display(), setup.servers);
    if flags.keep {
        println!("logs, measurements and histories: {}", dir.path().display());
    }
    println!("{}", report::HEAD);
    let soak = Soak {
        workloads: &workloads,
        mix: &mix,
        plan: Plan { verbose: flags.verbose, ..Plan::new(flags.round, seed) },
        time: flags.time,
        interrupted: &interrupted,
        print: &|line| println!("{line}"),
    };
    Ok(exit::code(Goal::Guarantees, &soak.run(&setup)?))
}

fn floods(flags: &OverloadFlags) -> Result<u8> {
    let routes = overload::Route::all()?;
    let first = flags.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let plan = |n| overload::Plan::new(first.wrapping_add(n), &routes, flags.route.as_deref());
    let plans = (0..flags.seeds).map(plan).collect::<Result<Vec<_>>>()?;
    if flags.list {
        plans.iter().try_for_each(|plan| writeln!(std::io::stdout(), "seed {}: {plan}", plan.seed))?;
        return Ok(0);
    }
    let binary = flags.binary.clone().map_or_else(own_binary, Ok)?.canonicalize()?;
    jepsen_lite::net::isolated(|| Ok(()))?;
    println!(
        "{} | {} s each | --seed {first} --seeds {}",
        binary.display(),
        flags.time.as_secs(),
        flags.seeds
    );
    let mut conclusions = Vec::new();
    for plan in &plans {
        let dir = tempfile::Builder::new().prefix("overload-").tempdir()?;
        let setup = Setup::new(binary.clone(), dir.path().to_owned());
        let (conclusion, text) =
            match overload::run(&setup, plan, overload::Times::new(flags.time), &interrupted) {
                _ if interrupted() => {
                    conclusions.push(Conclusion::Interrupted);
                    break;
                }
                Ok(outcome) => (outcome.conclusion(), report::overload(plan, &outcome)),
                Err(e) => (
                    Conclusion::Inconclusive,
                    format!("seed {} FAILED: {plan}\n  the run did not finish: {e:#}", plan.seed),
                ),
            };
        println!("{text}");
        if flags.keep && conclusion != Conclusion::Passed {
            println!("  logs and data: {}", dir.keep().display());
        }
        conclusions.push(conclusion);
    }
    let passed = conclusions.iter().filter(|conclusion| **conclusion == Conclusion::Passed).count();
    println!("{passed} of {} seeds passed", plans.len());
    Ok(exit::code(Goal::Guarantees, &conclusions))
}

/// Runs a scenario and prints its verdict.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
fn scenario(scenario: Scenario, setup: &Setup, observe: Duration, capabilities: &Capabilities) -> Conclusion {
    let begin = Instant::now();
    let (conclusion, verdict) =
        match capabilities.net.as_ref().map_or_else(|| Ok(scenario.run(setup, observe, &interrupted)), Err) {
            Err(why) => (Conclusion::Skipped, format!("unsupported: {why}")),
            _ if interrupted() => (Conclusion::Interrupted, "interrupted".to_owned()),
            Ok(Ok(None)) => (Conclusion::Passed, "ok".to_owned()),
            Ok(Ok(Some(violation))) => (Conclusion::Violation, format!("FAILED\n  {violation}")),
            Ok(Err(e)) => (Conclusion::Inconclusive, format!("FAILED\n  the scenario did not finish: {e:#}")),
        };
    let fault = setup.fault.map(|fault| format!(" (fault {fault})")).unwrap_or_default();
    println!("scenario  {:<13} {:>5.1} s{fault}  {verdict}", scenario.name(), begin.elapsed().as_secs_f64());
    conclusion
}

fn scenarios(names: &[Scenario], binary: Option<PathBuf>, time: Duration, keep: bool) -> Result<u8> {
    let binary = binary.map_or_else(own_binary, Ok)?.canonicalize()?;
    let dir = tempfile::Builder::new().prefix("scenario-").tempdir()?;
    let (capabilities, ours) = (Capabilities::probe(dir.path()), is_ours(&binary)?);
    let names = if names.is_empty() { &Scenario::ALL[..] } else { names };
    let one = |(n, name): (usize, &Scenario)| {
        let setup =
            Setup { ours, ..Setup::new(binary.clone(), dir.path().join(format!("{n}-{}", name.name()))) };
        if interrupted() { Conclusion::Interrupted } else { scenario(*name, &setup, time, &capabilities) }
    };
    let conclusions: Vec<Conclusion> = names.iter().enumerate().map(one).collect();
    if keep {
        println!("logs and data: {}", dir.keep().display());
    }
    Ok(exit::code(Goal::Guarantees, &conclusions))
}

fn sweep(flags: &Flags) -> Result<u8> {
    let tasks = tasks(flags)?;
    let faulty = flags.fault.is_some();
    let other = || std::env::var_os("PRAETOR_BINARY").filter(|_| !faulty).map(PathBuf::from);
    let binary = flags.binary.clone().or_else(other).map_or_else(|| build(faulty), Ok)?;
    if faulty && !has_faults(&binary)? {
        bail!(
            "{} was built without the deliberate bugs; omit --binary to build one with them",
            binary.display()
        );
    }
    let ours = is_ours(&binary)?;
    let seed = flags.seed.unwrap_or_else(rand::random);
    let dir = tempfile::Builder::new().prefix("jepsen-").tempdir()?;
    let capabilities = Capabilities::probe(dir.path());
    if let Some(why) = &capabilities.net {
        println!("network namespaces are unavailable, servers are on 127.0.0.1: {why}");
    }
    let linear = if flags.reads == "consistent" { "consistent" } else { "" };
    let plan = Plan { linear, verbose: flags.verbose, ..Plan::new(flags.time, seed) };
    println!(
        "{} | {} servers | {} s each | --seed {seed}",
        binary.display(),
        flags.servers,
        flags.time.as_secs()
    );
    println!("{}", report::HEAD);
    // With `--fault all`, the run succeeds only if every deliberate bug is detected.
    let goal = match flags.fault.as_deref() {
        None => Goal::Guarantees,
        Some("all") => Goal::AllFaults,
        Some(_) => Goal::Fault,
    };
    let mut conclusions = Vec::new();
    for (n, task) in tasks.iter().enumerate() {
        if interrupted() {
            break;
        }
        let setup = |name: &str| Setup {
            ours,
            servers: usize::from(flags.servers),
            clients: usize::from(flags.client_agents),
            fault: task.fault,
            spaces: capabilities.net.is_none(),
            seed,
            ..Setup::new(binary.clone(), dir.path().join(format!("{n}-{name}")))
        };
        match &task.work {
            Work::Scenario(name) => {
                conclusions.push(scenario(*name, &setup(name.name()), OBSERVE, &capabilities));
            }
            Work::Attack(workload, nemesis) => {
                let mut setup = setup(&format!("{}-{nemesis}", workload.name()));
                if flags.federated || workload.is_global() {
                    setup = setup.with_secondary();
                }
                match attack(&setup, *workload, nemesis, &plan, &capabilities, flags.keep, &interrupted) {
                    Ok(Attempt::Done(outcomes)) => {
                        println!("{}", report::text(&outcomes, task.fault));
                        conclusions.push(outcomes.conclusion());
                    }
                    Ok(Attempt::Skipped(why)) => {
                        println!("{:<9} {nemesis:<11} unsupported: {why}", workload.name());
                        conclusions.push(Conclusion::Skipped);
                    }
                    // Ctrl-C cut short the wait for the servers, so this error is not a test failure.
                    Err(_) if interrupted() => break,
                    Err(e) => return Err(e),
                }
            }
        }
        if let (Goal::AllFaults, Some(fault)) = (goal, task.fault)
            && conclusions.last() != Some(&Conclusion::Violation)
        {
            println!("  {fault} was not found");
        }
    }
    if conclusions.len() < tasks.len() {
        println!("interrupted; {} of {} were tried", conclusions.len(), tasks.len());
        conclusions.push(Conclusion::Interrupted);
    }
    if flags.keep {
        println!("logs and histories: {}", dir.keep().display());
    }
    if conclusions.iter().all(|c| *c == Conclusion::Skipped) {
        println!("nothing was run");
    }
    Ok(exit::code(goal, &conclusions))
}
