//! Passes the bootstrap configuration to Envoy across `exec`.
//!
//! The bootstrap may contain a token, so it must not appear in a file or in the arguments. Envoy needs a real path, so it gets a
//! named pipe, which a helper process writes once before exiting.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

/// The first argument of the helper process that writes the pipe.
pub(super) const COMMAND: &str = "pipe-bootstrap";
/// How long Envoy may take to open the pipe.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates the named pipe and starts the helper process that writes `document` to it.
pub(super) fn offer(document: &str) -> io::Result<PathBuf> {
    offer_in(&std::env::temp_dir(), &std::env::current_exe()?, document)
}

fn offer_in(directory: &Path, helper: &Path, document: &str) -> io::Result<PathBuf> {
    let path = directory.join(format!("envoy-{:016x}-bootstrap.json", rand::random::<u64>()));
    platform::fs::create_fifo(&path)?;
    let error = match start(helper, &path, "begin", document.as_bytes()).and_then(|mut child| child.wait()) {
        Ok(status) if status.success() => return Ok(path),
        Ok(status) => {
            io::Error::other(format!("the process that fills {} ended with {status}", path.display()))
        }
        Err(error) => error,
    };
    // No helper is left to remove the pipe. Its error matters more than a failed removal.
    let _ = fs::remove_file(&path);
    Err(error)
}

fn start(helper: &Path, path: &Path, step: &str, document: &[u8]) -> io::Result<std::process::Child> {
    let mut command = Command::new(helper);
    command.args(["connect", "envoy", COMMAND, step]).arg(path);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(document)?;
    }
    Ok(child)
}

/// The helper process. It spawns a second process and exits, as in a double fork, so that Envoy is not left with a zombie child.
pub(super) fn run(args: &[String]) -> io::Result<()> {
    let [step, path] = args else {
        return Err(io::Error::other("this command is internal to connect envoy"));
    };
    let (mut document, path) = (Vec::new(), PathBuf::from(path));
    io::stdin().lock().read_to_end(&mut document)?;
    if step == "begin" {
        return start(&std::env::current_exe()?, &path, "fill", &document).map(|_child| ());
    }
    let (done, ended) = mpsc::channel();
    let pipe = path.clone();
    // Use a thread, because opening a named pipe blocks until there is a reader.
    thread::spawn(move || {
        let filled = File::options().write(true).open(pipe).and_then(|mut pipe| pipe.write_all(&document));
        let _ = done.send(filled);
    });
    let filled =
        ended.recv_timeout(OPEN_TIMEOUT).map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut));
    fs::remove_file(&path)?;
    filled?
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_failed_helper_leaves_no_pipe() {
        let directory = tempfile::tempdir().unwrap();
        for helper in [directory.path().join("missing"), PathBuf::from("false")] {
            offer_in(directory.path(), &helper, "{}").unwrap_err();
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "{helper:?}");
        }
    }
}
