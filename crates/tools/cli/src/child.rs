//! Child processes of the `watch` and `lock` commands.

use crate::{Env, text::os_words};
use platform::{
    process::{Group, Options, fatal_signal, in_shell},
    signal::{self, Signal},
};
use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::io::AsyncWriteExt;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stdin<'a> {
    /// No input.
    Null,
    /// Inherited from this process.
    Inherit,
    /// A pipe that delivers these bytes.
    Bytes(&'a [u8]),
}

/// A child in its own process group, so that signals also reach its descendants.
#[derive(Debug)]
pub(crate) struct ChildProcess(Group);

impl ChildProcess {
    /// Starts `words` as a shell command, or as a program with arguments. With `is_guarded`, the child is killed when this process dies.
    pub(crate) async fn start(
        words: &[String],
        shell: bool,
        env: &Env,
        more: &[(&str, &str)],
        stdin: Stdin<'_>,
        is_guarded: bool,
    ) -> Result<Self, String> {
        let mut command = match words {
            [program, args @ ..] if !shell => {
                let mut command = platform::process::command(program);
                command.args(args);
                command
            }
            _ => in_shell(env.get("SHELL").map(AsRef::as_ref), words.join(" ").as_ref()),
        };
        command.envs(more.iter().copied()).stdin(match stdin {
            Stdin::Null => Stdio::null(),
            Stdin::Inherit => Stdio::inherit(),
            Stdin::Bytes(_) => Stdio::piped(),
        });
        let program = command.as_std().get_program().to_string_lossy().into_owned();
        let mut child =
            Group::spawn(command, Options { reads_terminal: stdin == Stdin::Inherit, is_guarded })
                .map_err(|e| format!("Error starting handler: fork/exec {program}: {}", os_words(&e)))?;
        if let (Stdin::Bytes(bytes), Some(mut pipe)) = (stdin, child.stdin()) {
            // It is not an error if the child does not read its input.
            match tokio::time::timeout(Duration::from_secs(60), pipe.write_all(bytes)).await {
                Err(_elapsed) => tracing::debug!("the handler does not read its input"),
                Ok(Err(e)) if e.kind() != io::ErrorKind::BrokenPipe => {
                    tracing::debug!(error = %e, "the handler's input failed");
                }
                Ok(_) => {}
            }
        }
        Ok(Self(child))
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id().unwrap_or(0)
    }

    /// Waits for the child to exit. `Err` describes a failure. Cancel safe.
    pub(crate) async fn wait(&mut self) -> Result<(), String> {
        match self.0.wait().await {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(describe(status)),
            Err(e) => Err(os_words(&e)),
        }
    }

    pub(crate) fn send(&mut self, signal: Signal) {
        self.0.stop(signal);
    }

    /// Terminates the child's process group, killing it after `grace`. Returns the exit result.
    pub(crate) async fn end(&mut self, grace: Duration) -> Result<(), String> {
        self.0.terminate(grace).await;
        self.wait().await
    }
}

/// Formats an exit status in the wording that existing scripts expect.
fn describe(status: ExitStatus) -> String {
    match (status.code(), fatal_signal(status)) {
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
        (None, None) => "unknown exit status".to_owned(),
    }
}

/// Intercepts the signals that would terminate this process.
pub(crate) struct Signals(signal::Signals);

impl Signals {
    pub(crate) fn new() -> Result<Self, String> {
        // A signal that the parent set to be ignored, as nohup does, stays ignored.
        let others = [Signal::Hangup, Signal::Quit, Signal::User1, Signal::User2, Signal::Alarm];
        let all =
            Vec::from_iter(others.into_iter().filter(|signal| !signal.is_ignored()).chain(Signal::STOP));
        signal::Signals::new(&all).map(Self).map_err(|e| format!("cannot listen for signals: {e}"))
    }

    /// Waits for a signal, and returns the signal to send to the child. SIGINT is forwarded as is. Other signals become SIGTERM, because
    /// the child might treat them as a reload. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        match self.0.next().await {
            Signal::Interrupt => Signal::Interrupt,
            _ => Signal::Terminate,
        }
    }
}
