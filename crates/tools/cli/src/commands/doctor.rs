//! `doctor`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::printable,
};
use api_client::{ApiResponse, ClientError};
use diagnosis::{Group, Report, Status, span};
use http::Method;
use std::time::Duration;

pub(crate) static COMMAND: Command = Command {
    path: "doctor",
    synopsis: "Find out what is wrong",
    usage: "[options]",
    about: "Examines the agent's datacenter and those federated or peered with it, and lists\n\
            what is wrong, the likely root cause first. It changes nothing, and needs no\n\
            leader. Exits with 1 for a warning, with 2 for a critical finding, and otherwise\n\
            with 3 if something could not be examined.",
    flags: &[Flag::new("format", Kind::Text, "Output format: pretty or json. Default: pretty.")],
    common: Common::Client,
    run,
};

/// The agent answers sooner, however many hosts are silent.
const TIMEOUT: Duration = Duration::from_millis(9500);
const UNKNOWN: i32 = 3;

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let status = examine(session).map_err(|failure| Failure { code: UNKNOWN, ..failure })?;
    match status {
        Status::Passing => Ok(()),
        Status::Warning => Err(Failure::silent(1)),
        Status::Critical => Err(Failure::silent(2)),
        Status::Unknown => Err(Failure::silent(UNKNOWN)),
    }
}

fn examine(session: &mut Context<'_, '_>) -> Result<Status, Failure> {
    session.at_most(0)?;
    let as_json = session.wants_json()?;
    let body = session.with_link(async |_, client| {
        let answer = client.call(Method::GET, "/v1/operator/doctor", &[], "", TIMEOUT).await;
        answer.and_then(ApiResponse::ok).map_err(|error| {
            let is_older = matches!(error, ClientError::Status { status: 404, .. });
            let failure = Failure::request("Nothing was examined")(error);
            match is_older {
                true => {
                    Failure { hint: Some("Ask an agent of Praetor 0.4.0 or later.".to_owned()), ..failure }
                }
                false => failure.advise("Ask another agent with -http-addr."),
            }
        })
    })?;
    let report: Report = serde_json::from_slice(&body)
        .map_err(|error| Failure::new(format!("The report is not readable: {error}")))?;
    if as_json {
        session.io.put(&api::encode::pretty(&body));
    } else {
        describe(&report).iter().for_each(|line| session.io.say(printable(line)));
    }
    Ok(report.status)
}

fn describe(report: &Report) -> Vec<String> {
    let mut lines = Vec::from_iter(report.findings.iter().flat_map(group));
    lines.extend(
        report
            .unknown
            .iter()
            .map(|one| format!("unknown   {} ({}): {}", one.subject, one.datacenter, one.reason)),
    );
    if report.status == Status::Passing {
        let each = report.datacenters.iter().map(|one| {
            let backup = one
                .last_backup_seconds
                .map(|age| format!(", last backup {} ago", span(age)))
                .unwrap_or_default();
            format!("{} (servers: {}, agents: {}{backup})", one.name, one.servers, one.agents)
        });
        let verdict =
            if report.findings.is_empty() { "Healthy" } else { "No alarm, but see the notices above" };
        lines.push(format!("{verdict}: {}.", Vec::from_iter(each).join(", ")));
    }
    lines
}

fn group(group: &Group) -> Vec<String> {
    let mut lines = vec![format!(
        "{:<8}  {} ({}): {}",
        group.severity.as_str(),
        group.kind,
        group.datacenter,
        group.summary
    )];
    for one in &group.occurrences {
        let node = (!one.node.is_empty()).then(|| match one.partition.as_str() {
            "default" => one.node.to_string(),
            partition => format!("{partition}/{}", one.node),
        });
        let place = Vec::from_iter(
            node.into_iter().chain((one.seconds > 0).then(|| format!("for {}", span(one.seconds)))),
        );
        lines.push(format!(
            "  {}{}{}",
            place.join(", "),
            if place.is_empty() { "" } else { ": " },
            one.evidence
        ));
    }
    if let more @ 1.. = group.count.saturating_sub(group.occurrences.len()) {
        lines.push(format!("  … and {more} more"));
    }
    lines.extend([
        format!("  Affects: {}", group.affects),
        format!("  Next: {}", group.next_step),
        String::new(),
    ]);
    lines
}
