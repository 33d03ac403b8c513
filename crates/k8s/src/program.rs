//! Runs a helper program to completion, with a timeout.

use anyhow::{Context as _, Result, ensure};
use std::{process::Stdio, time::Duration};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

/// Runs `command` with `input` and returns its output. Kills the process after `limit`, or when the future is dropped.
pub(crate) async fn run(command: &mut Command, input: &str, limit: Duration) -> Result<String> {
    let name = command.as_std().get_program().display().to_string();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("running {name}"))?;
    let stdin = child.stdin.take();
    let write = async {
        match stdin {
            Some(mut stdin) => stdin.write_all(input.as_bytes()).await,
            None => Ok(()),
        }
    };
    let ended = timeout(limit, async { tokio::join!(write, child.wait_with_output()) }).await;
    let (written, output) = ended.ok().with_context(|| format!("{name} did not finish within {limit:?}"))?;
    let output = output.with_context(|| format!("waiting for {name}"))?;
    ensure!(output.status.success(), "{name} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    written.with_context(|| format!("writing to {name}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_that_hangs_is_an_error() {
        let input = "x".repeat(1 << 20);
        assert!(run(&mut Command::new("cat"), &input, Duration::from_secs(60)).await.unwrap() == input);
        let error =
            run(Command::new("sleep").arg("60"), &input, Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(error.to_string(), "sleep did not finish within 50ms");
    }
}
