//! `operator format`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    table::{columns, row},
};
use api_client::blocking::Params;
use serde::Deserialize;

pub(crate) static COMMAND: Command = Command {
    path: "operator format",
    synopsis: "Show the storage format that limits a rollback",
    usage: "[options]",
    about: "Shows the storage format that each server has written, and the objects that\n\
            require it. A release can start on a server's data if it supports that format.\n\
            Names of objects need acl:write. Fails if the format of a server is unknown.",
    flags: &[],
    common: Common::Server,
    run,
};

const NAMES_MAX: usize = 5;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    written: Option<u8>,
    required: u8,
    servers: Vec<Server>,
    objects: Vec<Objects>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    name: String,
    supported: Option<u8>,
    written: Option<u8>,
    error: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Objects {
    format: u8,
    kind: String,
    count: usize,
    names: Vec<String>,
}

fn shown(format: Option<u8>) -> String {
    format.map_or_else(|| "unknown".to_owned(), |format| format.to_string())
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let client = session.client()?;
    let report: Report = client
        .get("/v1/operator/format", client.scoped(Params::new()))
        .and_then(|answer| answer.json())
        .map_err(Failure::request("Error reading the storage format"))?;
    let mut servers = vec![row(["Server", "Supported", "Written", "Error"])];
    servers.extend(
        report.servers.iter().map(|s| row([&s.name, &shown(s.supported), &shown(s.written), &s.error])),
    );
    session.io.say(format!(
        "Written format: {}\nRequired by the current state: {}\n\n{}",
        shown(report.written),
        report.required,
        columns(&servers)
    ));
    if !report.objects.is_empty() {
        let mut objects = vec![row(["Format", "Kind", "Count", "Names"])];
        objects.extend(report.objects.iter().map(|o| {
            let names = &o.names[..o.names.len().min(NAMES_MAX)];
            let more = if !names.is_empty() && o.count > names.len() { ", ..." } else { "" };
            row([&o.format.to_string(), &o.kind, &o.count.to_string(), &(names.join(", ") + more)])
        }));
        session.io.say(format!("\n{}", columns(&objects)));
    }
    match report.written {
        Some(_) => Ok(()),
        None => Err(Failure::new(
            "The format of a server is unknown, so the written format may be higher than the required one",
        )),
    }
}
