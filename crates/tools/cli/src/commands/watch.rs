//! `watch`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    child::{Running, Signals, Stdin},
    flags::{Flag, Kind},
    text::choices,
};
use ::watch::{Progress, Step};
use api_client::{Answer, Client, ClientError, parse_bool};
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

/// Longest a blocked request may take: the agent's own wait is at most eleven minutes.
const ANSWER_LIMIT: Duration = Duration::from_secs(15 * 60);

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
    let plan = config::watch::plan(params).map_err(Failure::with_help)?;
    session.with_link(async |session, link| {
        // An agent that does not answer at all is an error; later it is waited for.
        ask(link, Method::GET, "/v1/status/leader", &[])
            .await
            .map_err(Failure::request("Error querying Consul agent"))?;
        follow(session, link, Progress::new(plan)).await
    })
}

async fn ask(
    link: &Client,
    method: Method,
    path: &str,
    query: &[(&'static str, String)],
) -> Result<Answer, ClientError> {
    link.call(method, path, query, "", ANSWER_LIMIT).await
}

async fn follow(session: &mut Context<'_, '_>, link: &Client, mut watch: Progress) -> Outcome {
    let mut signals = Signals::new().map_err(Failure::new)?;
    loop {
        // A question that is dropped is asked again or not needed any more.
        let step = tokio::select! {
            step = step(link, &mut watch) => step,
            _ = signals.next() => return Ok(()),
        };
        match step {
            Ok(Step::Quiet) => {}
            Ok(Step::Fire { index, json }) => {
                if session.flags.args.is_empty() {
                    session.io.say(::watch::indent(&json, 4));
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

async fn step(link: &Client, watch: &mut Progress) -> Result<Step, String> {
    let request = watch.request();
    let answer = ask(link, Method::GET, &request.path, &request.query).await.map_err(|e| e.to_string())?;
    let (index, hash) = (answer.index, answer.hash.clone());
    let missing = request.absent.contains(&answer.status);
    let body = if missing { None } else { Some(answer.ok().map_err(|e| e.to_string())?) };
    let text = body.as_deref().map(std::str::from_utf8).transpose().map_err(|e| e.to_string())?;
    watch.answered(index, hash.as_deref(), text)
}

/// Runs the child to its end; answers whether to go on.
async fn handle(
    session: &Context<'_, '_>,
    signals: &mut Signals,
    index: &str,
    json: &str,
) -> Result<bool, Failure> {
    let shell = session.flags.given("shell").is_none() || session.flags.bool("shell");
    let input = format!("{json}\n");
    let more = [("CONSUL_INDEX", index)];
    let mut child =
        Running::start(&session.flags.args, shell, session.env, &more, Stdin::Bytes(input.as_bytes()), false)
            .await
            .map_err(Failure::new)?;
    let mut go_on = true;
    loop {
        tokio::select! {
            ended = child.wait() => match ended {
                // One that was told to end has not failed, whatever it ends with.
                Err(e) if go_on => return Err(Failure::new(format!("Error executing handler: {e}"))),
                _ => return Ok(go_on),
            },
            signal = signals.next() => {
                go_on = false;
                child.send(signal);
            }
        }
    }
}
