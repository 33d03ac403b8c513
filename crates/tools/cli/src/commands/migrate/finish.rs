//! `migrate finish`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::blocking::Params;
use serde::Deserialize;
use std::time::Duration;

pub(crate) static COMMAND: Command = Command {
    path: "migrate finish",
    synopsis: "Take over keys and locks from Consul, and end the forwarding",
    usage: "[options]",
    about: "Has the leader check that no Consul client is left, freeze Consul by reloading\n\
            its servers, and take over its keys, sessions, ACLs, config entries, prepared\n\
            queries and external services. The files of Consul's servers must set\n\
            limits.request_limits to enforce a write_rate of 0. Writes wait meanwhile.\n\
            The servers go on if this command is interrupted, and it can be run again.",
    flags: &[Flag::new("allow-loss", Kind::Bool, "Drop the records of Consul that cannot be converted.")],
    common: Common::Server,
    run,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The reason for a delay may differ with each attempt.
const POLLS_PER_REPORT: u32 = 25;
/// Consecutive failures to read the phase, which outlast an election.
const FAILURES_MAX: u32 = 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Migration {
    phase: String,
    error: String,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let query = Params::new().with("allow-loss", session.flags.bool("allow-loss").to_string());
    let client = session.client()?;
    let started = client.put("/v1/operator/migration/finish", client.scoped(query), "");
    let mut now: Migration =
        started.and_then(|answer| answer.json()).map_err(Failure::request("Error finishing"))?;
    let (mut failures, mut shown, mut quiet_polls) = (0, String::new(), 0u32);
    while now.phase == "finishing" {
        quiet_polls = quiet_polls.saturating_sub(1);
        if !now.error.is_empty() && now.error != shown && quiet_polls == 0 {
            quiet_polls = POLLS_PER_REPORT;
            shown.clone_from(&now.error);
            session.io.say(format!("Trying again: {shown}"));
        }
        std::thread::sleep(POLL_INTERVAL);
        match client
            .get("/v1/operator/migration", client.scoped(Params::new()))
            .and_then(|answer| answer.json())
        {
            Ok(read) => (now, failures) = (read, 0),
            Err(_) if failures < FAILURES_MAX => failures += 1,
            Err(error) => {
                return Err(Failure::request(
                    "The servers go on, but their progress is unknown; run it again",
                )(error));
            }
        }
    }
    match now.phase.as_str() {
        "finished" => {
            session.io.say("Finished: Praetor owns the data. Stop Consul's servers.");
            Ok(())
        }
        "failed" => Err(Failure::new(format!("Error finishing: {}", now.error))),
        "refusing" => Err(Failure::new("Error finishing: the leader has no migration.consul_addresses")),
        _ => Err(Failure::new("Error finishing: no migration is in progress")),
    }
}
