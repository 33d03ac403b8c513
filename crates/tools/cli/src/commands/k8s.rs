//! `k8s`: replaces this process with `praetor-k8s`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::text::os_words;
use std::path::{Path, PathBuf};

const PROGRAM: &str = "praetor-k8s";

pub(super) static COMMAND: Command = Command {
    path: "k8s",
    synopsis: "Inspect an installation on Kubernetes",
    usage: "<subcommand> [options] [args]",
    about: "Runs praetor-k8s with the given arguments. That program must be in the same\n\
            directory as this one, or on the PATH. To list its subcommands:\n\n    \
            praetor k8s help",
    flags: &[],
    common: Common::None,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let args = &session.flags.args;
    let own = std::env::current_exe().ok();
    let Some(program) = find(own.as_deref(), session.env.get("PATH").unwrap_or_default()) else {
        if matches!(&args[..], [flag] if matches!(flag.as_str(), "-h" | "-help" | "--help")) {
            session.io.say(session.help);
            return Ok(());
        }
        return Err(Failure::new(format!(
            "{PROGRAM} was not found next to this program or on the PATH. Install it from a checkout with:\n\n    \
             cargo install --locked --path crates/k8s"
        )));
    };
    // `praetor-k8s` does not take long flags with one dash.
    let args = args.iter().map(|arg| if arg == "-help" { "--help" } else { arg });
    let error = platform::process::exec(std::process::Command::new(&program).args(args));
    Err(Failure::new(format!("Failed to run {}: {}", program.display(), os_words(&error))))
}

/// Finds `praetor-k8s` next to this executable (`own`) or in `path`. Skips relative directories, so that no binary from the working
/// directory is run.
fn find(own: Option<&Path>, path: &str) -> Option<PathBuf> {
    let beside = own.and_then(Path::parent).map(Path::to_owned);
    let directories = beside.into_iter().chain(std::env::split_paths(path)).filter(|dir| dir.is_absolute());
    directories
        .map(|dir| dir.join(PROGRAM))
        .find(|file| file.metadata().is_ok_and(|m| platform::fs::is_executable(&m)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn the_neighbour_is_preferred_to_the_path() {
        let (beside, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let install = |dir: &Path, mode| {
            let file = dir.join(PROGRAM);
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            file
        };
        let found = || find(Some(&beside.path().join("praetor")), other.path().to_str().unwrap());
        assert_eq!(found(), None);
        let on_path = install(other.path(), 0o755);
        install(beside.path(), 0o644);
        assert_eq!(found(), Some(on_path), "a file that is not executable is skipped");
        let neighbour = install(beside.path(), 0o755);
        assert_eq!(found(), Some(neighbour));
    }
}
