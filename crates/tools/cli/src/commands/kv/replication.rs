//! `kv replication`.

use super::{FORMAT, print_list, required_argument, warn_of_star};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome, lookup::try_read},
    flags::{Flag, Kind},
};
use api_client::blocking::{Client, Params};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// How long `enable` waits for the first listing of the prefix, or its failure.
const FIRST_SYNC_WAIT: Duration = Duration::from_secs(3);
const PREFIXES_PATH: &str = "/v1/kv-replication/prefixes";

pub(crate) static ENABLE: Command = Command {
    path: "kv replication enable",
    synopsis: "Replicate a prefix into this datacenter",
    usage: "[options] PREFIX",
    about: "Makes a prefix of a secondary datacenter a read-only replica of the primary. The prefix / covers all keys.",
    flags: &[Flag::new("overwrite", Kind::Bool, "Replace and delete existing local keys under the prefix.")],
    common: Common::ServerTenancy,
    run: enable,
};

pub(crate) static DISABLE: Command = Command {
    path: "kv replication disable",
    synopsis: "Stop replicating a prefix",
    usage: "[options] PREFIX",
    about: "Stops replicating a prefix. Its keys stay, and become writable.",
    flags: &[],
    common: Common::ServerTenancy,
    run: disable,
};

pub(crate) static PREFIXES: Command = Command {
    path: "kv replication prefixes",
    synopsis: "List the replicated prefixes",
    usage: "[options]",
    about: "Lists the replicated prefixes of a namespace, and how current each is.",
    flags: &[FORMAT],
    common: Common::ServerTenancy,
    run: prefixes,
};

fn enable(session: &mut Context<'_, '_>) -> Outcome {
    let prefix = required_argument(session, "PREFIX")?;
    let query = Params::new().flag("overwrite", session.flags.bool("overwrite"));
    let client = session.client()?;
    let answer = client.put(&format!("/v1/kv-replication/prefix/{prefix}"), client.scoped(query), "");
    answer.map_err(Failure::request("Error enabling replication"))?;
    session.io.say(format!("Success! Replicating prefix: {prefix}"));
    warn_of_star(session, &prefix, "replication");
    let is_waiting = |row: &Value| row["Prefix"] == prefix && row["Ready"] == false;
    let begun = Instant::now();
    while try_read::<Vec<Value>>(&client, PREFIXES_PATH, Params::new())
        .is_some_and(|rows| rows.iter().any(is_waiting))
    {
        if let Some(error) = last_error(&client).filter(|error| error.contains(&format!("{prefix:?}"))) {
            session.io.warn(failing(&error));
            break;
        }
        if begun.elapsed() > FIRST_SYNC_WAIT {
            session.io.warn(
                "Note: the prefix is not ready yet, so keys may be missing. `kv replication prefixes` shows when it is, or why not.",
            );
            break;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Why the replication of keys fails, if it does and the token may know.
fn last_error(client: &Client) -> Option<String> {
    let view: Value = try_read(client, "/v1/operator/federation", Params::new())?;
    let keys =
        view["Replication"].as_array()?.iter().find(|one| one["Kind"] == "kv" && one["Healthy"] == false)?;
    keys["LastError"].as_str().filter(|error| !error.is_empty()).map(str::to_owned)
}

fn failing(error: &str) -> String {
    let remedy = match error.contains("token") || error.contains("Permission denied") {
        true => "The token in acl.tokens.replication needs a key_prefix rule for it with policy = \"list\".",
        false => "`operator federation` shows whether the primary is reachable.",
    };
    format!("Warning: replication fails, and is retried: {error}\n{remedy}")
}

fn disable(session: &mut Context<'_, '_>) -> Outcome {
    let path = format!("/v1/kv-replication/prefix/{}", required_argument(session, "PREFIX")?);
    let client = session.client()?;
    client
        .delete(&path, client.scoped(Params::new()), "")
        .map_err(Failure::request("Error disabling replication"))?;
    session.io.say("Success! The keys are now local and writable");
    Ok(())
}

fn prefixes(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    print_list(session, PREFIXES_PATH, Params::new(), &["Prefix", "Ready", "PrimaryIndex", "LastSync"])?;
    if let Some(error) = last_error(&session.client()?) {
        session.io.warn(failing(&error));
    }
    Ok(())
}
