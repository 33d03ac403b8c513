//! `watch`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    child::{ChildProcess, Signals, Stdin},
    flags::{Flag, Kind},
    text::choices,
};
use ::watch::{Progress, Step};
use api_client::{Client, parse_bool};
use http::Method;
use serde_json::{Map, Value};
use std::time::Duration;

pub(super) static COMMAND: Command = Command {
    path: "watch",
    synopsis: "Watch for changes",
    usage: "[options] [child...]",
    about: "Prints the watched data and exits. With a child command, runs it once at the\n\
            start and again on every change, with the data as JSON on stdin and the index\n\
            in CONSUL_INDEX.",
    flags: &[
        Flag::new(
            "type",
            Kind::Text,
            "Watch type: key, keyprefix, services, nodes, service, checks or event. Required.",
        ),
        Flag::new("key", Kind::Text, "Key to watch, for type key."),
        Flag::new("prefix", Kind::Text, "KV prefix to watch, for type keyprefix."),
        Flag::new("service", Kind::Text, "Service to watch, for types service and checks."),
        Flag::new("tag", Kind::List, "Required service tag, for type service. May be repeated."),
        Flag::new("passingonly", Kind::Text, "If true, include only healthy instances, for type service."),
        Flag::new("state", Kind::Text, "Check state to watch, for type checks."),
        Flag::new("name", Kind::Text, "Event name, for type event."),
        Flag::new("filter", Kind::Text, "Filter expression, for services, nodes, service and checks."),
        Flag::new(
            "shell",
            Kind::Bool,
            "Run the child in $SHELL, or /bin/sh if that is unset. Default: true.",
        ),
    ],
    common: Common::Server,
    run,
};

const TYPES: [&str; 7] = ["key", "keyprefix", "services", "nodes", "service", "checks", "event"];
const STATES: [&str; 4] = ["any", "passing", "warning", "critical"];

/// The timeout of a blocking query. The agent itself waits at most eleven minutes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15 * 60);

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let kind = flags.text("type").to_owned();
    if kind.is_empty() {
        return Err(Failure::with_help("Watch type must be specified"));
    }
    if kind.starts_with("connect_") || kind == "agent_service" {
        return Err(Failure::new(format!("Type {kind} is not supported in the CLI tool")));
    }
    if !TYPES.contains(&kind.as_str()) {
        return Err(Failure::new(format!("Unsupported watch type: {kind}")).advise(choices(&kind, &TYPES)));
    }
    let state = flags.text("state");
    if !state.is_empty() && !STATES.contains(&state) {
        session.io.warn(format!("Warning: {state:?} is not a state of checks. {}", choices(state, &STATES)));
    }
    let mut params = Map::from_iter([("type".to_owned(), Value::from(kind))]);
    let mut put = |name: &str, value: Value| params.insert(name.to_owned(), value);
    for name in ["key", "prefix", "service", "state", "name", "filter", "datacenter"] {
        if !flags.text(name).is_empty() {
            put(name, Value::from(flags.text(name)));
        }
    }
    if !flags.list("tag").is_empty() {
        put("tag", Value::from(flags.list("tag")));
    }
    if flags.bool("stale") {
        put("stale", Value::from(true));
    }
    if let Some(text) = flags.given("passingonly").filter(|t| !t.is_empty()) {
        let wrong = || format!("Failed to parse passingonly flag: write true or false, not {text:?}");
        put("passingonly", Value::from(parse_bool(text).ok_or_else(|| Failure::new(wrong()))?));
    }
    let plan = config::watch::plan(params).map_err(|e| Failure::with_help(e.to_string()))?;
    session.with_link(async |session, client| {
        // Fail if the agent is unreachable at startup. Later failures are retried.
        client
            .call(Method::GET, "/v1/status/leader", &[], "", REQUEST_TIMEOUT)
            .await
            .map_err(Failure::request("Error querying Consul agent"))?;
        run_watch(session, client, Progress::new(plan)).await
    })
}

async fn run_watch(session: &mut Context<'_, '_>, client: &Client, mut watch: Progress) -> Outcome {
    let mut signals = Signals::new().map_err(Failure::new)?;
    loop {
        // Cancelling the query is safe: it is either repeated or no longer needed.
        let step = tokio::select! {
            step = step(client, &mut watch) => step,
            _ = signals.next() => return Ok(()),
        };
        match step {
            Ok(Step::Quiet) => {}
            Ok(Step::Fire { index, json }) => {
                if session.flags.args.is_empty() {
                    session.io.say_json(::watch::indent(&json, 4));
                    return Ok(());
                }
                if !handle(session, &mut signals, &index, &json).await? {
                    return Ok(());
                }
            }
            Err(text) => {
                let wait = watch.failed();
                session.io.warn(format!("watch: {text}; the next try is in {} s", wait.as_secs()));
                tokio::select! {
                    () = tokio::time::sleep(wait) => {}
                    _ = signals.next() => return Ok(()),
                }
            }
        }
    }
}

async fn step(client: &Client, watch: &mut Progress) -> Result<Step, String> {
    let request = watch.request();
    let answer = client.call(Method::GET, &request.path, &request.query, "", REQUEST_TIMEOUT).await;
    let answer = answer.map_err(|e| e.to_string())?;
    let (index, hash) = (answer.index, answer.hash.clone());
    let missing = request.absent.contains(&answer.status);
    let body = if missing { None } else { Some(answer.ok().map_err(|e| e.to_string())?) };
    let text = body.as_deref().map(std::str::from_utf8).transpose().map_err(|e| e.to_string())?;
    watch.answered(index, hash.as_deref(), text).map_err(|e| e.to_string())
}

/// Runs the handler to completion. Returns whether to keep watching.
async fn handle(
    session: &Context<'_, '_>,
    signals: &mut Signals,
    index: &str,
    json: &str,
) -> Result<bool, Failure> {
    let shell = session.flags.given("shell").is_none() || session.flags.bool("shell");
    let input = format!("{json}\n");
    let extra_env = [("CONSUL_INDEX", index)];
    let mut child = ChildProcess::start(
        &session.flags.args,
        shell,
        session.env,
        &extra_env,
        Stdin::Bytes(input.as_bytes()),
        false,
    )
    .await
    .map_err(Failure::new)?;
    let mut keep_watching = true;
    loop {
        tokio::select! {
            ended = child.wait() => match ended {
                // Ignore the exit status of a handler that was signalled to stop.
                Err(e) if keep_watching => return Err(Failure::new(format!("Error executing handler: {e}"))),
                _ => return Ok(keep_watching),
            },
            signal = signals.next() => {
                keep_watching = false;
                child.send(signal);
            }
        }
    }
}
