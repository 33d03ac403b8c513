//! Invokes script and HTTP watch handlers.

use config::watch::Handler;
use outbound::{Client, Request, ResponseTail, TlsOptions};
use platform::process::{Group, in_shell};
use std::{collections::BTreeMap, process::Stdio};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::Command,
};
use types::Str;

const OUTPUT_BYTES: usize = 4096;

/// Runs `handler` to completion. Dropping the future kills a running script.
pub(super) async fn call(client: &Client, handler: &Handler, index: &str, json: &str) -> Result<(), String> {
    match handler {
        Handler::Args(words) => {
            let (program, args) = words.split_first().ok_or("no program is given")?;
            let mut command = platform::process::command(program);
            command.args(args.iter().map(Str::as_str));
            script(command, index, json).await
        }
        Handler::Shell(line) => {
            script(in_shell(std::env::var_os("SHELL").as_deref(), line.as_ref()), index, json).await
        }
        Handler::Http { path, method, timeout, header, tls_skip_verify } => {
            let mut headers: BTreeMap<Str, Vec<Str>> = header.iter().cloned().collect();
            headers
                .entry(Str::new_static("Content-Type"))
                .or_insert_with(|| vec![Str::new_static("application/json")]);
            headers.insert(Str::new_static("X-Consul-Index"), vec![Str::new(index)]);
            let request = Request {
                method: method.clone(),
                url: path.clone(),
                headers,
                body: Str::new(json),
                tls: TlsOptions { skip_verify: *tls_skip_verify, ..TlsOptions::default() },
                follow_redirects: true,
                timeout: *timeout,
            };
            let ResponseTail { status, body: output, .. } = client.fetch_tail(&request, OUTPUT_BYTES).await?;
            tracing::debug!(status, output, "watch handler answered");
            if (200..300).contains(&status) {
                Ok(())
            } else {
                Err(format!("the handler answered with status {status}"))
            }
        }
    }
}

async fn script(mut command: Command, index: &str, json: &str) -> Result<(), String> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.env("CONSUL_INDEX", index).stdin(Stdio::piped());
    let (mut group, mut output) =
        Group::spawn_captured(command).await.map_err(|e| format!("cannot start {program}: {e}"))?;
    let input = group.stdin();
    let feed = async {
        if let Some(mut input) = input {
            // A handler need not read its stdin.
            let _ = input.write_all(format!("{json}\n").as_bytes()).await;
        }
    };
    let mut kept = Vec::new();
    let drain = async {
        let _ = (&mut output).take(OUTPUT_BYTES as u64).read_to_end(&mut kept).await;
        let _ = tokio::io::copy(&mut output, &mut tokio::io::sink()).await;
        // Stay pending after EOF, so that only the handler's exit ends the `select!`. EOF is no substitute, because the handler's children
        // may keep the pipe open.
        std::future::pending::<()>().await;
    };
    let status = tokio::select! {
        (status, ()) = async { tokio::join!(group.wait(), feed) } => status,
        () = drain => return Ok(()),
    };
    let output = platform::process::decode_output(&kept).trim().to_owned();
    tracing::debug!(program, output, "watch handler output");
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program}: {status}: {output}")),
        Err(e) => Err(format!("{program}: {e}")),
    }
}
