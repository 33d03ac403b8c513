//! The script check: exit code 0 is passing, 1 is a warning, anything else is critical.

use super::outcome::Outcome;
use local::{go_duration, tail_output};
use outbound::Tail;
use platform::process::{Group, Output as Pipe};
use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    io::AsyncReadExt as _,
    time::{sleep, timeout},
};
use types::definition::CheckDefinition;

/// How long to keep reading after the script exits, for output from its background processes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn probe(c: &CheckDefinition, script_timeout: Duration, limit: usize) -> Outcome {
    let (mut group, mut output) = match start(c).await {
        Ok(started) => started,
        Err(e) => return Outcome::critical(e.to_string()),
    };
    let mut tail = Output(Tail::new(limit));
    let finished = async {
        let status = tokio::select! {
            status = group.wait() => status,
            Err(e) = tail.read(&mut output) => Err(e),
        };
        // Drain the pipe with a timeout, so that a background process does not block the check.
        let _ = timeout(DRAIN_TIMEOUT, tail.read_to_end(&mut output)).await;
        status
    };
    let ended = tokio::select! {
        status = finished => Some(status),
        () = sleep(script_timeout) => None,
    };
    match ended {
        Some(Ok(status)) => exit_outcome(status, tail.text()),
        Some(Err(e)) => Outcome::critical(e.to_string()),
        None => {
            group.kill();
            let text = format!("Timed out ({}) running check", go_duration(script_timeout));
            Outcome::critical(if tail.0.total() == 0 { text } else { format!("{text}\n{}", tail.text()) })
        }
    }
}

fn exit_outcome(status: ExitStatus, output: String) -> Outcome {
    match status.code() {
        Some(0) => Outcome::passing(output),
        Some(1) => Outcome::warning(output),
        _ => Outcome::critical(output),
    }
}

async fn start(c: &CheckDefinition) -> io::Result<(Group, Pipe)> {
    let (program, args) = c
        .script_args
        .split_first()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no program is given"))?;
    let mut command = platform::process::command(program);
    command.args(args.iter().map(|a| a.as_str())).stdin(Stdio::null());
    Group::spawn_captured(command)
        .await
        .map_err(|e| io::Error::new(e.kind(), format!("failed to invoke {program:?}: {e}")))
}

struct Output(Tail);

impl Output {
    /// Reads to EOF and then stays pending, because EOF does not mean that the script has exited.
    async fn read(&mut self, from: &mut Pipe) -> io::Result<()> {
        self.read_to_end(from).await?;
        std::future::pending().await
    }

    async fn read_to_end(&mut self, from: &mut Pipe) -> io::Result<()> {
        let mut buffer = [0; 4096];
        loop {
            let n = from.read(&mut buffer).await?;
            if n == 0 {
                return Ok(());
            }
            self.0.push(&buffer[..n]);
        }
    }

    fn text(mut self) -> String {
        let total = self.0.total();
        tail_output(self.0.bytes(), total, platform::process::decode_output)
    }
}
