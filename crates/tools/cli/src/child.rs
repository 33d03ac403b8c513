//! Programs that commands start: `watch`, `lock`.

use crate::{Env, text::os_words};
use rustix::process::{Pid, Signal, WaitOptions};
use std::{
    io,
    process::{ExitStatus, Stdio},
    task::Poll,
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
    signal::unix::{Signal as Listener, SignalKind, signal},
};

/// Interval at which a terminated process group is checked for remaining members.
const GROUP_POLL: Duration = Duration::from_millis(20);

/// How a child reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stdin<'a> {
    /// Nothing.
    Null,
    /// What we would read.
    Ours,
    /// These bytes.
    Bytes(&'a [u8]),
}

/// A child in a process group of its own, so that a signal reaches what it started, too.
#[derive(Debug)]
pub(crate) struct Running {
    child: Child,
    group: Option<Pid>,
    own_group: bool,
}

impl Running {
    /// Starts `words`, joined for a shell or as program and arguments.
    pub(crate) async fn start(
        words: &[String],
        shell: bool,
        env: &Env,
        more: &[(&str, &str)],
        stdin: Stdin<'_>,
    ) -> Result<Self, String> {
        let mut command = match words {
            [program, args @ ..] if !shell => {
                let mut command = Command::new(program);
                command.args(args);
                command
            }
            _ => {
                let mut command = Command::new(env.get("SHELL").unwrap_or("/bin/sh"));
                command.arg("-c").arg(words.join(" "));
                command
            }
        };
        command.envs(more.iter().copied()).stdin(match stdin {
            Stdin::Null => Stdio::null(),
            Stdin::Ours => Stdio::inherit(),
            Stdin::Bytes(_) => Stdio::piped(),
        });
        // A child in the background may not read from a terminal: where there is one, a child that reads stays in our group.
        let own_group = stdin != Stdin::Ours || std::fs::File::open("/dev/tty").is_err();
        if own_group {
            command.process_group(0);
        }
        let program = command.as_std().get_program().to_string_lossy().into_owned();
        let mut child = command
            .spawn()
            .map_err(|e| format!("Error starting handler: fork/exec {program}: {}", os_words(&e)))?;
        if let (Stdin::Bytes(bytes), Some(mut pipe)) = (stdin, child.stdin.take()) {
            // A child that does not read its input is free to do so.
            match tokio::time::timeout(Duration::from_secs(60), pipe.write_all(bytes)).await {
                Err(_elapsed) => tracing::debug!("the handler does not read its input"),
                Ok(Err(e)) if e.kind() != io::ErrorKind::BrokenPipe => {
                    tracing::debug!(error = %e, "the handler's input failed");
                }
                Ok(_) => {}
            }
        }
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self { child, group, own_group })
    }

    /// Its process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id().unwrap_or(0)
    }

    /// Waits for its end: `Err` says how it failed. Cancel safe.
    pub(crate) async fn wait(&mut self) -> Result<(), String> {
        match self.child.wait().await {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(describe(status)),
            Err(e) => Err(os_words(&e)),
        }
    }

    /// Passes a signal on. A child that has ended is left alone: its number may be another's by now.
    pub(crate) fn send(&self, which: Signal) {
        if self.child.id().is_none() {
            return;
        }
        if let Some(pid) = self.group {
            // It may end this moment by itself.
            let _ = if self.own_group {
                rustix::process::kill_process_group(pid, which)
            } else {
                rustix::process::kill_process(pid, which)
            };
        }
    }

    /// SIGTERM, then SIGKILL after `grace`; how it ended. It waits for the whole process group, because a shell exits before
    /// the programs that it started.
    pub(crate) async fn end(&mut self, grace: Duration) -> Result<(), String> {
        // Adopts orphans, whose zombies would otherwise stay in the group. If that fails, the wait is merely longer.
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        self.send(Signal::TERM);
        if tokio::time::timeout(grace, self.wait_for_group()).await.is_err() {
            self.send(Signal::KILL);
            if let Some(group) = self.group.filter(|_| self.own_group) {
                // Its last member may just have exited.
                let _ = rustix::process::kill_process_group(group, Signal::KILL);
            }
        }
        self.wait().await
    }

    async fn wait_for_group(&mut self) {
        // The exit status stays available.
        let _ = self.child.wait().await;
        let Some(group) = self.group.filter(|_| self.own_group) else { return };
        while rustix::process::test_kill_process_group(group).is_ok() {
            if !matches!(rustix::process::waitpgid(group, WaitOptions::NOHANG), Ok(Some(_))) {
                tokio::time::sleep(GROUP_POLL).await;
            }
        }
    }

    /// Starts a watchdog for the child; `None` on a system without a shell.
    pub(crate) fn watchdog(&self) -> Option<Watchdog> {
        let pid = self.group?.as_raw_nonzero();
        let target = if self.own_group { -pid } else { pid };
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("read -r line; kill -s KILL -- {target}")).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok().map(Watchdog)
    }
}

/// Kills a child if this process dies without a chance to do so, as on SIGKILL. It waits for the end of a pipe from this
/// process; unlike a parent-death signal, that reaches the whole process group.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Stops the watchdog without triggering it.
    pub(crate) async fn disarm(mut self) {
        // A supervisor may have stopped it already.
        let _ = self.0.kill().await;
    }
}

/// How a program ended, in the words scripts know.
fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => {
            let name = match signal {
                1 => "hangup",
                2 => "interrupt",
                3 => "quit",
                6 => "aborted",
                9 => "killed",
                11 => "segmentation fault",
                13 => "broken pipe",
                15 => "terminated",
                other => return format!("signal: signal {other}"),
            };
            format!("signal: {name}")
        }
        (None, None) => "it ended in an unknown way".to_owned(),
    }
}

/// The signals that would end this process, from now on.
pub(crate) struct Signals(Vec<(Signal, Listener)>);

impl Signals {
    pub(crate) fn new() -> Result<Self, String> {
        // A signal that the parent set to be ignored, as nohup does, stays ignored.
        let ignored = ignored_signals().unwrap_or(0);
        let others = [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::ALARM];
        let others = others.into_iter().filter(|which| ignored & (1 << (which.as_raw() - 1)) == 0);
        let listen = |which: Signal| Ok((which, signal(SignalKind::from_raw(which.as_raw()))?));
        let listeners: io::Result<_> =
            [Signal::INT, Signal::TERM].into_iter().chain(others).map(listen).collect();
        listeners.map(Self).map_err(|e| format!("cannot listen for signals: {e}"))
    }

    /// Waits for the next one, and returns the signal that stops a child: SIGINT as it is, SIGTERM for the others, which a
    /// child may take as a request to reload. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|cx| {
            for (which, listener) in &mut self.0 {
                if listener.poll_recv(cx).is_ready() {
                    return Poll::Ready(if *which == Signal::INT { Signal::INT } else { Signal::TERM });
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// The mask of ignored signals (proc(5)).
fn ignored_signals() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?.trim(), 16).ok()
}
