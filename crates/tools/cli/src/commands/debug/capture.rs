//! Captures static and periodic debug data from the agent.

use super::{
    Options,
    pack::{self, Directory},
};
use crate::{
    child::Signals,
    commands::{Context, Failure, Outcome},
    table::{columns, row},
};
use api_client::{ApiResponse, Client, ClientError};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// The request timeout, in addition to any requested profiling time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const LOG_BYTES_MAX: usize = 64 << 20;

async fn get(
    client: &Client,
    path: &str,
    query: &[(&'static str, String)],
    wait: Duration,
) -> Result<Bytes, ClientError> {
    client.call(Method::GET, path, query, "", wait + REQUEST_TIMEOUT).await.and_then(ApiResponse::ok)
}

pub(super) async fn capture(session: &mut Context<'_, '_>, client: &Client, mut options: Options) -> Outcome {
    let mut signals = Signals::new().map_err(Failure::new)?;
    let agent_info = get(client, "/v1/agent/self", &[], Duration::ZERO)
        .await
        .map_err(Failure::request("error querying target agent: verify connectivity and agent address"))?;
    let agent_info: Value = serde_json::from_slice(&agent_info)
        .map_err(|e| Failure::new(format!("error querying target agent: {e}")))?;
    if agent_info["DebugConfig"]["EnableDebug"] != true
        && agent_info["DebugConfig"]["ACLsEnabled"] != true
        && options.has("pprof")
    {
        session.io.warn(
            "[WARN] Unable to capture pprof. Set enable_debug to true on target agent to enable profiling.",
        );
        options.targets.retain(|t| t != "pprof");
    }
    let version = agent_info["Config"]["Version"].as_str().unwrap_or_default().to_owned();
    let time = ::api::duration::format;
    session.io.say("==> Starting debugger and capturing static information...");
    session.io.say(format!("     Agent Version: '{version}'"));
    session.io.say(format!("          Interval: '{}'", time(options.interval)));
    session.io.say(format!("          Duration: '{}'", time(options.duration)));
    session.io.say(format!("            Output: '{}'", options.output_name()));
    session.io.say(format!("           Capture: '{}'", options.targets.join(", ")));
    let failed = |e: String| Failure::new(format!("Error capturing: {e}"));
    let directory = Directory::create(&options.output).map_err(failed)?;
    let mut warnings = Vec::new();
    let problems = capture_static(client, &options, &agent_info, &directory).await.map_err(failed)?;
    warnings.extend(problems);
    if options.has_dynamic_targets() {
        let ended = tokio::select! {
            problems = capture_dynamic(session, client, &options, &directory) => Some(problems.map_err(failed)?),
            _ = signals.next() => None,
        };
        match ended {
            Some(problems) => warnings.extend(problems),
            None => session.io.warn("==> Capture was interrupted; the data collected so far is kept, except for unfinished profiles"),
        }
    }
    for problem in warnings {
        session.io.warn(format!("==> {problem}"));
    }
    let index = json!({
        "Version": 1,
        "AgentVersion": version,
        "Interval": time(options.interval),
        "Duration": time(options.duration),
        "Targets": options.targets,
    });
    directory.json("index.json", &index).map_err(failed)?;
    if options.archive {
        directory
            .pack(&options.output_name())
            .map_err(|e| Failure::new(format!("Archive creation failed: {e}")))?;
    }
    let what = if options.archive { "archive" } else { "output" };
    session.io.say(format!("    Saved debug {what}: {}", options.output_name()));
    Ok(())
}

/// Captures the static data. Returns a message for each item that failed.
async fn capture_static(
    client: &Client,
    options: &Options,
    agent_info: &Value,
    directory: &Directory,
) -> Result<Vec<String>, String> {
    let mut problems = Vec::new();
    if options.has("agent") {
        directory.json("agent.json", agent_info)?;
    }
    let wan = [("wan", "1".to_owned())];
    let members: &[(&'static str, String)] = &wan;
    for (target, path, query) in
        [("host", "/v1/agent/host", &[][..]), ("members", "/v1/agent/members", members)]
    {
        if !options.has(target) {
            continue;
        }
        match get(client, path, query, Duration::ZERO).await {
            Ok(body) => directory.indented(&format!("{target}.json"), &body)?,
            Err(e) => problems.push(format!("{target} could not be captured: {e}")),
        }
    }
    if options.has("agent") {
        match get(client, "/v1/operator/doctor", &[], Duration::ZERO).await {
            Ok(body) => directory.indented("doctor.json", &body)?,
            // The agent is older than 0.4.0.
            Err(ClientError::Status { status: 404, .. }) => {}
            Err(e) => problems.push(format!("the findings of doctor could not be captured: {e}")),
        }
    }
    if options.has("members") {
        match get(client, "/v1/operator/raft/configuration", &[], Duration::ZERO).await {
            Ok(body) => directory.write("listpeers.json", peers(&body).as_bytes())?,
            Err(e) => problems.push(format!("the Raft configuration could not be captured: {e}")),
        }
    }
    Ok(problems)
}

/// Formats the Raft peers as a table. The file is still named `listpeers.json`, which other tools expect.
fn peers(body: &[u8]) -> String {
    let found: Value = serde_json::from_slice(body).unwrap_or_default();
    let mut rows = vec![row(["Node", "ID", "Address", "State", "Voter", "RaftProtocol"])];
    for s in found["Servers"].as_array().into_iter().flatten() {
        let text = |name: &str| s[name].as_str().unwrap_or_default().to_owned();
        let state = if s["Leader"] == true { "leader" } else { "follower" };
        rows.push(vec![
            text("Node"),
            text("ID"),
            text("Address"),
            state.to_owned(),
            (s["Voter"] == true).to_string(),
            text("ProtocolVersion"),
        ]);
    }
    columns(&rows) + "\n"
}

/// Captures profiles, logs and metrics over time. Returns a message for each item that failed.
async fn capture_dynamic(
    session: &mut Context<'_, '_>,
    client: &Client,
    options: &Options,
    directory: &Directory,
) -> Result<Vec<String>, String> {
    let long = async {
        if !options.has("pprof") {
            return Ok(Vec::new());
        }
        let profile = long_profile(client, directory, "profile", "profile.prof", options.duration);
        let trace = long_profile(client, directory, "trace", "trace.out", options.interval);
        let (a, b) = tokio::join!(profile, trace);
        Ok::<_, String>([a?, b?].into_iter().flatten().collect())
    };
    let log = async {
        if !options.has("logs") {
            return Ok(Vec::new());
        }
        let query = [("loglevel", "TRACE".to_owned())];
        // Write the log incrementally, so that an interrupted capture keeps the lines received so far.
        directory.write("consul.log", b"")?;
        let keep = |bytes: &[u8]| directory.append("consul.log", bytes);
        let problem =
            client.stream("/v1/agent/monitor", &query, options.duration, LOG_BYTES_MAX, keep).await.err();
        Ok::<_, String>(problem.map(|p| format!("the log could not be captured: {p}")).into_iter().collect())
    };
    let (problems, long, log) = tokio::join!(intervals(session, client, options, directory), long, log);
    let mut all: Vec<String> = problems?;
    all.extend(long?);
    all.extend(log?);
    Ok(all)
}

async fn long_profile(
    client: &Client,
    directory: &Directory,
    name: &str,
    file: &str,
    time: Duration,
) -> Result<Option<String>, String> {
    let query = [("seconds", time.as_secs().max(1).to_string())];
    match get(client, &format!("/debug/pprof/{name}"), &query, time).await {
        Ok(body) => directory.write(file, &body).map(|()| None),
        Err(e) => Ok(Some(format!("{name} could not be captured: {e}"))),
    }
}

async fn intervals(
    session: &mut Context<'_, '_>,
    client: &Client,
    options: &Options,
    directory: &Directory,
) -> Result<Vec<String>, String> {
    let mut problems = Vec::new();
    // Deduplicate errors, because an unreachable agent fails the same way at every interval.
    let record_once = |problems: &mut Vec<String>, text: String| {
        if !problems.contains(&text) {
            problems.push(text);
        }
    };
    let times =
        u32::try_from(options.duration.as_millis() / options.interval.as_millis().max(1)).unwrap_or(u32::MAX);
    let mut ticks = tokio::time::interval(options.interval);
    for n in 0..=times {
        ticks.tick().await;
        let now = pack::now_seconds();
        if n == 0 {
            session.io.say(format!("==> Beginning capture interval {} ({n})", pack::display_time(now)));
        }
        if options.has("pprof") {
            for kind in ["heap", "goroutine"] {
                match get(client, &format!("/debug/pprof/{kind}"), &[], Duration::ZERO).await {
                    Ok(body) => directory.write(&format!("{}/{kind}.prof", pack::stamp(now)), &body)?,
                    Err(e) => record_once(&mut problems, format!("{kind} could not be captured: {e}")),
                }
            }
        }
        if options.has("metrics") {
            match get(client, "/v1/agent/metrics", &[], Duration::ZERO).await {
                Ok(body) => {
                    let mut line = ::watch::compact(&String::from_utf8_lossy(&body));
                    line.push('\n');
                    directory.append("metrics.json", line.as_bytes())?;
                }
                Err(e) => record_once(&mut problems, format!("metrics could not be captured: {e}")),
            }
        }
        session.io.say(format!("==> Capture successful {} ({n})", pack::display_time(now)));
    }
    Ok(problems)
}
