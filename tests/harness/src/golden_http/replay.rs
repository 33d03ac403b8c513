//! A whole recording against one agent.

use super::{
    Case, Diff,
    agent::Agent,
    dns,
    exchange::{Memory, exchange},
};
use crate::process::{call, now};
use anyhow::Result;
use std::{collections::BTreeMap, path::Path, thread, time::Duration};

/// Waiting that costs nothing when the answer fits at once, and spares a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(200);

/// How often sessions that end by themselves are renewed; the shortest end after twice ten seconds.
const RENEWAL: Duration = Duration::from_secs(3);

/// A session with a time to live that later lines count on.
struct Session<'a> {
    /// Under which its id is kept.
    variable: &'a str,
    /// From the line that makes it to the last one that has it.
    lines: std::ops::RangeInclusive<usize>,
}

/// Sessions that the recording, made in seconds, has at hand for longer than a busy machine would. Those that are to end are waited for
/// (`retry_s`) by a line that comes later.
fn sessions(cases: &[Case]) -> Vec<Session<'_>> {
    let made = cases.iter().enumerate().filter_map(|(line, case)| {
        let request = case.request.as_ref()?;
        let ends = request.body.as_ref()?.get("TTL")?.as_str().is_some_and(|ttl| !ttl.is_empty());
        let variable = case.save.keys().next()?;
        (ends && request.path.starts_with("/v1/session/create")).then_some((line, variable.as_str()))
    });
    made.filter_map(|(line, variable)| {
        let name = format!("${{{variable}}}");
        let has = |case: &Case| case.retry_s == 0 && case.expect.to_string().contains(&name);
        Some(Session { variable, lines: line + 1..=cases.iter().rposition(has)? })
    })
    .collect()
}

/// How one line came out.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Name of the line.
    pub id: String,
    /// Its area.
    pub area: String,
    /// Whether it only makes ready.
    pub setup: bool,
    /// What differs.
    pub diffs: Vec<String>,
}

/// Replays all lines in order against an agent with the `agent.json` of the folder `settings`. Those that `listed` names are given no more
/// time than recorded.
///
/// # Errors
/// When the agent does not start or ends on the way.
pub fn replay(
    binary: &Path,
    settings: &str,
    cases: &[Case],
    listed: impl Fn(&Case) -> bool,
) -> Result<Vec<Outcome>> {
    let mut agent = Agent::start(binary, settings)?;
    let mut memory = Memory { vars: agent.vars.clone(), blobs: BTreeMap::new() };
    let mut out = Vec::new();
    let (sessions, mut renewed) = (sessions(cases), now());
    for (line, case) in cases.iter().enumerate() {
        if renewed.elapsed() >= RENEWAL {
            for session in sessions.iter().filter(|session| session.lines.contains(&line)) {
                let id = memory.vars.get(session.variable).and_then(|id| id.as_str()).unwrap_or_default();
                call(agent.http, "PUT", &format!("/v1/session/renew/{id}"), "", "");
            }
            renewed = now();
        }
        let recorded = Duration::from_secs(case.retry_s);
        let limit = if case.retry_s == 0 || listed(case) { recorded } else { recorded.max(PATIENCE) };
        let start = now();
        let diffs = loop {
            let diffs = once(&agent, case, &mut memory);
            if diffs.is_empty() || start.elapsed() >= limit {
                break diffs;
            }
            thread::sleep(STEP);
        };
        if !diffs.is_empty() {
            agent.check()?;
        }
        out.push(Outcome {
            id: case.id.clone(),
            area: case.area.clone(),
            setup: case.setup,
            diffs: diffs.iter().map(Diff::to_string).collect(),
        });
    }
    Ok(out)
}

fn once(agent: &Agent, case: &Case, memory: &mut Memory) -> Vec<Diff> {
    match (&case.request, &case.question) {
        (Some(request), _) => exchange(agent.http, case, request, memory),
        (None, Some(question)) => dns::question(agent.dns, case, question, &memory.vars),
        (None, None) => Vec::new(),
    }
}
