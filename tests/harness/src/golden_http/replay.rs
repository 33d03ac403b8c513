//! Replays a whole recording against one agent.

use super::{
    Case, Diff,
    agent::Agent,
    dns,
    exchange::{Memory, exchange},
};
use crate::process::{call, now};
use anyhow::Result;
use std::{collections::BTreeMap, path::Path, thread, time::Duration};

const STEP: Duration = Duration::from_millis(200);

/// The renewal interval of TTL sessions. A session with the minimum TTL of 10 s expires after 20 s.
const RENEWAL: Duration = Duration::from_secs(3);

/// A TTL session that later cases depend on.
struct Session<'a> {
    /// The variable that holds the session ID.
    variable: &'a str,
    /// The range of test cases, by position, from the one that creates the session to the last one that uses it.
    lines: std::ops::RangeInclusive<usize>,
}

/// Finds the TTL sessions that the replay must renew, because they could expire too early on a busy machine.
///
/// Renewal stops after the last case that needs a session, so a later case can still wait for it to expire.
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

/// The result of one case.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The case ID.
    pub id: String,
    /// The case's API area.
    pub area: String,
    /// Whether the case only prepares later ones.
    pub setup: bool,
    /// The differences from the recording.
    pub diffs: Vec<String>,
}

/// Replays all cases in order, against an agent configured by `agent.json` in the directory `settings`.
///
/// A mismatching case is retried until `crate::cluster::WAIT_TIMEOUT`. An expected failure (`listed`) is retried only for its recorded retry time.
///
/// # Errors
/// The agent does not start, or exits during the replay.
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
        let limit = if case.retry_s == 0 || listed(case) {
            recorded
        } else {
            recorded.max(*crate::cluster::WAIT_TIMEOUT)
        };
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
