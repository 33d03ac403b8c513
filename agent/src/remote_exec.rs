//! Remote execution (`exec`), enabled by `disable_remote_exec = false`.
//!
//! A `_rexec` event names a session. The job is in the KV store at `<prefix>/<session>/job`. This node writes its results under
//! `<prefix>/<session>/<node>/`: `ack`, `out/<number>` for each chunk of output, and `exit` with the exit code. The session holds
//! every key, so all are deleted when it ends.

use crate::base::Base;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use platform::{
    fs::Existing,
    process::{Group, Output, SCRIPT_SUFFIX, fatal_signal, in_shell},
};
use rpc::{Reader as _, Service, Writer as _};
use serde::Deserialize;
use std::{io::Write as _, process::Stdio, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt as _, process::Command as Process, sync::Semaphore};
use types::{
    SecretToken, Str, Tenancy,
    command::{Command, CommandResponse, KvOp},
    event::UserEvent,
    query::{Query, QueryOptions, QueryResult},
};

/// Maximum concurrent commands. Further ones are not started.
const RUNNING_MAX: usize = 8;
/// Maximum bytes of output per key.
const PART_BYTES: usize = 4096;
/// Maximum time that output is buffered before it is written.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum output keys per command. Further output is discarded.
const PARTS_MAX: u32 = 1 << 16;
/// How long to keep reading after the program exits, for output from its background processes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct RemoteExec {
    base: Arc<Base>,
    service: Arc<Service>,
    /// Limits concurrent commands.
    permits: Arc<Semaphore>,
}

/// The payload of a `_rexec` event.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Call {
    prefix: String,
    session: String,
}

/// A job specification: a shell command, an argument list or a script.
#[derive(Default, Deserialize, PartialEq, Eq, Debug)]
#[serde(rename_all = "PascalCase", default)]
struct Job {
    /// A shell command.
    command: String,
    /// The program to run, followed by its arguments.
    args: Vec<String>,
    /// A base64-encoded script.
    script: Option<String>,
}

impl RemoteExec {
    pub(crate) fn new(base: Arc<Base>, service: Arc<Service>) -> Self {
        Self { base, service, permits: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }

    pub(crate) fn begin(&self, event: &UserEvent) {
        let call: Call = match serde_json::from_slice(&event.payload) {
            Ok(call) => call,
            Err(error) => {
                tracing::warn!(id = %event.id, %error, "failed to decode a remote execution event");
                return;
            }
        };
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            tracing::warn!(
                session = call.session,
                "skipping a remote execution: {RUNNING_MAX} are already running"
            );
            return;
        };
        tracing::info!(session = call.session, "remote execution started");
        let this = self.clone();
        self.base.tasks.spawn_cancellable("remote execution", async move {
            match run(&this, &call).await {
                Ok(code) => tracing::info!(session = call.session, code, "remote execution finished"),
                Err(error) => tracing::warn!(session = call.session, error, "remote execution failed"),
            }
            drop(permit);
        });
    }
}

async fn run(exec: &RemoteExec, call: &Call) -> Result<i32, String> {
    let base = format!("{}/{}/", call.prefix.trim_matches('/'), call.session);
    let own = exec.base.config.load().node.clone();
    let job = job(&exec.service, exec.base.tokens.agent(), &own.tenancy, &format!("{base}job")).await?;
    let node = own.name;
    let results = ResultWriter {
        service: &exec.service,
        token: exec.base.tokens.agent(),
        tenancy: own.tenancy,
        base: format!("{base}{node}/"),
        session: &call.session,
    };
    results.put("ack", Bytes::new()).await?;
    let code = match execute(&results, job).await {
        Ok(code) => code,
        Err(message) => {
            // Report the error as output, so that the operator sees it.
            results.put("out/00000", Bytes::from(message)).await?;
            255
        }
    };
    results.put("exit", Bytes::from(code.to_string())).await?;
    Ok(code)
}

async fn job(service: &Service, token: SecretToken, tenancy: &Tenancy, key: &str) -> Result<Job, String> {
    let options = QueryOptions { token, ..QueryOptions::default() };
    let query = Query::KvGet { tenancy: tenancy.clone(), key: Str::new(key) };
    let found = service.query(query, options).await.map_err(|e| e.to_string())?;
    let QueryResult::Kv(Some(entry)) = found.result else { return Err(format!("key {key} not found")) };
    serde_json::from_slice(&entry.value).map_err(|e| format!("{key}: {e}"))
}

/// Writes this node's results to the KV store.
struct ResultWriter<'a> {
    service: &'a Service,
    token: SecretToken,
    /// This node's partition. A job is scoped to one partition.
    tenancy: Tenancy,
    base: String,
    session: &'a str,
}

impl ResultWriter<'_> {
    async fn put(&self, name: &str, value: Bytes) -> Result<(), String> {
        let key = Str::from(format!("{}{name}", self.base));
        let op = KvOp::Lock { key: key.clone(), value, flags: 0, session: Str::new(self.session) };
        let command = Command::Kv { tenancy: self.tenancy.clone(), op };
        match self.service.submit(None, &self.token, command).await {
            Ok((_, CommandResponse::Bool(true))) => Ok(()),
            Ok(_) => Err(format!("the session could not acquire {key}")),
            Err(e) => Err(format!("{key}: {e}")),
        }
    }
}

/// Runs the job and returns its exit code, or 128 plus the number of the signal that killed it.
///
/// # Errors
/// The job could not be started.
async fn execute(results: &ResultWriter<'_>, job: Job) -> Result<i32, String> {
    let (mut command, _script) = prepare(job)?;
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::null());
    let (mut group, mut output) =
        Group::spawn_captured(command).await.map_err(|e| format!("cannot start {program}: {e}"))?;
    store_output(results, &mut output, &mut group).await;
    // Drain any output that was not stored, so that the program does not block on a full pipe.
    let mut sink = tokio::io::sink();
    let status = tokio::select! {
        status = group.wait() => status,
        _ = tokio::io::copy(&mut output, &mut sink) => group.wait().await,
    };
    let status = status.map_err(|e| e.to_string())?;
    Ok(status.code().unwrap_or_else(|| 128 + fatal_signal(status).unwrap_or(0)))
}

/// Builds the job's command, and the temporary file for its script, if any.
fn prepare(job: Job) -> Result<(Process, Option<tempfile::TempPath>), String> {
    let shell = std::env::var_os("SHELL");
    match (job.script.filter(|s| !s.is_empty()), job.args.split_first()) {
        (Some(script), _) => {
            let script =
                STANDARD.decode(script).map_err(|e| format!("the script is not valid base64: {e}"))?;
            let write = || -> std::io::Result<tempfile::TempPath> {
                let mut file = tempfile::Builder::new()
                    .prefix("rexec")
                    .suffix(SCRIPT_SUFFIX)
                    .make(|path| platform::fs::create(path, Existing::Refuse, 0o700))?;
                file.write_all(&script)?;
                platform::fs::override_umask(file.as_file(), 0o700)?;
                // Close the file, because it cannot be executed while open for writing.
                Ok(file.into_temp_path())
            };
            let path = write().map_err(|e| format!("the script cannot be written: {e}"))?;
            let command = platform::process::script(shell.as_deref(), &path).map_err(|e| e.to_string())?;
            Ok((command, Some(path)))
        }
        (None, Some((program, args))) => {
            let mut command = platform::process::command(program);
            command.args(args);
            Ok((command, None))
        }
        (None, None) if job.command.is_empty() => Err("the job names no command".to_owned()),
        (None, None) => Ok((in_shell(shell.as_deref(), job.command.as_ref()), None)),
    }
}

/// Streams output to the KV store until EOF, the program's exit or a failed write.
async fn store_output(results: &ResultWriter<'_>, output: &mut Output, program: &mut Group) {
    /// Maximum unread bytes that a program can leave in a pipe (the default of `fs.pipe-max-size`).
    const PIPE_BYTES_MAX: u64 = 1 << 20;
    let (mut part, mut number) = (Vec::with_capacity(PART_BYTES), 0);
    loop {
        let full = async {
            while part.len() < PART_BYTES {
                let room = (PART_BYTES - part.len()) as u64;
                match (&mut *output).take(room).read_buf(&mut part).await {
                    Ok(0) | Err(_) => return true,
                    Ok(_) => {}
                }
            }
            false
        };
        let ended = tokio::time::timeout(FLUSH_INTERVAL, full).await.unwrap_or(false);
        let exited = !matches!(program.try_wait(), Ok(None));
        if exited {
            // Read the remaining output with a timeout, because a background process may keep the pipe open. The KV writes come afterwards,
            // so that they do not count against this timeout.
            let _ = tokio::time::timeout(
                DRAIN_TIMEOUT,
                (&mut *output).take(PIPE_BYTES_MAX).read_to_end(&mut part),
            )
            .await;
        }
        for chunk in part.chunks(PART_BYTES) {
            let written = results.put(&format!("out/{number:05x}"), Bytes::copy_from_slice(chunk)).await;
            number += 1;
            if written.is_err() || number == PARTS_MAX {
                return;
            }
        }
        part.clear();
        if ended || exited {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_of_each_form() {
        let job = |json: &str| serde_json::from_str::<Job>(json).unwrap();
        assert_eq!(job(r#"{"Command":"uptime","Wait":2000000000}"#).command, "uptime");
        let (command, _) = prepare(job(r#"{"Args":["echo","a b"]}"#)).unwrap();
        assert_eq!(command.as_std().get_args().collect::<Vec<_>>(), ["a b"]);
        let (command, script) = prepare(job(r#"{"Script":"IyEvYmluL3NoCmVjaG8gaGk="}"#)).unwrap();
        let path = script.unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "#!/bin/sh\necho hi");
        assert!(
            command.as_std().get_args().last().unwrap().to_str().unwrap().contains(path.to_str().unwrap())
        );
        assert!(prepare(Job::default()).unwrap_err().contains("no command"));
        assert!(prepare(job(r#"{"Script":"%"}"#)).unwrap_err().contains("not valid base64"));
    }
}
