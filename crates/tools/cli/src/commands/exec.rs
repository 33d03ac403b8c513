//! `exec`: runs a command on many nodes, using the KV store and user events.

use super::{
    Command, Common, Context, Failure, Outcome,
    event::check_filters,
    lock::claim::{call, check_agent},
};
use crate::{
    child::Signals,
    flags::{Flag, Kind},
};
use api_client::{ApiResponse, Client, ClientError};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

pub(super) static COMMAND: Command = Command {
    path: "exec",
    synopsis: "Execute a command on nodes",
    usage: "[options] [-|command...]",
    about: "Runs a command, or a script from stdin (-), on every node that matches the\n\
            filters and has disable_remote_exec = false, and prints the output.",
    flags: &[
        Flag::new("node", Kind::Text, "Regular expression to filter by node name."),
        Flag::new("service", Kind::Text, "Regular expression to filter by service."),
        Flag::new("tag", Kind::Text, "Regular expression to filter by service tag. Requires -service."),
        Flag::new("prefix", Kind::Text, "KV prefix for requests and responses. Default: _rexec."),
        Flag::new("shell", Kind::Bool, "Run the command in a shell. Default: true."),
        Flag::new("wait", Kind::Text, "Exit after this long without a response. Default: 2s."),
        Flag::new(
            "wait-repl",
            Kind::Text,
            "Time for the request to replicate to all servers. Default: 200ms.",
        ),
        Flag::new("verbose", Kind::Bool, "Print progress messages."),
    ],
    common: Common::Server,
    run,
};

/// Name of the user event that announces a remote execution job to agents.
const EVENT: &str = "_rexec";
const TTL: Duration = Duration::from_secs(15);
/// The maximum script size that fits in a KV value.
const SCRIPT_BYTES_MAX: usize = 384 << 10;

/// The job specification that agents read from the KV store.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Job {
    #[serde(skip_serializing_if = "String::is_empty")]
    command: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    script: String,
    /// The job's wait time, in nanoseconds.
    wait: i64,
}

struct Options {
    prefix: String,
    job: Job,
    wait: Duration,
    wait_repl: Duration,
    verbose: bool,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let options = parse_options(session)?;
    session.with_link(async |session, client| serve(session, client, &options).await)
}

fn parse_options(session: &mut Context<'_, '_>) -> Result<Options, Failure> {
    let time = |session: &Context<'_, '_>, name: &str, usual: Duration| match session.flags.given(name) {
        None => Ok(usual),
        Some(text) => ::api::duration::parse(text).map_err(|e| Failure::duration(name, text, &e)),
    };
    let wait = time(session, "wait", Duration::from_secs(2))?;
    let wait_repl = time(session, "wait-repl", Duration::from_millis(200))?;
    let shell = session.flags.given("shell").is_none() || session.flags.bool("shell");
    let words = session.flags.args.clone();
    let mut job = Job {
        command: String::new(),
        args: Vec::new(),
        script: String::new(),
        wait: ::api::duration::to_ns(wait),
    };
    match words.as_slice() {
        [dash] if dash == "-" => {
            let script =
                session.io.0.read_stdin().map_err(|e| Failure::new(format!("Failed to read stdin: {e}")))?;
            if script.len() > SCRIPT_BYTES_MAX {
                return Err(Failure::new(format!(
                    "The script has {} bytes; the limit is {SCRIPT_BYTES_MAX}",
                    script.len()
                )));
            }
            job.script = STANDARD.encode(script);
        }
        _ if shell => job.command = words.join(" "),
        _ => job.args = words,
    }
    if job.command.is_empty() && job.args.is_empty() && job.script.is_empty() {
        return Err(Failure::with_help("Must specify a command to execute"));
    }
    check_filters(&session.flags)?;
    let prefix = session.flags.given("prefix").unwrap_or("_rexec").trim_matches('/').to_owned();
    Ok(Options { prefix, job, wait, wait_repl, verbose: session.flags.bool("verbose") })
}

/// The API client and session of one run.
struct Remote<'a> {
    client: &'a Client,
    /// The job's KV prefix: `<prefix>/<session>/`.
    base: String,
    session: String,
}

impl Remote<'_> {
    /// Creates a session or fires an event, and returns its ID. `action` is the start of the error message.
    async fn create(
        &self,
        path: &str,
        query: &[(&'static str, String)],
        body: String,
        action: &str,
    ) -> Result<String, Failure> {
        #[derive(Deserialize)]
        struct Created {
            #[serde(rename = "ID")]
            id: String,
        }
        let answer = call(self.client, Method::PUT, path, query, body).await;
        let answer = answer.and_then(ApiResponse::ok).map_err(Failure::request(action))?;
        let created: Created =
            serde_json::from_slice(&answer).map_err(|e| Failure::new(format!("{action}: {e}")))?;
        Ok(created.id)
    }

    /// Deletes the job's keys and results, and destroys the session.
    async fn clean_up(&self) {
        let session = format!("/v1/session/destroy/{}", self.session);
        let tree = format!("/v1/kv/{}", self.base);
        for (method, path, query) in
            [(Method::PUT, session, vec![]), (Method::DELETE, tree, vec![("recurse", String::new())])]
        {
            // Anything left behind is deleted when the session's TTL expires.
            if let Err(error) = call(self.client, method, &path, &query, "").await {
                tracing::debug!(%error, "failed to clean up");
            }
        }
    }

    /// Renews the session. Returns only on failure.
    async fn keep_alive(&self) -> Failure {
        let path = format!("/v1/session/renew/{}", self.session);
        loop {
            tokio::time::sleep(TTL / 3).await;
            if let Err(e) = call(self.client, Method::PUT, &path, &[], "").await.and_then(ApiResponse::ok) {
                return Failure::new(format!("Session keep-alive failed: {e}"));
            }
        }
    }

    async fn value(&self, key: &str) -> Result<Vec<u8>, ClientError> {
        let raw = [("raw", String::new())];
        let answer = call(self.client, Method::GET, &format!("/v1/kv/{key}"), &raw, "").await?;
        Ok(answer.ok()?.to_vec())
    }
}

async fn serve(session: &mut Context<'_, '_>, client: &Client, options: &Options) -> Outcome {
    let begun = Instant::now();
    let mut signals = Signals::new().map_err(Failure::new)?;
    check_agent(client).await?;
    let body = json!({ "Name": "Remote Exec", "Behavior": "delete", "TTL": format!("{}s", TTL.as_secs()) });
    let mut remote = Remote { client, base: String::new(), session: String::new() };
    remote.session =
        remote.create("/v1/session/create", &[], body.to_string(), "Failed to create session").await?;
    remote.base = format!("{}/{}/", options.prefix, remote.session);
    if options.verbose {
        session.io.say(format!("Created remote execution session: {}", remote.session));
    }
    let outcome = tokio::select! {
        outcome = execute(session, &remote, options, begun) => outcome,
        failed = remote.keep_alive() => Err(failed),
        _ = signals.next() => Err(Failure::silent(1)),
    };
    remote.clean_up().await;
    outcome
}

async fn execute(
    session: &mut Context<'_, '_>,
    remote: &Remote<'_>,
    options: &Options,
    begun: Instant,
) -> Outcome {
    let job = serde_json::to_string(&options.job).map_err(|e| Failure::new(e.to_string()))?;
    let acquire = [("acquire", remote.session.clone())];
    let stored = call(remote.client, Method::PUT, &format!("/v1/kv/{}job", remote.base), &acquire, job)
        .await
        .and_then(ApiResponse::ok)
        .map_err(Failure::request("Failed to create job file"))?;
    if stored.trim_ascii() != b"true" {
        return Err(Failure::new("Failed to create job file: the session does not hold it"));
    }
    if options.verbose {
        session.io.say("Uploaded remote execution spec");
    }
    tokio::time::sleep(options.wait_repl).await;
    let filters: Vec<(&'static str, String)> = ["node", "service", "tag"]
        .into_iter()
        .map(|n| (n, session.flags.text(n).to_owned()))
        .filter(|(_, v)| !v.is_empty())
        .collect();
    let payload = json!({ "Prefix": options.prefix, "Session": remote.session });
    let path = format!("/v1/event/fire/{EVENT}");
    let event = remote.create(&path, &filters, payload.to_string(), "Failed to fire event").await?;
    if options.verbose {
        session.io.say(format!("Fired remote execution event: {event}"));
    }
    let mut seen = Seen::default();
    let mut nodes = Nodes::default();
    let mut after: Option<u64> = None;
    let mut quiet_since = Instant::now();
    while quiet_since.elapsed() < options.wait {
        let left = options.wait.saturating_sub(quiet_since.elapsed()).max(Duration::from_millis(50));
        let mut query = vec![("keys", String::new()), ("wait", format!("{}ms", left.as_millis()))];
        query.extend(after.map(|index| ("index", index.to_string())));
        let answer = call(remote.client, Method::GET, &format!("/v1/kv/{}", remote.base), &query, "")
            .await
            .map_err(Failure::request("Failed to read results"))?;
        after = Some(answer.index);
        if answer.status == 404 {
            return Err(Failure::new("Failed to read results: the job and its session no longer exist"));
        }
        let body = answer.ok().map_err(Failure::request("Failed to read results"))?;
        let keys: Vec<String> = serde_json::from_slice(&body).map_err(|e| Failure::new(e.to_string()))?;
        for found in seen.fresh(&remote.base, keys) {
            quiet_since = Instant::now();
            nodes.show(session, remote, found, options.verbose).await?;
        }
    }
    session.io.say(format!("{} / {} node(s) completed / acknowledged", nodes.exits.len(), nodes.acks));
    if options.verbose {
        session.io.say(format!("Completed in {:.2} seconds", begun.elapsed().as_secs_f64()));
    }
    if nodes.exits.values().any(|code| *code != 0) { Err(Failure::silent(2)) } else { Ok(()) }
}

/// A newly written result key.
#[derive(PartialEq, Eq, Debug)]
enum ResultKey {
    Ack(String),
    /// An output chunk: the node and the key.
    Output(String, String),
    /// An exit code: the node and the key.
    Exit(String, String),
}

/// The result keys already processed.
#[derive(Default)]
struct Seen(BTreeSet<String>);

impl Seen {
    /// Returns the job's result keys that were not seen before: acknowledgements first, then output chunks in order, then exit codes.
    fn fresh(&mut self, base: &str, keys: Vec<String>) -> Vec<ResultKey> {
        let mut out = Vec::new();
        for key in keys {
            let Some((node, rest)) = key.strip_prefix(base).and_then(|k| k.split_once('/')) else { continue };
            let (node, rest) = (node.to_owned(), rest.to_owned());
            if !self.0.insert(key.clone()) {
                continue;
            }
            out.push(match rest.as_str() {
                "ack" => (0, ResultKey::Ack(node)),
                "exit" => (2, ResultKey::Exit(node, key)),
                part if part.starts_with("out/") => (1, ResultKey::Output(node, key)),
                _ => continue,
            });
        }
        // Use a stable sort, so that each node's output chunks stay in order. The keys arrive sorted, and chunk numbers are zero-padded.
        out.sort_by_key(|(rank, _)| *rank);
        out.into_iter().map(|(_, found)| found).collect()
    }
}

#[derive(Default)]
struct Nodes {
    acks: usize,
    exits: BTreeMap<String, i64>,
}

impl Nodes {
    async fn show(
        &mut self,
        session: &mut Context<'_, '_>,
        remote: &Remote<'_>,
        found: ResultKey,
        verbose: bool,
    ) -> Outcome {
        match found {
            ResultKey::Ack(node) => {
                self.acks += 1;
                if verbose {
                    session.io.say(format!("==> {node}: acknowledged"));
                }
            }
            ResultKey::Output(node, key) => {
                let bytes = remote.value(&key).await.map_err(Failure::request("Failed to read an output"))?;
                for line in String::from_utf8_lossy(&bytes).split('\n') {
                    session.io.say(format!("    {node}: {line}"));
                }
            }
            ResultKey::Exit(node, key) => {
                let bytes =
                    remote.value(&key).await.map_err(Failure::request("Failed to read an exit code"))?;
                let text = String::from_utf8_lossy(&bytes);
                let Ok(code) = text.trim().parse::<i64>() else {
                    session.io.warn(format!("{node}: its exit code {:?} is not a number", text.trim()));
                    return Ok(());
                };
                session.io.say(format!("==> {node}: finished with exit code {code}"));
                self.exits.insert(node, code);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_shown_once_and_output_precedes_the_exit_code() {
        let mut seen = Seen::default();
        let keys = |list: &[&str]| list.iter().map(|k| format!("_rexec/s/{k}")).collect::<Vec<_>>();
        let first =
            seen.fresh("_rexec/s/", keys(&["job", "n1/ack", "n1/exit", "n1/out/00000", "n1/out/00001"]));
        let key = |k: &str| format!("_rexec/s/{k}");
        assert_eq!(
            first,
            [
                ResultKey::Ack("n1".into()),
                ResultKey::Output("n1".into(), key("n1/out/00000")),
                ResultKey::Output("n1".into(), key("n1/out/00001")),
                ResultKey::Exit("n1".into(), key("n1/exit")),
            ]
        );
        assert_eq!(
            seen.fresh("_rexec/s/", keys(&["job", "n1/ack", "n2/ack"])),
            [ResultKey::Ack("n2".into())]
        );
    }
}
