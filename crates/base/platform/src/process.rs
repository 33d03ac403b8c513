//! This process's environment and limits, and the programs that it starts.

#[cfg(test)]
mod tests;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

use crate::Os;
use std::{collections::BTreeMap, io, process::Stdio, time::Duration};
use tokio::process::Command;

/// Options for spawning a child process as a [`Group`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Options {
    /// Whether the child may read from our terminal.
    /// On Unix, such a child must share our process group, so its descendants cannot be signalled.
    pub reads_terminal: bool,
    /// The child must not outlive this process, even if this process is killed.
    pub is_guarded: bool,
}

impl Group {
    /// Starts a program with one pipe for its stdout and stderr, which keeps their order.
    pub async fn spawn_captured(mut command: Command) -> io::Result<(Self, Output)> {
        let (output, writer) = pipe().await?;
        command.stdout(writer.try_clone()?).stderr(writer);
        Ok((Self::spawn(command, Options::default())?, output))
    }

    /// Starts a program with a pipe for its stdout alone.
    pub async fn spawn_piped(mut command: Command) -> io::Result<(Self, Output)> {
        let (output, writer) = pipe().await?;
        command.stdout(writer);
        Ok((Self::spawn(command, Options::default())?, output))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Builds a command for a user-supplied program name. On Windows, the name may omit an extension from `PATHEXT`, such as `.cmd`.
pub fn command(program: &str) -> Command {
    #[cfg(windows)]
    if let Ok(path) = which::which(program) {
        return Command::new(path);
    }
    Command::new(program)
}

/// Reads an environment variable. On Windows, `HOME` and `TMPDIR` fall back to the equivalent Windows variables.
pub fn variable(name: &str) -> Option<String> {
    let default = match (Os::CURRENT, name) {
        (Os::Windows, "HOME") => std::env::home_dir(),
        (Os::Windows, "TMPDIR") => Some(std::env::temp_dir()),
        _ => None,
    };
    std::env::var(name).ok().or(default.map(|path| path.display().to_string()))
}

/// All environment variables. On Windows, names are case-insensitive and are returned in upper case.
pub fn variables() -> BTreeMap<String, String> {
    let all = std::env::vars_os().map(|(name, value)| {
        let name = if cfg!(windows) { name.to_ascii_uppercase() } else { name };
        (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
    });
    all.chain(["HOME", "TMPDIR"].into_iter().filter_map(|name| Some((name.to_owned(), variable(name)?))))
        .collect()
}

/// Opens a URL in the user's browser, without waiting for it.
pub fn open_browser(url: &str) -> io::Result<()> {
    let (program, first) = match Os::CURRENT {
        Os::Linux => ("xdg-open", None),
        Os::MacOs => ("open", None),
        Os::Windows => ("rundll32", Some("url.dll,FileProtocolHandler")),
    };
    let mut command = std::process::Command::new(program);
    command
        .args(first)
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map(drop)
}

/// Disables transparent huge pages. Where Linux enables them by default, touching a single byte can add 2 MiB of resident memory.
pub fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    let _unsupported = rustix::thread::disable_transparent_huge_pages(true);
}

/// Sets the nice value of the calling thread. Only Linux has per-thread nice values.
pub fn set_thread_nice(nice: i32) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => { Ok(rustix::process::setpriority_process(None, nice)?) }
        _ => {
            let _ = nice;
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}

/// The CPU time that the calling thread has used. Windows does not count it finely enough.
pub fn thread_cpu_time() -> Option<Duration> {
    cfg_select! {
        // Through libc, because rustix calls the vDSO, which valgrind unmaps.
        unix => { nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().ok().map(Duration::from) }
        _ => { None }
    }
}

/// Returns the OS error that a process gets when it reaches its limit of open files.
pub fn out_of_descriptors() -> io::Error {
    io::Error::from_raw_os_error(OUT_OF_DESCRIPTORS[0])
}

/// Whether the process or the system is at its limit of open files.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| OUT_OF_DESCRIPTORS.contains(&code))
}
