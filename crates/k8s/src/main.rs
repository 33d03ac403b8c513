//! `praetor-k8s`: the Kubernetes control plane, the sidecar, and the commands behind `praetor k8s`.
//!
//! Does the I/O. The decisions are in `k8s-core`.

mod audit;
mod ca_file;
mod cli;
mod cni;
mod component;
mod consul;
mod controller;
mod crd;
mod exchange;
#[cfg(test)]
mod fake_api;
mod gateway_api;
mod iptables;
mod kubernetes;
mod lease;
#[cfg(test)]
mod manual;
mod pages;
mod program;
mod registration;
mod resources;
mod server_stop;
mod setup;
mod sidecar;
mod sync;
mod watch_cache;
mod webhook;

use anyhow::Result;
use clap::{CommandFactory as _, Parser};
use component::Context;
use std::process::ExitCode;

/// Runs and inspects Praetor on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "praetor-k8s", version)]
enum Command {
    #[command(flatten)]
    Cli(cli::Command),
    /// Run the injection webhook and the controllers (started by the chart)
    Controller(component::Args),
    /// Sync Kubernetes Services and the catalog (started by the chart)
    SyncCatalog(component::Args),
    /// Prepare or clean up a release (started by the chart)
    Setup(setup::Args),
    /// Wait for the pod's registration and redirect its traffic (started in mesh pods)
    ConnectInit,
    /// Run the pod's proxy (started in mesh pods and gateways)
    Sidecar,
    /// Redirect the traffic of a node's mesh pods (started by the chart)
    Cni(cni::Args),
    #[command(hide = true)]
    CniProbe(cni::plugin::Probe),
    #[command(hide = true)]
    CniReady(cni::readiness::Args),
    #[command(hide = true)]
    ServerStop(server_stop::Args),
}

async fn run(command: Command) -> Result<()> {
    match command {
        Command::Cli(command) => cli::run(command).await,
        Command::Controller(args) => {
            let context = Context::new(&args).await?;
            context.run(controller::run(&context)).await
        }
        Command::SyncCatalog(args) => {
            let context = Context::new(&args).await?;
            context.run(sync::run(&context)).await
        }
        Command::Setup(args) => setup::run(args).await,
        Command::ConnectInit => sidecar::init().await,
        Command::Sidecar => sidecar::run().await,
        Command::Cni(args) => cni::run(args).await,
        Command::ServerStop(args) => server_stop::run(args).await,
        Command::CniProbe(args) => cni::plugin::probe(&args),
        Command::CniReady(args) => cni::readiness::run(args).await,
    }
}

#[expect(clippy::print_stderr, reason = "the program's final error")]
fn main() -> ExitCode {
    let work = async {
        if cni::plugin::is_invoked() {
            return cni::plugin::run().await;
        }
        run(Command::parse_from(cli::normalize(&Command::command(), std::env::args_os()))).await?;
        Ok(ExitCode::SUCCESS)
    };
    // Two workers suffice, and one per core of a large node would waste memory in every sidecar.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    match runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(work)) {
        Ok(status) => status,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
