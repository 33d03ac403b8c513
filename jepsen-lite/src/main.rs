//! The command: `cargo run -p jepsen-lite -- --workload kv --nemesis partition --time 30s`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser, Subcommand};
use faults::Fault;
use jepsen_lite::{
    attack::{Here, Tried, attack},
    catches,
    cluster::Setup,
    exit::{self, Asked, Came},
    nemesis::{Mix, Nemesis},
    peering, report,
    run::Plan,
    scenario::Scenario,
    soak::Soak,
    upgrade::{self, Release, upgrade},
    workload::{self, Workload},
};
use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

/// Set by Ctrl-C and SIGTERM.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// How long a scenario observes each state that must persist, when it looks for a fault.
const OBSERVE: Duration = Duration::from_secs(10);

/// Attacks real servers and checks what their clients saw.
///
/// Starts servers on a network of its own (or on 127.0.0.1 where there are no namespaces), has clients work on them while a
/// nemesis does harm, takes the harm back, and checks the history. Exits with 1 when a promise was broken, after printing the
/// smallest part of the history that shows it, or when something else went wrong, and with 2 when it could not be tried.
#[derive(Parser, Debug)]
#[command(name = "jepsen-lite", after_help = catalogue(), args_conflicts_with_subcommands = true)]
struct Flags {
    #[command(subcommand)]
    other: Option<Other>,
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
    /// The program to attack; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Seed of the random choices; printed, so that a run can be repeated as far as real processes can.
    #[arg(long)]
    seed: Option<u64>,
    /// Parameter of reads that should be linearizable.
    #[arg(long, default_value = "default", value_parser = ["default", "consistent"])]
    reads: String,
    /// Keep logs, data and histories.
    #[arg(long)]
    keep: bool,
    /// Say what happens while it happens.
    #[arg(long, short)]
    verbose: bool,
    /// Build the servers with a mistake, to see that it is found (exit code 1; 2 when something else went wrong). With one
    /// name and no workload what is known to find it is chosen; `all` tries each so, and exits with 0 when each was found.
    #[arg(long)]
    fault: Option<String>,
}

#[derive(Subcommand, Debug)]
enum Other {
    /// Replaces the program of three servers and a client agent, one after the other and in all orders, while clients work; then back.
    ///
    /// Exits with 0 if nothing was lost, mesh calls followed their intentions and no pause was longer than elections are, with 1 on a
    /// violation or another failure, and with 2 if it could not run.
    Upgrade {
        /// The program that is there.
        #[arg(long)]
        from: PathBuf,
        /// The program that comes; by default `PRAETOR_BINARY`, or this workspace's, which is built first.
        #[arg(long)]
        to: Option<PathBuf>,
        /// Try only the first so many of the six orders.
        #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..=6))]
        orders: u8,
        /// Keep logs and data.
        #[arg(long)]
        keep: bool,
        /// Say what happens while it happens.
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
    /// Has a program store some of everything, and keeps its data directories, an archive and its answers, for tests of later ones.
    Record {
        /// The program.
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

fn catalogue() -> String {
    let mut out = String::from("Workloads:\n");
    for w in workload::ALL {
        out.push_str(&format!("  {:<12} {}\n", w.name(), w.about()));
    }
    out.push_str("\nNemeses:\n");
    for n in Nemesis::ALL {
        out.push_str(&format!("  {:<12} {}\n", n.name(), n.about()));
    }
    out.push_str("\nFaults, and what finds them:\n");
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
    let bad = || format!("{text:?} is no time; 30s, 2m and 1h are");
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
        Some(Other::Peering { time, binary, seed, keep }) => peered(binary.clone(), *time, *seed, *keep),
        Some(Other::Scenario { names, time, binary, keep }) => scenarios(names, binary.clone(), *time, *keep),
        Some(Other::Soak(flags)) => soak(flags),
        Some(Other::Record { from, into }) => harness::stored::record(from, into).map(|()| 0),
        Some(Other::Upgrade { from, to, orders, keep, verbose }) => {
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

/// Ctrl-C ends a run as the end of its time does: what was done is undone.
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
            eprintln!("jepsen-lite: undoing and ending");
            INTERRUPTED.store(true, Ordering::SeqCst);
        });
    });
}

fn interrupted() -> bool {
    INTERRUPTED.load(Ordering::SeqCst)
}

/// Builds the workspace's program, plain or with faults.
fn build(faulty: bool) -> Result<PathBuf> {
    let (name, features): (_, &[&str]) =
        if faulty { ("praetor-faults", &["--features", "praetor/faults"]) } else { ("praetor", &[]) };
    harness::process::build(name, features).context("--binary names a program instead")
}

/// Whether a program is ours.
fn is_ours(binary: &Path) -> Result<bool> {
    let out = Command::new(binary).arg("version").output().with_context(|| binary.display().to_string())?;
    Ok(String::from_utf8_lossy(&out.stdout).contains("Praetor"))
}

/// Whether a program was built with faults: only such a one minds a name that is none.
fn has_faults(binary: &Path) -> Result<bool> {
    let out = Command::new(binary).arg("version").env("PRAETOR_FAULT", "?").output();
    Ok(!out.with_context(|| binary.display().to_string())?.status.success())
}

/// One line of what is to be done.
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
                    .with_context(|| format!("there is no fault {name:?}; there are {names}, all"))?,
            )
        }
    };
    let said = std::env::args().any(|a| a.starts_with("--workload") || a.starts_with("--nemesis"));
    if let Some(fault) = fault.filter(|_| !said) {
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
    let here = Here::look(dir.path());
    if let Some(why) = &here.net {
        println!("no network of our own, agents are on 127.0.0.1: {why}");
    }
    println!("{} to {}, and back", from.binary.display(), to.binary.display());
    println!("the old release stores the data of format {}", from.format);
    for release in [&from, &to].into_iter().filter(|release| !release.has_proxy()) {
        println!(
            "{} has no built-in proxy: while the client agent or all servers run it, mesh calls only ask /v1/agent/connect/authorize",
            release.binary.display()
        );
    }
    println!("an election takes {:.2} s at most by the timers in force", upgrade::election().as_secs_f64());
    println!("{}", upgrade::HEAD);
    let mut came = Vec::new();
    for (n, order) in upgrade::ORDERS.into_iter().take(orders).enumerate() {
        if interrupted() {
            break;
        }
        let (spaces, seed) = (here.net.is_none(), rand::random());
        let dir = dir.path().join(n.to_string());
        let (from, to) = (from.clone(), to.clone());
        let write_format_4 = to.has_format_4 && n + 1 == orders;
        let plan = upgrade::Plan { from, to, dir, spaces, seed, verbose, write_format_4 };
        match upgrade(&plan, order, &interrupted) {
            Ok(rows) => {
                rows.iter().for_each(|row| println!("{}", upgrade::text(row)));
                came.extend(rows.iter().map(upgrade::Row::came));
            }
            // Agents that nobody waited for.
            Err(_) if interrupted() => break,
            Err(e) => return Err(e),
        }
    }
    if interrupted() {
        came.push(Came::Interrupted);
    }
    if keep {
        println!("logs and data: {}", dir.keep().display());
    }
    Ok(exit::code(Asked::Promises, &came))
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
    let came = match verdict? {
        _ if interrupted() => Came::Interrupted,
        Ok(()) => {
            println!("ok");
            Came::Well
        }
        Err(e) => {
            println!("FAILED: {e:#}");
            Came::Broken
        }
    };
    Ok(exit::code(Asked::Promises, &[came]))
}

fn soak(flags: &SoakFlags) -> Result<u8> {
    let (mix, mut workloads) = (Mix::of(&flags.nemesis)?, workload::of(&flags.workload)?);
    workloads.retain(|workload| !(flags.single_datacenter && workload.is_global()));
    ensure!(!workloads.is_empty(), "{} needs two datacenters", flags.workload);
    let binary = flags.binary.clone().map_or_else(own_binary, Ok)?.canonicalize()?;
    let seed = flags.seed.unwrap_or_else(rand::random);
    let dir = tempfile::Builder::new().prefix("soak-").disable_cleanup(flags.keep).tempdir()?;
    let (here, ours) = (Here::look(dir.path()), is_ours(&binary)?);
    let setup = Setup { ours, spaces: here.net.is_none(), seed, ..Setup::new(binary, dir.path().to_owned()) };
    let setup = if flags.single_datacenter { setup } else { setup.with_secondary() };
    let setup = here.equip(&setup, &mix).map_err(|unsupported| anyhow::Error::msg(unsupported.0))?;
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
    Ok(exit::code(Asked::Promises, &soak.run(&setup)?))
}

/// Runs a scenario and prints its verdict.
#[allow(clippy::disallowed_methods, reason = "real processes run in real time")]
fn scenario(scenario: Scenario, setup: &Setup, observe: Duration, here: &Here) -> Came {
    let begin = Instant::now();
    let (came, verdict) =
        match here.net.as_ref().map_or_else(|| Ok(scenario.run(setup, observe, &interrupted)), Err) {
            Err(why) => (Came::NotHere, format!("not here: {why}")),
            _ if interrupted() => (Came::Interrupted, "interrupted".to_owned()),
            Ok(Ok(None)) => (Came::Well, "ok".to_owned()),
            Ok(Ok(Some(violation))) => (Came::Broken, format!("FAILED\n  {violation}")),
            Ok(Err(e)) => (Came::Unclear, format!("FAILED\n  the scenario did not finish: {e:#}")),
        };
    let fault = setup.fault.map(|fault| format!(" (fault {fault})")).unwrap_or_default();
    println!("scenario  {:<13} {:>5.1} s{fault}  {verdict}", scenario.name(), begin.elapsed().as_secs_f64());
    came
}

fn scenarios(names: &[Scenario], binary: Option<PathBuf>, time: Duration, keep: bool) -> Result<u8> {
    let binary = binary.map_or_else(own_binary, Ok)?.canonicalize()?;
    let dir = tempfile::Builder::new().prefix("scenario-").tempdir()?;
    let (here, ours) = (Here::look(dir.path()), is_ours(&binary)?);
    let names = if names.is_empty() { &Scenario::ALL[..] } else { names };
    let one = |(n, name): (usize, &Scenario)| {
        let setup =
            Setup { ours, ..Setup::new(binary.clone(), dir.path().join(format!("{n}-{}", name.name()))) };
        if interrupted() { Came::Interrupted } else { scenario(*name, &setup, time, &here) }
    };
    let came: Vec<Came> = names.iter().enumerate().map(one).collect();
    if keep {
        println!("logs and data: {}", dir.keep().display());
    }
    Ok(exit::code(Asked::Promises, &came))
}

fn sweep(flags: &Flags) -> Result<u8> {
    let tasks = tasks(flags)?;
    let faulty = flags.fault.is_some();
    let other = || std::env::var_os("PRAETOR_BINARY").filter(|_| !faulty).map(PathBuf::from);
    let binary = flags.binary.clone().or_else(other).map_or_else(|| build(faulty), Ok)?;
    if faulty && !has_faults(&binary)? {
        bail!(
            "{} makes no mistakes on demand; without --binary the build that does is made",
            binary.display()
        );
    }
    let ours = is_ours(&binary)?;
    let seed = flags.seed.unwrap_or_else(rand::random);
    let dir = tempfile::Builder::new().prefix("jepsen-").tempdir()?;
    let here = Here::look(dir.path());
    if let Some(why) = &here.net {
        println!("no network of our own, servers are on 127.0.0.1: {why}");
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
    // What is asked with `all` is whether all are found.
    let asked = match flags.fault.as_deref() {
        None => Asked::Promises,
        Some("all") => Asked::AllFaults,
        Some(_) => Asked::Fault,
    };
    let mut came = Vec::new();
    for (n, task) in tasks.iter().enumerate() {
        if interrupted() {
            break;
        }
        let setup = |name: &str| Setup {
            ours,
            servers: usize::from(flags.servers),
            fault: task.fault,
            spaces: here.net.is_none(),
            seed,
            ..Setup::new(binary.clone(), dir.path().join(format!("{n}-{name}")))
        };
        match &task.work {
            Work::Scenario(name) => came.push(scenario(*name, &setup(name.name()), OBSERVE, &here)),
            Work::Attack(workload, nemesis) => {
                let mut setup = setup(&format!("{}-{nemesis}", workload.name()));
                if flags.federated || workload.is_global() {
                    setup = setup.with_secondary();
                }
                match attack(&setup, *workload, nemesis, &plan, &here, flags.keep, &interrupted) {
                    Ok(Tried::Done(outcomes)) => {
                        println!("{}", report::text(&outcomes, task.fault));
                        came.push(outcomes.came());
                    }
                    Ok(Tried::NotHere(why)) => {
                        println!("{:<9} {nemesis:<11} not here: {why}", workload.name());
                        came.push(Came::NotHere);
                    }
                    // Servers that nobody waited for.
                    Err(_) if interrupted() => break,
                    Err(e) => return Err(e),
                }
            }
        }
        if let (Asked::AllFaults, Some(fault)) = (asked, task.fault)
            && came.last() != Some(&Came::Broken)
        {
            println!("  {fault} was not found");
        }
    }
    if came.len() < tasks.len() {
        println!("interrupted; {} of {} were tried", came.len(), tasks.len());
        came.push(Came::Interrupted);
    }
    if flags.keep {
        println!("logs and histories: {}", dir.keep().display());
    }
    if came.iter().all(|c| *c == Came::NotHere) {
        println!("nothing was tried");
    }
    Ok(exit::code(asked, &came))
}
