//! Commands for operators.

mod admin;
mod check;
mod cluster;
mod controller;
mod flags;
mod output;
mod proxy;
mod recover;
mod sidecars;
mod status;

pub(crate) use flags::normalize;

use anyhow::Result;
use cluster::Cluster;

/// The commands behind `praetor k8s`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the release's health, and why a pod is not in the mesh
    Status(status::Args),
    /// Show what would be injected, registered or refused, without a cluster
    Check(check::Args),
    /// Inspect sidecars and gateways
    Proxy(proxy::Args),
    /// Recover the servers after most of them have lost their volumes or nodes
    Recover(recover::Args),
    /// Inspect the release's configuration
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
        #[command(flatten)]
        cluster: cluster::Args,
    },
}

/// The subcommands of `config`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show the configuration and chart values that the components run with
    Read {
        /// The output format
        #[arg(short, long, value_enum, default_value = "yaml")]
        output: ConfigFormat,
        #[command(flatten)]
        release: cluster::ReleaseArgs,
    },
}

/// The formats of `config read`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum ConfigFormat {
    Yaml,
    Json,
}

pub(crate) async fn run(command: Command) -> Result<()> {
    match command {
        Command::Status(args) => status::run(&args).await,
        Command::Check(args) => check::run(&args),
        Command::Proxy(args) => proxy::run(args).await,
        Command::Recover(args) => recover::run(&args).await,
        Command::Config { command: ConfigCommand::Read { output, release }, cluster } => {
            let config = Cluster::connect(&cluster).await?.release(&release).await?.config;
            match output {
                ConfigFormat::Yaml => output::print(&serde_saphyr::to_string(&config)?),
                ConfigFormat::Json => output::print_json(&config),
            }
        }
    }
}
