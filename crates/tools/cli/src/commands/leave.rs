//! `leave`.

use super::{Command, Common, Context, Failure, Outcome};
use api_client::blocking::Params;

pub(super) static COMMAND: Command = Command {
    path: "leave",
    synopsis: "Gracefully leave the cluster and shut down",
    usage: "[options]",
    about: "Makes the agent leave the cluster and shut down. Other members mark it as left\n\
            rather than failed.",
    flags: &[],
    common: Common::Client,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    if !session.flags.args.is_empty() {
        session.io.say(session.help);
        let args = session.flags.args.join(" ");
        return Err(Failure::new(format!("Error found unexpected args: [{args}]")));
    }
    let client = session.client()?;
    client.put("/v1/agent/leave", Params::new(), "").map_err(Failure::request("Error leaving"))?;
    session.io.say("Graceful leave complete");
    Ok(())
}
