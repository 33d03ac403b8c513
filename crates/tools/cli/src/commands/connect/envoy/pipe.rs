//! Hands a document to the program that takes the place of this one.
//!
//! It may hold a token, so it stands neither in a file nor in the arguments. Envoy reads no file without a path of its own, so there is a
//! named pipe, and a small process beside Envoy that fills it once and goes.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

/// First argument of the process that fills the pipe.
pub(super) const COMMAND: &str = "pipe-bootstrap";
/// How long Envoy may take to open the pipe.
const PATIENCE: Duration = Duration::from_secs(60);

/// Makes the pipe and has it filled.
pub(super) fn offer(document: &str) -> io::Result<PathBuf> {
    let name = format!("envoy-{:016x}-bootstrap.json", rand::random::<u64>());
    let path = std::env::temp_dir().join(name);
    platform::fs::create_fifo(&path)?;
    let started = start(&path, "begin", document.as_bytes()).and_then(|mut child| child.wait());
    match started {
        Ok(status) if status.success() => Ok(path),
        Ok(status) => {
            Err(io::Error::other(format!("the process that fills {} ended with {status}", path.display())))
        }
        Err(e) => Err(e),
    }
}

fn start(path: &Path, step: &str, document: &[u8]) -> io::Result<std::process::Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["connect", "envoy", COMMAND, step]).arg(path);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(document)?;
    }
    Ok(child)
}

/// The other process: the first step starts the second and ends, so that Envoy has no child that nobody waits for.
pub(super) fn run(args: &[String]) -> io::Result<()> {
    let [step, path] = args else { return Err(io::Error::other("this command is for connect envoy alone")) };
    let (mut document, path) = (Vec::new(), PathBuf::from(path));
    io::stdin().lock().read_to_end(&mut document)?;
    if step == "begin" {
        return start(&path, "fill", &document).map(|_child| ());
    }
    let (done, ended) = mpsc::channel();
    let pipe = path.clone();
    // Opening waits for a reader.
    thread::spawn(move || {
        let filled = File::options().write(true).open(pipe).and_then(|mut pipe| pipe.write_all(&document));
        let _ = done.send(filled);
    });
    let filled = ended.recv_timeout(PATIENCE).map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut));
    fs::remove_file(&path)?;
    filled?
}
