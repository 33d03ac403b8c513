//! Runs one command to completion.

use crate::process::Child;
use anyhow::Result;
use rustix::process::Signal;
use std::{
    io::{Read, Write},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

pub(super) struct Output {
    /// The exit code; -1 if the command had to be killed.
    pub(super) code: i32,
    pub(super) out: String,
    pub(super) err: String,
}

/// Runs a command to completion, signalling it after `interrupt_after` if that is set.
pub(super) fn run(
    command: &mut Command,
    stdin: Option<&str>,
    interrupt_after: Option<Duration>,
    limit: Duration,
) -> Result<Output> {
    command.stdin(if stdin.is_some() { Stdio::piped() } else { Stdio::null() });
    let mut raw = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (pipe, out, err) = (raw.stdin.take(), collect(raw.stdout.take()), collect(raw.stderr.take()));
    let mut child = Child::from(raw);
    if let (Some(mut pipe), Some(text)) = (pipe, stdin) {
        // A command may close stdin without reading it.
        let _ = pipe.write_all(text.as_bytes());
    }
    if let Some(after) = interrupt_after
        && child.wait_end(after).is_none()
    {
        child.signal(Signal::INT)?;
    }
    let code = child.wait_end(limit).and_then(|status| status.code()).unwrap_or(-1);
    drop(child);
    let text = |handle: thread::JoinHandle<Vec<u8>>| {
        String::from_utf8_lossy(&handle.join().unwrap_or_default()).into_owned()
    };
    Ok(Output { code, out: text(out), err: text(err) })
}

fn collect(pipe: Option<impl Read + Send + 'static>) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // Keep the output read before an error.
            let _ = pipe.read_to_end(&mut bytes);
        }
        bytes
    })
}
