//! `reload`.

use super::{Command, Common, Context, Failure, Outcome};
use api_client::blocking::Params;

pub(super) static COMMAND: Command = Command {
    path: "reload",
    synopsis: "Reload the agent's configuration files",
    usage: "[options]",
    about: "Makes the agent reread its configuration files and apply the reloadable\n\
            settings.",
    flags: &[],
    common: Common::Client,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let client = session.client()?;
    client.put("/v1/agent/reload", Params::new(), "").map_err(Failure::request("Error reloading"))?;
    session.io.say("Configuration reload triggered");
    Ok(())
}
