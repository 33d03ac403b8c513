//! `monitor`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use api_client::blocking::Params;

pub(super) static COMMAND: Command = Command {
    path: "monitor",
    synopsis: "Stream logs from an agent",
    usage: "[options]",
    about: "Streams a running agent's logs until interrupted. The log level may be more\n\
            verbose than the agent's own.",
    flags: &[
        Flag::new("log-level", Kind::Text, "Log level: TRACE, DEBUG, INFO (default), WARN or ERR."),
        Flag::new("log-json", Kind::Bool, "Print logs as JSON lines."),
    ],
    common: Common::Client,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let client = session.client()?;
    let mut pending = Vec::new();
    let level = session.flags.given("log-level").unwrap_or("INFO");
    let query = Params::new().with("loglevel", level).flag("logjson", session.flags.bool("log-json"));
    let interrupted = client
        .follow("/v1/agent/monitor", query, |data| {
            // A chunk may end within a character, so only whole lines are shown.
            pending.extend_from_slice(data);
            let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            session.io.show(pending.drain(..whole).as_slice());
        })
        .map_err(Failure::request("Error starting monitor"))?;
    if interrupted {
        return Ok(());
    }
    session.io.say("\nRemote side ended the monitor! This usually means that the");
    session.io.say("remote side has exited or crashed.");
    Err(Failure::silent(1))
}
