//! Process groups and resource limits.

pub use tokio::net::unix::pipe::Receiver as Output;

use super::Options;
use crate::{Os, signal::Signal};
use rustix::process::{self as sys, Pid, Resource, Rlimit, WaitOptions};
use std::{
    borrow::Cow,
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt as _,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::Path,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::process::{Child, ChildStdin, Command};

/// The file extension that scripts require.
pub const SCRIPT_SUFFIX: &str = "";

pub(super) const OUT_OF_DESCRIPTORS: [i32; 2] = [libc::EMFILE, libc::ENFILE];

/// Interval at which a terminated process group is checked for remaining members.
const GROUP_POLL: Duration = Duration::from_millis(20);

/// Builds a command that runs `line` in `shell`, by default `/bin/sh`.
pub fn in_shell(shell: Option<&OsStr>, line: &OsStr) -> Command {
    let mut command = Command::new(shell.unwrap_or("/bin/sh".as_ref()));
    command.arg("-c").arg(line);
    command
}

/// Runs an executable script. A script without a `#!` line is interpreted by the shell.
pub fn script(shell: Option<&OsStr>, path: &Path) -> io::Result<Command> {
    let quoted = shlex::bytes::try_quote(path.as_os_str().as_bytes()).map_err(io::Error::other)?;
    Ok(in_shell(shell, OsStr::from_bytes(&quoted)))
}

/// A program's output as text.
pub fn decode_output(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

/// Replaces this process with a program. Returns only if that fails.
pub fn exec(command: &mut std::process::Command) -> io::Error {
    command.exec()
}

/// The number of the signal that has ended a program.
pub fn fatal_signal(status: ExitStatus) -> Option<i32> {
    status.signal()
}

/// The soft limit on open files, if there is one.
pub fn open_files_limit() -> Option<u64> {
    sys::getrlimit(Resource::Nofile).current
}

/// Raises the soft limit on open files towards `wanted`, and returns the new limit.
pub fn raise_open_files(wanted: u64) -> Option<u64> {
    /// The value of `OPEN_MAX`. macOS may reject a higher soft limit even when it reports no hard limit.
    const MACOS_FALLBACK: u64 = 10_240;
    let limit = sys::getrlimit(Resource::Nofile);
    let raise = |to: u64| {
        let current = limit.current.map(|soft| soft.max(to.min(limit.maximum.unwrap_or(to))));
        sys::setrlimit(Resource::Nofile, Rlimit { current, ..limit })
    };
    if raise(wanted).is_err() && Os::CURRENT == Os::MacOs {
        let _unchanged = raise(MACOS_FALLBACK);
    }
    open_files_limit()
}

pub(super) async fn pipe() -> io::Result<(Output, io::PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((Output::from_owned_fd(reader.into())?, writer))
}

/// A child process and its descendants. Dropping this before the child exits kills them all.
#[derive(Debug)]
pub struct Group {
    child: Child,
    /// The child's process group ID; `None` if the child shares our process group.
    group: Option<Pid>,
    _watchdog: Option<Watchdog>,
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

impl Group {
    /// Starts the program.
    pub fn spawn(mut command: Command, options: Options) -> io::Result<Self> {
        let has_own_group = !options.reads_terminal || std::fs::File::open("/dev/tty").is_err();
        if has_own_group {
            command.process_group(0);
        }
        let child = command.kill_on_drop(true).spawn()?;
        let pid = pid_of(&child);
        let watchdog = pid.filter(|_| options.is_guarded).and_then(|pid| Watchdog::start(pid, has_own_group));
        Ok(Self { child, group: pid.filter(|_| has_own_group), _watchdog: watchdog })
    }

    /// The program's process ID, until it has been waited for.
    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Takes the program's stdin, if that is a pipe.
    pub fn stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits for the child, but not for its descendants. Cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// The program's status, if it has exited.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Asks the process group to exit by sending it `signal`.
    pub fn stop(&mut self, signal: Signal) {
        self.send(signal.raw());
    }

    /// Kills the process group, unless the child has already been reaped.
    pub fn kill(&mut self) {
        self.send(sys::Signal::KILL);
    }

    fn send(&self, signal: sys::Signal) {
        // Once the child is reaped, its PID may be reused.
        let Some(pid) = pid_of(&self.child) else { return };
        let _exited = if self.group.is_some() {
            sys::kill_process_group(pid, signal)
        } else {
            sys::kill_process(pid, signal)
        };
    }

    /// Sends SIGTERM to the process group, then SIGKILL if any member is still running after `grace`. Waiting for the child alone is not
    /// enough, because a shell exits before the programs that it started.
    pub async fn terminate(&mut self, grace: Duration) {
        // Become a subreaper so that we can reap orphans, whose zombies would keep the group alive. A failure only prolongs the wait.
        #[cfg(target_os = "linux")]
        let _ = sys::set_child_subreaper(Some(sys::getpid()));
        self.stop(Signal::Terminate);
        if tokio::time::timeout(grace, self.wait_for_all()).await.is_err() {
            self.kill();
            if let Some(group) = self.group {
                let _exited = sys::kill_process_group(group, sys::Signal::KILL);
            }
        }
    }

    async fn wait_for_all(&mut self) {
        // The exit status can be discarded here, because a later `wait` returns it again.
        let _ = self.wait().await;
        let Some(group) = self.group else { return };
        while sys::test_kill_process_group(group).is_ok() {
            if !matches!(sys::waitpgid(group, WaitOptions::NOHANG), Ok(Some(_))) {
                tokio::time::sleep(GROUP_POLL).await;
            }
        }
    }
}

/// A helper process that kills our child if we die without cleaning up, as on SIGKILL. It detects our death as EOF on a pipe. Unlike a
/// parent-death signal, it can kill the child's whole process group.
#[derive(Debug)]
struct Watchdog(std::process::Child);

impl Watchdog {
    /// Starts a watchdog shell for the process or process group `pid`. Returns `None` on a system without a shell.
    fn start(pid: Pid, is_group: bool) -> Option<Self> {
        let target = if is_group { -pid.as_raw_nonzero() } else { pid.as_raw_nonzero() };
        let mut command =
            in_shell(None, format!("read -r line; kill -s KILL -- {target}").as_ref()).into_std();
        command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .ok()
            .map(Self)
    }
}

impl Drop for Watchdog {
    /// Kills the watchdog process before its pipe closes, because the watchdog treats a closed pipe as this process's death.
    fn drop(&mut self) {
        let _stopped = self.0.kill().and_then(|()| self.0.wait());
    }
}
