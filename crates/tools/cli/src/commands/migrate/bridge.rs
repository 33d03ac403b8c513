//! `migrate bridge`.

use super::{
    in_runtime,
    sides::{settings, with_sides},
};
use crate::{
    child::Signals,
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use migrate::{Cluster, Selection, bridge::Clusters};
use std::cell::RefCell;

pub(crate) static COMMAND: Command = Command {
    path: "migrate bridge",
    synopsis: "Let Consul and Praetor serve one datacenter while its hosts move",
    usage: "-source-addr=CONSUL -dest-addr=PRAETOR [options]",
    about: "Mirrors nodes, services and checks in both directions, and copies KV data, ACL\n\
            objects, config entries and prepared queries from Consul, the source, to Praetor.\n\
            It deletes from Praetor those that Consul lacks. Run it on several hosts: one has\n\
            the lock, and the others stand by. Praetor's servers must have the destination's\n\
            token in acl.tokens.migration_bridge. It exits after `migrate finish`.",
    flags: &with_sides::<1, 17>([Flag::new(
        "exclude",
        Kind::List,
        "Do not copy what this selector of `migrate copy` matches. May be repeated.",
    )]),
    common: Common::None,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let selection =
        Selection::parse(&[], session.flags.list("exclude")).map_err(|e| Failure::new(e.to_string()))?;
    let (source, dest) = (settings(session, "source", true)?, settings(session, "dest", true)?);
    let anonymous = settings(session, "dest", false)?;
    // It holds two connections for each node.
    platform::process::raise_open_files(u64::MAX);
    in_runtime(async |tasks| {
        let connect = |role, settings| {
            Cluster::new(role, settings, tasks.clone())
                .map_err(|e| Failure::new(format!("Error connecting to the {role}: {e}")))
        };
        let local = |settings| connect("destination", settings).map(Cluster::without_forwarding);
        let clusters = Clusters {
            consul: &connect("source", source)?,
            praetor: &local(dest)?,
            praetor_anonymous: &local(anonymous)?,
        };
        let mut signals = Signals::new().map_err(Failure::new)?;
        let stop = async {
            signals.next().await;
        };
        let io = RefCell::new(&mut session.io);
        let print = |line: &str| io.borrow_mut().say(line);
        let bridged = migrate::bridge::run(clusters, selection, &runtime::SystemClock, stop, &print).await;
        bridged.map_err(|e| Failure::new(format!("Error bridging: {e}")))
    })
}
