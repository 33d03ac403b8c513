//! `migrate copy`.

use super::{
    PROBLEMS, in_runtime,
    sides::{settings, text, with_sides},
};
use crate::{
    child::Signals,
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use migrate::{Cluster, Selection, copy::Options};
use std::path::{Path, PathBuf};

pub(crate) static COMMAND: Command = Command {
    path: "migrate copy",
    synopsis: "Copy data from one running cluster to another",
    usage: "-source-addr=ADDRESS -dest-addr=ADDRESS [options]",
    about: "Copies KV data, ACL objects with their secrets, config entries, prepared queries,\n\
            external services, namespaces and partitions. Either side can be Consul or\n\
            Praetor. It changes and deletes only what it wrote itself, and reports other\n\
            differences as conflicts. Exits with status 2 if conflicts or errors remain.\n\n\
            A selector is KIND, KIND:NAME or KIND:PREFIX*, such as kv:app/* or\n\
            config:service-resolver/web. The kinds are kv, config, query, namespace,\n\
            partition, acl (policy, role, token, auth-method, binding-rule) and catalog\n\
            (node, service).",
    flags: &with_sides::<7, 23>([
        Flag::new("dry-run", Kind::Bool, "Print what would change, and change nothing."),
        Flag::new("exclude", Kind::List, "Leave out what this selector matches. May be repeated."),
        Flag::new("follow", Kind::Bool, "Keep the destination current until interrupted."),
        Flag::new("include", Kind::List, "Copy only what this selector matches. May be repeated."),
        Flag::new("overwrite", Kind::Bool, "Resolve conflicts in favour of the source."),
        Flag::new("prune", Kind::Bool, "Also delete the selected objects that only the destination has."),
        text(
            "state-dir",
            "Directory for the record of what was copied. Default: ~/.local/state/praetor/migrate.",
        ),
    ]),
    common: Common::None,
    run,
};

fn state_dir(session: &Context<'_, '_>) -> Result<PathBuf, Failure> {
    let home = || session.env.get("HOME").map(|home| Path::new(home).join(".local/state"));
    let default = || session.env.get("XDG_STATE_HOME").map(PathBuf::from).or_else(home);
    let given = session.flags.given("state-dir").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let dir = given.or_else(|| default().map(|dir| dir.join("praetor/migrate")));
    dir.ok_or_else(|| Failure::new("Missing -state-dir, and HOME is not set"))
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flags = &session.flags;
    let options = Options {
        selection: Selection::parse(flags.list("include"), flags.list("exclude"))
            .map_err(|e| Failure::new(e.to_string()))?,
        follow: flags.bool("follow"),
        dry_run: flags.bool("dry-run"),
        overwrite: flags.bool("overwrite"),
        prune: flags.bool("prune"),
        state_dir: state_dir(session)?,
    };
    if options.follow && (options.dry_run || options.prune) {
        return Err(Failure::new("-follow cannot be combined with -dry-run or -prune"));
    }
    let (source, dest) = (settings(session, "source", true)?, settings(session, "dest", true)?);
    let in_sync = in_runtime(async |tasks| {
        let connect = |role, settings| {
            Cluster::new(role, settings, tasks.clone())
                .map_err(|e| Failure::new(format!("Error connecting to the {role}: {e}")))
        };
        let (source, dest) = (connect("source", source)?, connect("destination", dest)?);
        let mut signals = Signals::new().map_err(Failure::new)?;
        let stop = async {
            signals.next().await;
        };
        let mut print = |line: &str| session.io.say(line);
        let copied =
            migrate::copy::run((&source, &dest), options, &runtime::SystemClock, stop, &mut print).await;
        copied.map_err(|e| Failure::new(format!("Error copying: {e}")))
    })?;
    if in_sync { Ok(()) } else { Err(Failure::silent(PROBLEMS)) }
}
