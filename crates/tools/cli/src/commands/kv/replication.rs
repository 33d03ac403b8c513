//! `kv replication`.

use super::{FORMAT, print_list, required_argument};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::blocking::Params;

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
    Ok(())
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
    print_list(
        session,
        "/v1/kv-replication/prefixes",
        Params::new(),
        &["Prefix", "Ready", "PrimaryIndex", "LastSync"],
    )
}
