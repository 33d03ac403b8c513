//! `operator external-checks`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    table::{columns, row},
};
use api_client::blocking::Params;
use serde::Deserialize;

const PATH: &str = "/v1/operator/external-checks";

pub(crate) static COMMAND: Command = Command {
    path: "operator external-checks",
    synopsis: "Show which agents check external nodes",
    usage: "[options]",
    about: "Lists the agents that run the health checks of external nodes, with the number of checks of each.",
    flags: &[Flag::new(
        "release",
        Kind::Bool,
        "After disabling the last such agent of a partition: leave its external checks alone instead of failing them.",
    )],
    common: Common::ServerTenancy,
    run,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Partition {
    partition: String,
    checkers: Vec<Checker>,
    #[serde(default)]
    unchecked_nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Checker {
    node: String,
    checks: u64,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let client = session.client()?;
    let query = client.scoped(Params::new());
    if session.flags.bool("release") {
        client.delete(PATH, query, "").map_err(Failure::request("Error releasing the external checks"))?;
        session.io.say("Released the external checks");
        return Ok(());
    }
    let answer = client.get(PATH, query).and_then(|answer| answer.json::<Vec<Partition>>());
    let (mut table, mut unchecked) = (vec![row(["Partition", "Checker", "Checks"])], String::new());
    for Partition { partition, checkers, unchecked_nodes } in
        answer.map_err(Failure::request("Error listing the checkers"))?
    {
        if !unchecked_nodes.is_empty() {
            unchecked += &format!(
                "\n\nNobody runs the checks of these nodes in partition {partition}, because they lack the metadata external-node=true: {unchecked_nodes:?}"
            );
        }
        if checkers.is_empty() {
            table.push(row([&partition, "(none)", "all critical"]));
        }
        table.extend(
            checkers.iter().map(|checker| row([&partition, &checker.node, &checker.checks.to_string()])),
        );
    }
    session.io.say(columns(&table) + &unchecked);
    Ok(())
}
