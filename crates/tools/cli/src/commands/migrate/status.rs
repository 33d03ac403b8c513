//! `migrate status`.

use super::{PROBLEMS, in_runtime, show};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use migrate::{Cluster, status};
use runtime::{SystemClock, WallClock as _};

pub(crate) static COMMAND: Command = Command {
    path: "migrate status",
    synopsis: "List the hosts that have moved, and those that remain",
    usage: "[options]",
    about: "After a restore of Consul's snapshot, lists the hosts whose Praetor agent has\n\
            joined, those that remain, and the time until they are removed. It only reads.\n\
            Exits with status 2 while hosts remain.",
    flags: &[Flag::new("format", Kind::Text, "Output format: text or json. Default: text.")],
    common: Common::ClientPartition,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let (is_json, settings) = (session.wants_json()?, session.settings()?);
    let status = in_runtime(async |tasks| {
        let cluster = Cluster::new("agent", settings, tasks).map_err(|e| Failure::new(e.to_string()))?;
        let read = status::read(&cluster, SystemClock.unix_ms()).await;
        read.map_err(|e| Failure::new(format!("Error reading the status: {e}")))
    })?;
    show(session, &status, is_json)?;
    if status.remaining > 0 { Err(Failure::silent(PROBLEMS)) } else { Ok(()) }
}
