//! `force-leave`.

use super::{Command, Common, Context, Failure, Outcome, members::status_of};
use crate::flags::{Flag, Kind};
use api_client::{Path, blocking::Params};

pub(super) static COMMAND: Command = Command {
    path: "force-leave",
    synopsis: "Force a cluster member into the \"left\" state",
    usage: "[options] NODE",
    about: "Marks a failed member as left. Use it for nodes that will not return; a live\n\
            member rejoins automatically.",
    flags: &[
        Flag::new("prune", Kind::Bool, "Also remove the node from the member list."),
        Flag::new("wan", Kind::Bool, "Use the WAN pool, where names are node.datacenter."),
    ],
    common: Common::ClientPartition,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let [node] = session.flags.args.as_slice() else {
        return Err(Failure::with_help("A single node name must be specified to force leave."));
    };
    let (path, node) = (Path::of("/v1/agent/force-leave/", node), node.clone());
    let client = session.client()?;
    let status = status_of(&client, &node, session.flags.bool("wan"));
    let flag = |name| if session.flags.bool(name) { "1" } else { "" };
    let query = Params::new().with_some("prune", flag("prune")).with_some("wan", flag("wan"));
    client.put(path, client.scoped(query), "").map_err(Failure::request("Error force leaving"))?;
    match status {
        Some("alive") => session.io.warn(format!(
            "Warning: {node:?} was alive, and a running agent stays a member. Run `leave` on it, or stop it and repeat this when it has failed."
        )),
        Some("left") if !session.flags.bool("prune") => {
            session.io.unchanged(format!("{node:?} had already left"), "To remove it from the member list, add -prune.");
        }
        _ => {}
    }
    Ok(())
}
