//! `exec=`: discovers addresses from a command's output. The output may contain credentials, so errors never quote it.

use crate::found::Found;
use config::auto_join::Exec;
use platform::process::{self, Group};
use std::{
    net::{IpAddr, SocketAddr},
    process::Stdio,
};
use tokio::io::AsyncReadExt as _;

/// Maximum output of an auto-join command, in bytes.
const OUTPUT_MAX: usize = 1 << 20;

/// Runs the command and collects the addresses that it prints. Dropping the future kills the command and its children.
pub(crate) async fn lookup(query: &Exec, found: &mut Found) -> Result<(), String> {
    let mut command = process::command(&query.program);
    command
        .args(query.arguments.iter().map(types::SecretToken::expose))
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    let failed = |e| format!("cannot run the command: {e}");
    let (mut group, stdout) = Group::spawn_piped(command).await.map_err(failed)?;
    let mut output = Vec::new();
    if stdout.take(OUTPUT_MAX as u64 + 1).read_to_end(&mut output).await.map_err(failed)? > OUTPUT_MAX {
        return Err(format!("the command printed more than {OUTPUT_MAX} bytes"));
    }
    let status = group.wait().await.map_err(failed)?;
    if !status.success() {
        return Err(format!("the command failed with {status}"));
    }
    parse(&query.program, &process::decode_output(&output), found)
}

fn parse(program: &str, output: &str, found: &mut Found) -> Result<(), String> {
    let mut invalid = Vec::new();
    for (word, number) in output.trim_start_matches('\u{feff}').split_whitespace().zip(1u32..) {
        // Strip quotes, because a command that ends in `jq` prints quoted strings by default.
        let word = word.trim_matches('"');
        match (word.parse::<IpAddr>(), word.parse::<SocketAddr>()) {
            (Ok(_), _) => found.add(word, None),
            (_, Ok(address)) => found.add(&address.ip().to_string(), Some(address.port())),
            _ => invalid.push(number),
        }
    }
    if let Some(first) = invalid.first() {
        let error = format!("word {first} of the output is not an IP address or IP:PORT");
        if found.addresses.is_empty() {
            return Err(error);
        }
        tracing::warn!(program, skipped = invalid.len(), "using the other addresses, because {error}");
    }
    Ok(())
}
