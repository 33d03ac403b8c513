//! `info`.

use super::{Command, Common, Context, Failure, Outcome};
use api_client::blocking::Params;
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) static COMMAND: Command = Command {
    path: "info",
    synopsis: "Show debugging information about an agent",
    usage: "[options]",
    about: "Shows the agent's internal state and statistics, for troubleshooting.",
    flags: &[],
    common: Common::Client,
    run,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    stats: Option<BTreeMap<String, BTreeMap<String, String>>>,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let client = session.client()?;
    let answer = client.get("/v1/agent/self", Params::new());
    let answer: Answer = answer.and_then(|a| a.json()).map_err(Failure::request("Error querying agent"))?;
    for (block, values) in answer.stats.unwrap_or_default() {
        session.io.say(format!("{block}:"));
        for (key, value) in values {
            session.io.say(format!("\t{key} = {value}"));
        }
    }
    Ok(())
}
