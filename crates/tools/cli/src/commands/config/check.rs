//! `config check`: mistakes in config entries, in files or in a cluster.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::text_argument,
};
use ::config::text::Format;
use api_client::blocking::{Client, Params};
use entries::lint::{self, Finding, Problem, Target};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path, sync::Arc};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKey, EntryKind},
};

pub(in crate::commands) static CHECK: Command = Command {
    path: "config check",
    synopsis: "Find unreachable routes, empty subsets and missing targets",
    usage: "[options] [FILE|DIRECTORY...]",
    about: "Checks configuration entries against each other. Without arguments, it checks\n\
            the partition's entries and their instances. With files, it needs no agent and\n\
            checks only those; -live checks the cluster as it would be with them. Exits\n\
            with 2 if it finds a mistake, and with 1 if it cannot finish. What the token\n\
            cannot read counts as missing.",
    flags: &[
        Flag::new("live", Kind::Bool, "Check the files together with the cluster's entries and instances."),
        Flag::new("format", Kind::Text, "Output format: pretty or json. Default: pretty."),
    ],
    common: Common::ServerTenancy,
    run,
};

type Entries = BTreeMap<(Tenancy, EntryKey), Arc<ConfigEntry>>;

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let as_json = match session.flags.text("format") {
        "" | "pretty" => false,
        "json" => true,
        other => return Err(Failure::new(format!("Invalid -format {other:?}: must be pretty or json"))),
    };
    let client = session.client()?;
    let live = session.flags.args.is_empty() || session.flags.bool("live");
    let (mut entries, mut findings) = read_files(session, &client.tenancy())?;
    if live {
        for entry in stored(&client)? {
            entries.entry((entry.tenancy.clone(), entry.key())).or_insert_with(|| Arc::new(entry));
        }
    }
    let entries: Vec<_> = entries.into_values().collect();
    let report = lint::check(&entries);
    findings.extend(report.findings);
    for (target, if_empty) in report.targets.into_iter().filter(|_| live) {
        if !has_instances(&client, &target)? {
            findings.extend(if_empty);
        }
    }
    findings.sort_by(|a, b| a.entry.cmp(&b.entry));
    if as_json {
        let row = |f: &Finding| json!({ "Problem": f.problem.as_str(), "Entry": f.entry, "Field": f.field, "Message": f.message });
        let rows: Value = findings.iter().map(row).collect();
        session.io.put(&api::encode::pretty(rows.to_string().as_bytes()));
    } else {
        findings.iter().for_each(|finding| session.io.say(finding.to_string()));
        let scope = if live { "" } else { " Add -live to check their instances." };
        session.io.say(format!("Entries: {}. Problems: {}.{scope}", entries.len(), findings.len()));
    }
    if findings.is_empty() { Ok(()) } else { Err(Failure::silent(2)) }
}

/// The valid entries of the arguments, and a finding for each other file.
fn read_files(session: &mut Context<'_, '_>, tenancy: &Tenancy) -> Result<(Entries, Vec<Finding>), Failure> {
    let (mut entries, mut findings) = (Entries::new(), Vec::new());
    for argument in session.flags.args.clone() {
        for file in files_of(&argument)? {
            let source = if file == "-" { file.clone() } else { format!("@{file}") };
            let text = text_argument(&source, session.io)
                .map_err(|e| Failure::new(format!("Failed to load data: {e}")))?;
            let message = match parse(&text, tenancy) {
                Ok(entry) => match entries.insert((entry.tenancy.clone(), entry.key()), Arc::new(entry)) {
                    Some(earlier) => format!("an earlier file also defines {}", lint::label(&earlier)),
                    None => continue,
                },
                Err(why) => why.split_whitespace().collect::<Vec<_>>().join(" "),
            };
            findings.push(Finding { entry: file, field: String::new(), problem: Problem::Invalid, message });
        }
    }
    Ok((entries, findings))
}

/// The HCL and JSON files of a directory, or the argument itself.
fn files_of(argument: &str) -> Result<Vec<String>, Failure> {
    if !Path::new(argument).is_dir() {
        return Ok(vec![argument.to_owned()]);
    }
    let failed = |e: std::io::Error| Failure::new(format!("Failed to read {argument}: {e}"));
    let mut files = Vec::new();
    for item in std::fs::read_dir(argument).map_err(failed)? {
        let path = item.map_err(failed)?.path();
        if path.extension().is_some_and(|e| e.eq_ignore_ascii_case("hcl") || e.eq_ignore_ascii_case("json")) {
            files.push(path.to_string_lossy().into_owned());
        }
    }
    if files.is_empty() {
        return Err(Failure::new(format!("{argument} has no .hcl or .json file")));
    }
    files.sort();
    Ok(files)
}

fn parse(text: &str, tenancy: &Tenancy) -> Result<ConfigEntry, String> {
    let value = ::config::free_value(text, Format::Hcl).map_err(|e| e.to_string())?;
    let mut entry = api::entry::decode_for(&value, tenancy).map_err(|e| e.to_string())?;
    entries::prepare(&mut entry).map_err(|e| e.to_string())?;
    Ok(entry)
}

/// The entries of all namespaces of the partition.
pub(in crate::commands) fn stored(client: &Client) -> Result<Vec<ConfigEntry>, Failure> {
    const WHAT: &str = "Error listing config entries";
    let query = client.scoped(Params::new().with("ns", "*"));
    let answer = client.get("/v1/config/", query).map_err(Failure::request(WHAT))?;
    let values: Vec<Value> = answer.json().map_err(Failure::request(WHAT))?;
    let values = values.iter().filter(|value| value["Kind"] != EntryKind::BoundApiGateway.as_str());
    let decode = |value: &Value| {
        let mut entry = api::entry::decode(value).map_err(|e| Failure::new(format!("{WHAT}: {e}")))?;
        // This restores the stored form. An entry from before a rule was added may break it, and is checked all the same.
        entries::prepare(&mut entry).ok();
        entry.index.modify = value["ModifyIndex"].as_u64().unwrap_or_default();
        Ok(entry)
    };
    values.map(decode).collect()
}

#[derive(Deserialize)]
struct Instance {
    #[serde(rename = "Service")]
    service: Service,
}

#[derive(Deserialize)]
struct Service {
    #[serde(rename = "Kind", default)]
    kind: String,
}

/// Whether a proxy would have an endpoint for the target, healthy or not.
fn has_instances(client: &Client, target: &Target) -> Result<bool, Failure> {
    let list = |endpoint: &str, filter: &str| {
        let what = format!("Error listing the instances of {}", target.service);
        let scope = Params::new()
            .with("ns", target.tenancy.namespace())
            .with("partition", target.tenancy.partition());
        let path = format!("/v1/health/{endpoint}/{}", target.service);
        let answer = client.get(&path, client.scoped(scope.with_some("filter", filter)));
        answer.and_then(|answer| answer.json::<Vec<Instance>>()).map_err(Failure::request(what))
    };
    let is_gateway = |instance: &Instance| instance.service.kind == "terminating-gateway";
    if !list("connect", &target.filter)?.iter().all(is_gateway) {
        return Ok(true);
    }
    // A terminating gateway applies the filter to the instances behind it.
    Ok(list("connect", "")?.iter().any(is_gateway) && !list("service", &target.filter)?.is_empty())
}
