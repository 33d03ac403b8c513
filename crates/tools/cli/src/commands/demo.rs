//! `demo`, which runs the example federation.

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use ::demo::Action;
use std::path::PathBuf;

pub(super) static COMMAND: Command = Command {
    path: "demo",
    synopsis: "Run three federated datacenters and a mesh on this machine",
    usage: "[options] [kill NAME | start [NAME]]",
    about: "Runs three datacenters that federate through mesh gateways, with TLS and ACLs,\n\
            and a bookshop in their service mesh. It checks that they work, prints commands\n\
            to try and the address of the web UI, and runs until it is interrupted. It\n\
            needs Linux, and listens only on loopback addresses.\n\n\
            Each process has a directory with its configuration files and its log. From\n\
            another terminal, kill a process by that name, or the primary's leader, and\n\
            start what has ended again:\n\n    \
            praetor demo kill dc2-g1\n    \
            praetor demo kill leader\n    \
            praetor demo start",
    flags: &[Flag::new(
        "dir",
        Kind::Text,
        "Directory for the demo's files: new, empty, or from an earlier run, whose files are replaced. Default: praetor-demo. [PRAETOR_DEMO_DIR]",
    )],
    common: Common::None,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let chosen = session.flags.given("dir").or_else(|| session.env.get("PRAETOR_DEMO_DIR"));
    let directory =
        PathBuf::from(chosen.filter(|path| !path.is_empty()).unwrap_or(::demo::DEFAULT_DIRECTORY));
    let failed = |error: ::demo::Error| Failure::new(error.to_string());
    let action = match session.flags.args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => {
            let mut print = |text: &str| session.io.try_show(text);
            return ::demo::run(&directory, &mut print).map_err(failed);
        }
        // The demo starts its application in this way.
        ["serve", instance] => return ::demo::serve(instance).map_err(failed),
        ["kill", name] => Action::Kill(name.to_owned()),
        ["start", name] => Action::Start(Some(name.to_owned())),
        ["start"] => Action::Start(None),
        _ => return Err(Failure::with_help("Expected no arguments, `kill NAME` or `start [NAME]`")),
    };
    session.io.say(::demo::request(&directory, &action).map_err(failed)?);
    Ok(())
}
