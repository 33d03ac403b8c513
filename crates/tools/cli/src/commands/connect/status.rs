//! `connect status`: the proxies that an agent configures.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    table::{columns, row},
};
use api_client::blocking::Params;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) static COMMAND: Command = Command {
    path: "connect status",
    synopsis: "Show the proxies that this agent configures",
    usage: "[options]",
    about: "Lists the proxies that this agent configures: their resources, whether they\n\
            accepted the last update, and what was rejected or omitted and why. Exits with\n\
            status 2 if any proxy's configuration is incomplete.",
    flags: &[Flag::new("format", Kind::Text, "Output format: pretty (default) or json.")],
    common: Common::Client,
    run,
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Proxy {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    service: String,
    envoy_version: String,
    /// Whether this is the built-in proxy rather than Envoy. Older agents omit the field, because they list only Envoy proxies.
    #[serde(default)]
    built_in: bool,
    connected_since: String,
    certificate_end: String,
    current: bool,
    resources: BTreeMap<String, u64>,
    refused: Vec<Refused>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Refused {
    r#type: String,
    name: String,
    reason: String,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let format = session.flags.given("format").unwrap_or("pretty").to_owned();
    if !matches!(format.as_str(), "pretty" | "json") {
        return Err(Failure::new(format!("-format {format:?} is not known: pretty or json")));
    }
    let proxies: Vec<Proxy> = session
        .client()?
        .get("/v1/agent/connect/proxies", Params::new())
        .and_then(|answer| answer.json())
        .map_err(Failure::request("Error reading the proxies of the agent"))?;
    let is_incomplete = proxies.iter().any(|p| !p.current || !p.refused.is_empty());
    if format == "json" {
        session.io.say_json(serde_json::to_string_pretty(&proxies).map_err(|e| Failure::new(e.to_string()))?);
    } else if proxies.is_empty() {
        session.io.say("No proxy gets its configuration from this agent.");
    } else {
        let mut rows =
            vec![row(["Proxy", "Service", "Node", "Envoy", "State", "Certificate until", "Resources"])];
        for p in &proxies {
            let state = match (p.current, p.resources.is_empty()) {
                _ if !p.refused.is_empty() => "lacks something",
                (_, true) => "waits",
                (true, _) => "current",
                (false, _) => "changing",
            };
            let resources: Vec<String> = p.resources.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
            let until = if p.certificate_end.is_empty() { "-" } else { &p.certificate_end };
            rows.push(row([
                &p.id,
                &p.service,
                &p.node,
                if p.built_in { "built in" } else { &p.envoy_version },
                state,
                until,
                &resources.join(", "),
            ]));
        }
        session.io.say(columns(&rows));
        for p in &proxies {
            for r in &p.refused {
                // The resource name is empty if the proxy rejected a whole update.
                let resource = format!("{} {}", r.r#type, r.name);
                session.io.say(format!("{}: {}: {}", p.id, resource.trim_end(), r.reason));
            }
        }
    }
    if is_incomplete { Err(Failure::silent(2)) } else { Ok(()) }
}
