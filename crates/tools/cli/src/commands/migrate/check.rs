//! `migrate check`.

use super::{PROBLEMS, in_runtime, show};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome, snapshot::inspect::losses},
    flags::{Flag, Kind},
};
use config::{flags::AgentFlags, load};
use migrate::{
    Cluster,
    check::{self, Finding, Machine, Severity, Summary},
};
use runtime::{SystemClock, WallClock as _};
use std::{fs::File, io::BufReader};

pub(crate) static COMMAND: Command = Command {
    path: "migrate check",
    synopsis: "List what would differ or not work in Praetor",
    usage: "[options] [FILE_OR_DIRECTORY...]",
    about: "Checks the configuration files of one Consul agent, a snapshot or, without\n\
            either, a running Consul cluster. It only reads. Exits with status 2 if it\n\
            finds errors.",
    flags: &[
        Flag::new(
            "bridge",
            Kind::Bool,
            "Also check the cluster for `migrate bridge`, and print the policy that it needs.",
        ),
        Flag::new(
            "config-format",
            Kind::Text,
            "Format of all files: hcl or json. Default: by file extension.",
        ),
        Flag::new("format", Kind::Text, "Output format: text or json. Default: text."),
        Flag::new(
            "live",
            Kind::Bool,
            "Check the running cluster as well as the files. Implied by -http-addr.",
        ),
        Flag::new("snapshot", Kind::Text, "Snapshot file to check for records that cannot be restored."),
    ],
    common: Common::Client,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let (is_json, is_bridged) = (session.wants_json()?, flags.bool("bridge"));
    let (local, env) = (session.local, load::env(session.env.get("CONSUL_INTRO_TOKEN").map(str::to_owned)));
    let startup = |config: &config::RuntimeConfig| local.startup_problems(config);
    let machine = Machine { env: &env, startup: &startup };
    let mut findings = Vec::new();
    if !flags.args.is_empty() {
        let agent = AgentFlags {
            config_paths: flags.args.clone(),
            config_format: flags.given("config-format").map(str::to_owned),
            ..AgentFlags::default()
        };
        findings = check::files(load::sources(agent).map_err(|e| Failure::new(e.to_string()))?, &machine);
    }
    let snapshot = flags.given("snapshot");
    if let Some(path) = snapshot {
        let file = File::open(path).map_err(|e| e.to_string());
        let lost = file.and_then(|file| losses(session, BufReader::new(file)));
        let lost = lost.map_err(|e| Failure::new(format!("Error reading {path}: {e}")))?;
        findings.extend(lost.iter().map(|loss| Finding::new(Severity::Error, "snapshot", loss)));
    }
    if (flags.args.is_empty() && snapshot.is_none())
        || flags.bool("live")
        || is_bridged
        || flags.given("http-addr").is_some()
    {
        let settings = session.settings()?;
        findings.extend(in_runtime(async |tasks| {
            let cluster = Cluster::new("agent", settings, tasks).map_err(|e| Failure::new(e.to_string()))?;
            let found = check::cluster(&cluster, &machine, SystemClock.unix_ms()).await;
            let mut found = found.map_err(|e| Failure::new(format!("Error checking the cluster: {e}")))?;
            if is_bridged {
                found.extend(check::bridge(&cluster).await);
            }
            Ok(found)
        })?);
    }
    let summary = Summary::new(findings);
    show(session, &summary, is_json)?;
    if summary.errors > 0 { Err(Failure::silent(PROBLEMS)) } else { Ok(()) }
}
