//! `bench fleet`: three servers and many client agents on one machine, and a second datacenter behind mesh gateways.
//!
//! It measures how the fleet starts, idles and recovers from faults. It fails if a healthy node is declared dead, a registration
//! is lost, or a fault causes more than one election.

mod api;
mod catalog;
mod config;
mod doctor;
mod events;
mod faults;
mod propagation;
mod running;
mod sandbox;
mod startup;
mod usage;

use anyhow::{Context, Result, bail, ensure};
use running::{CLIENT_NICE, Fleet};
use std::path::{Path, PathBuf};

struct Options {
    ours: PathBuf,
    clients: usize,
    /// How many clients start together.
    wave: usize,
    /// A directory in which to keep the agents' logs.
    logs: Option<PathBuf>,
    /// Whether to exit as soon as all clients have started.
    start_only: bool,
}

fn options(args: &[String]) -> Result<Options> {
    let ours = std::env::current_exe()?.with_file_name("praetor");
    let mut out = Options { ours, clients: 1000, wave: 100, logs: None, start_only: false };
    let mut args = args.iter();
    while let Some(flag) = args.next() {
        let mut value = || args.next().with_context(|| format!("{flag} needs a value"));
        match flag.as_str() {
            "--ours" => out.ours = value()?.into(),
            "--clients" => out.clients = value()?.parse().context("--clients")?,
            "--wave" => out.wave = value()?.parse().context("--wave")?,
            "--logs" => out.logs = Some(std::path::absolute(value()?)?),
            "--start-only" => out.start_only = true,
            _ => {
                bail!("unknown flag {flag}; the flags are --ours, --clients, --wave, --logs and --start-only")
            }
        }
    }
    ensure!((10..=10_000).contains(&out.clients), "--clients must be between 10 and 10000");
    ensure!(out.wave > 0, "--wave must be at least 1");
    out.ours = out.ours.canonicalize().with_context(|| {
        format!("{}: build it first with cargo build --release -p praetor", out.ours.display())
    })?;
    Ok(out)
}

/// Runs the benchmark. `args` are the arguments after `fleet`.
pub fn run(args: &[String]) -> Result<()> {
    let options = options(args)?;
    match sandbox::enter()? {
        Some(dir) => measure(&options, &dir),
        None => sandbox::run(args),
    }
}

fn measure(options: &Options, dir: &Path) -> Result<()> {
    let mut fleet = Fleet::new(options, dir)?;
    println!(
        "3 servers and {} clients share {} cores. Clients start in waves of {}, each when the previous one has \
         converged. Once started, they run at nice {CLIENT_NICE} and keep their data in memory, since the servers \
         would have their own machines. Each has 10 services: one with a TCP check every 10 s, nine with \
         TTL checks. Gossip and Raft use their default settings.\n\n| phase | figure | value |\n|---|---|---|",
        options.clients,
        std::thread::available_parallelism()?,
        options.wave,
    );
    startup::servers(&mut fleet)?;
    let baseline = startup::clients(&mut fleet, options.wave)?;
    if options.start_only {
        return Ok(());
    }
    usage::idle(&mut fleet)?;
    doctor::examine(&mut fleet)?;
    propagation::failed_check(&mut fleet)?;
    faults::kill_clients(&mut fleet, &baseline)?;
    doctor::examine(&mut fleet)?;
    faults::kill_leader(&mut fleet, &baseline)?;
    faults::restart_servers(&mut fleet, &baseline)?;
    usage::peak(&fleet)?;
    fleet.phase("verified");
    // Report these counts as zero, because any such event would have aborted the run.
    fleet.row("healthy nodes declared dead; registrations lost; second elections", "0; 0; 0");
    Ok(())
}
