//! `kv changes`.

use super::get::Pair;
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::blocking::Params;
use serde::Deserialize;

pub(crate) static COMMAND: Command = Command {
    path: "kv changes",
    synopsis: "List the keys that changed after an index",
    usage: "[options] [PREFIX]",
    about: "Prints the keys under a prefix that were written or deleted after an index, and then the index to continue from. \
            Without -index, it prints all keys. It fails if the servers no longer know the changes.",
    flags: &[
        Flag::new("base64", Kind::Bool, "Show values as base64."),
        super::FORMAT,
        Flag::new("index", Kind::Uint, "The index that the previous call printed."),
        Flag::new("wait", Kind::Bool, "Wait until something has changed."),
    ],
    common: Common::ServerTenancy,
    run,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Changes {
    index: u64,
    full: bool,
    changed: Vec<Pair>,
    deleted: Vec<String>,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(1)?;
    let json = session.wants_json()?;
    let waits = session.flags.bool("wait");
    let path = format!("/v1/changes/kv/{}", super::key_argument(session));
    let mut index = session.flags.number::<u64>("index").unwrap_or(0);
    let client = session.client()?;
    let failed = || Failure::request("Error reading the changes");
    let (answer, changes) = loop {
        let query =
            Params::new().with("index", index.to_string()).with("wait", if waits { "10s" } else { "1ms" });
        let answer = client.get(&path, client.scoped(query)).map_err(failed())?;
        let changes: Changes = answer.json().map_err(failed())?;
        if !waits || changes.full || !changes.changed.is_empty() || !changes.deleted.is_empty() {
            break (answer, changes);
        }
        index = changes.index;
    };
    if json {
        session.io.say_json(watch::indent(&answer.text(), 4));
        return Ok(());
    }
    for key in &changes.deleted {
        session.io.say_name(format!("delete {key}"));
    }
    for pair in &changes.changed {
        session.io.show_name(&format!("put {}:", pair.key));
        session.io.show(&pair.bytes(session.flags.bool("base64")));
        session.io.put(b"\n");
    }
    session.io.say(format!("index {}", changes.index));
    Ok(())
}
