//! `join`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use api_client::{Path, blocking::Params};

pub(super) static COMMAND: Command = Command {
    path: "join",
    synopsis: "Tell an agent to join a cluster",
    usage: "[options] ADDRESS ...",
    about: "Tells the running agent to join a cluster through the specified member\n\
            addresses.",
    flags: &[Flag::new("wan", Kind::Bool, "Join the WAN pool (servers only).")],
    common: Common::ClientPartition,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    if session.flags.args.is_empty() {
        return Err(Failure::with_help("At least one address to join must be specified."));
    }
    let client = session.client()?;
    let wan = if session.flags.bool("wan") { "1" } else { "" };
    let (mut joined, mut hint) = (0, None);
    for address in session.flags.args.clone() {
        match client.put(Path::of("/v1/agent/join/", &address), Params::new().with_some("wan", wan), "") {
            Ok(_) => joined += 1,
            Err(error) => {
                session.io.warn(format!("Error joining address '{address}': {error}"));
                hint = error.hint().or(hint);
            }
        }
    }
    if joined == 0 {
        let failure = Failure { hint, ..Failure::new("Failed to join any nodes.") };
        return Err(failure.advise(
            "Give HOST or HOST:PORT, without a scheme. The port is that of gossip: by default 8301, or 8302 with -wan.",
        ));
    }
    session.io.say(format!("Successfully joined cluster by contacting {joined} nodes."));
    Ok(())
}
