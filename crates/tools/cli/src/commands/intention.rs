//! `intention check`, `create`, `delete`, `get`, `list` and `match`.

use super::{Command, Common, Context, Failure, Outcome, lookup::is_absent};
use crate::{
    flags::{Flag, Kind},
    table::{columns, row},
    text::{quote, text_file},
};
use api_client::{
    ClientError, Path, Rejection,
    blocking::{Client, Params},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ALL: &str = "/v1/connect/intentions";
const EXACT: &str = "/v1/connect/intentions/exact";
/// The prefixes of remote sources, each with its API field.
const REMOTE: [(&str, &str); 2] = [("peer:", "Peer"), ("sameness-group:", "SamenessGroup")];

pub(super) static CHECK: Command = Command {
    path: "intention check",
    synopsis: "Check whether a connection between two services is allowed",
    usage: "[options] SRC DST",
    about: "Checks whether SRC may connect to DST. Exits with status 0 if allowed and 1 if\n\
            denied. L7 intentions count as denied, because there is no request to\n\
            evaluate. Write a source of a cluster peer as peer:PEER/NAME.",
    flags: &[],
    common: Common::ServerTenancy,
    run: check,
};

pub(super) static CREATE: Command = Command {
    path: "intention create",
    synopsis: "Create intentions",
    usage: "[options] SRC DST | -file FILE...",
    about: "Allows connections from SRC to DST, or denies them with -deny. The wildcard *\n\
            matches all services. Write a source of a cluster peer as peer:PEER/NAME, and\n\
            one of a sameness group as sameness-group:GROUP/NAME.",
    flags: &[
        Flag::new("allow", Kind::Bool, "Allow the connection (default)."),
        Flag::new("deny", Kind::Bool, "Deny the connection."),
        Flag::new("file", Kind::Bool, "Treat the arguments as JSON files with one intention each."),
        Flag::new("replace", Kind::Bool, "Replace an existing intention between the same services."),
        Flag::new("meta", Kind::Map, "Metadata of the intention. May be repeated."),
    ],
    common: Common::ServerTenancy,
    run: create,
};

pub(super) static DELETE: Command = Command {
    path: "intention delete",
    synopsis: "Delete an intention",
    usage: "[options] SRC DST | ID",
    about: "Deletes an intention, identified by source and destination or by ID.",
    flags: &[],
    common: Common::ServerTenancy,
    run: delete,
};

pub(super) static GET: Command = Command {
    path: "intention get",
    synopsis: "Show an intention",
    usage: "[options] SRC DST | ID",
    about: "Shows an intention, identified by source and destination or by ID.",
    flags: &[],
    common: Common::ServerTenancy,
    run: get,
};

pub(super) static LIST: Command = Command {
    path: "intention list",
    synopsis: "List all intentions",
    usage: "[options]",
    about: "Lists all intentions, highest precedence first.",
    flags: &[],
    common: Common::ServerTenancy,
    run: list,
};

pub(super) static MATCH: Command = Command {
    path: "intention match",
    synopsis: "Show intentions that match a source or destination",
    usage: "[options] SRC|DST",
    about: "Lists the intentions that match a service, in evaluation order.",
    flags: &[
        Flag::new("source", Kind::Bool, "Match the service as the source."),
        Flag::new("destination", Kind::Bool, "Match the service as the destination (default)."),
    ],
    common: Common::ServerTenancy,
    run: matching,
};

fn text<'a>(intention: &'a Value, key: &str) -> &'a str {
    intention[key].as_str().unwrap_or_default()
}

/// Parses `name`, `namespace/name` or `partition/namespace/name` into the source or destination fields of an intention.
fn put_service(intention: &mut Value, side: &str, written: &str) -> Result<(), Failure> {
    let mut parts: Vec<&str> = written.split('/').collect();
    for (prefix, key) in REMOTE {
        let Some(remote) = parts[0].strip_prefix(prefix) else { continue };
        if side != "Source" || remote.is_empty() || !matches!(parts.len(), 2 | 3) {
            let text = format!(
                "Error: {} is invalid: only a source can be {prefix}NAME/[NAMESPACE/]SERVICE",
                quote(written)
            );
            return Err(Failure::new(text));
        }
        intention[format!("Source{key}")] = remote.into();
        parts.remove(0);
    }
    let (partition, namespace, name) = match parts[..] {
        [name] => ("", "", name),
        [namespace, name] => ("", namespace, name),
        [partition, namespace, name] => (partition, namespace, name),
        _ => {
            let text = format!("Error: {} has more than partition, namespace and name", quote(written));
            return Err(Failure::new(text));
        }
    };
    intention[format!("{side}Name")] = name.into();
    for (part, value) in [("Partition", partition), ("NS", namespace)] {
        if !value.is_empty() {
            intention[format!("{side}{part}")] = value.into();
        }
    }
    Ok(())
}

/// `peer:PEER/` or `sameness-group:GROUP/`, for a source that is not local.
fn remote(intention: &Value, side: &str) -> Option<String> {
    REMOTE.into_iter().find_map(|(prefix, key)| match text(intention, &format!("{side}{key}")) {
        "" => None,
        name => Some(format!("{prefix}{name}/")),
    })
}

/// Formats an intention's source or destination for display, omitting a default partition and namespace.
fn service(intention: &Value, side: &str) -> String {
    let part = |key: &str| match text(intention, &format!("{side}{key}")) {
        "" => "default",
        named => named,
    };
    let name = text(intention, &format!("{side}Name"));
    let remote = remote(intention, side).unwrap_or_default();
    match (if remote.is_empty() { part("Partition") } else { "default" }, part("NS")) {
        ("default", "default") => format!("{remote}{name}"),
        ("default", namespace) => format!("{remote}{namespace}/{name}"),
        (partition, namespace) => format!("{partition}/{namespace}/{name}"),
    }
}

/// Formats an intention's source or destination for a query. An explicit `default` is kept, because the request may default to
/// another namespace.
fn query_name(intention: &Value, side: &str) -> String {
    let part = |key: &str| text(intention, &format!("{side}{key}"));
    let remote = remote(intention, side).unwrap_or_default();
    let all = [if remote.is_empty() { part("Partition") } else { "" }, part("NS"), part("Name")];
    let written: Vec<&str> = all.into_iter().skip_while(|part| part.is_empty()).collect();
    remote + &written.join("/")
}

/// Formats an intention as `web => db (allow)`.
fn summary(intention: &Value) -> String {
    let effect = match text(intention, "Action") {
        "" => format!("{} permissions", intention["Permissions"].as_array().map_or(0, Vec::len)),
        action => action.to_owned(),
    };
    format!("{} => {} ({effect})", service(intention, "Source"), service(intention, "Destination"))
}

fn between(source: &str, destination: &str) -> Params {
    Params::new().with("source", source).with("destination", destination)
}

fn find(client: &Client, source: &str, destination: &str) -> Result<Option<Value>, ClientError> {
    match client.find(EXACT, client.scoped(between(source, destination)))? {
        Some(answer) => answer.json().map(Some),
        None => Ok(None),
    }
}

fn check(session: &mut Context<'_, '_>) -> Outcome {
    let [source, destination] = session.flags.args.as_slice() else {
        let text = "Error: command requires exactly two arguments: src and dst";
        return Err(Failure { code: 2, ..Failure::new(text) });
    };
    let query = between(source, destination);
    let client = session.client()?;
    let answer: Value = client
        .get("/v1/connect/intentions/check", client.scoped(query))
        .and_then(|a| a.json())
        .map_err(|e| Failure { code: 2, ..Failure::request("Error checking the connection")(e) })?;
    if answer["Allowed"] == true {
        session.io.say("Allowed");
        return Ok(());
    }
    session.io.say("Denied");
    Err(Failure::silent(1))
}

fn from_arguments(session: &Context<'_, '_>) -> Result<Vec<Value>, Failure> {
    let flags = &session.flags;
    if flags.bool("allow") && flags.bool("deny") {
        return Err(Failure::new("Only one of -allow or -deny may be specified."));
    }
    let action = if flags.bool("deny") { "deny" } else { "allow" };
    if flags.bool("file") {
        let read = |file: &String| {
            let text = text_file(file).map_err(|e| Failure::new(format!("Error: {e}")))?;
            let value: Value = serde_json::from_str(&text)
                .map_err(|e| Failure::new(format!("Error: {file} is not a valid JSON intention: {e}")))?;
            if !value.is_object() {
                return Err(Failure::new(format!("Error: {file} is not a valid JSON intention")));
            }
            Ok(value)
        };
        return flags.args.iter().map(read).collect();
    }
    let [source, destination] = flags.args.as_slice() else {
        return Err(Failure::new("Error: Must specify two arguments: source and destination"));
    };
    let meta: BTreeMap<&str, &str> = flags.map("meta");
    let mut one = json!({ "SourceType": "consul", "Action": action });
    put_service(&mut one, "Source", source)?;
    put_service(&mut one, "Destination", destination)?;
    if !meta.is_empty() {
        one["Meta"] = json!(meta);
    }
    Ok(vec![one])
}

/// Whether replacing `old` with `new` changes nothing. A field that is not compared here counts as a change.
fn has_same_settings(old: &Value, new: &Value) -> bool {
    const SETTINGS: [&str; 5] = ["Action", "Description", "Meta", "Permissions", "JWT"];
    let is_compared = |key: &String| {
        SETTINGS.contains(&key.as_str()) || key.starts_with("Source") || key.starts_with("Destination")
    };
    let is_unset =
        |value: &Value| value.is_null() || value == "" || value.as_object().is_some_and(|map| map.is_empty());
    new.as_object().is_some_and(|fields| fields.keys().all(is_compared))
        && SETTINGS.iter().all(|key| old[key] == new[key] || (is_unset(&old[key]) && is_unset(&new[key])))
}

fn create(session: &mut Context<'_, '_>) -> Outcome {
    let (all, replace) = (from_arguments(session)?, session.flags.bool("replace"));
    let client = session.client()?;
    if session.flags.bool("file") {
        session.warn_of_ignored(&["allow", "deny", "meta"], "with -file: write it into the file");
    }
    if all.is_empty() {
        session.io.unchanged("no file was given", "Name the files after -file.");
    }
    for one in all {
        let failed = || Failure::request(format!("Error creating intention {}", quote(&summary(&one))));
        let (source, destination) = (query_name(&one, "Source"), query_name(&one, "Destination"));
        let exact = || client.put(EXACT, client.scoped(between(&source, &destination)), one.to_string());
        if replace && let Some(old) = find(&client, &source, &destination).map_err(failed())? {
            match text(&old, "ID") {
                "" => exact(),
                id => client.put(
                    Path::of(&format!("{ALL}/"), id),
                    client.scoped(Params::new()),
                    one.to_string(),
                ),
            }
            .map_err(failed())?;
            if has_same_settings(&old, &one) {
                session.io.unchanged(
                    format!("{} already existed", summary(&old)),
                    "-allow and -deny choose the action.",
                );
            } else {
                session.io.warn(format!("Replaced {} with {}.", summary(&old), summary(&one)));
            }
            continue;
        }
        // The legacy API supports neither peers nor sameness groups.
        if remote(&one, "Source").is_some() {
            if find(&client, &source, &destination).map_err(failed())?.is_some() {
                let text = format!("Error: an intention from {source} to {destination} exists; use -replace");
                return Err(Failure::new(text));
            }
            exact().map_err(failed())?;
            session.io.say(format!("Created: {}", summary(&one)));
            continue;
        }
        // Try the legacy intention API first, because only that API assigns an ID. If it rejects the intention, as it does for L7
        // permissions, use the name-based API.
        let created = client.post(ALL, client.scoped(Params::new()), one.to_string());
        let refused = |e: &ClientError| e.rejection() == Some(Rejection::LegacyIntentionApi);
        match created {
            Err(e) if refused(&e) && find(&client, &source, &destination).map_err(failed())?.is_none() => {
                exact().map_err(failed())?;
            }
            Err(e @ ClientError::Status { status: 500, .. })
                if matches!(find(&client, &source, &destination), Ok(Some(_))) =>
            {
                let hint = format!(
                    "An intention from {source} to {destination} already exists. To change it, add -replace."
                );
                return Err(failed()(e).advise(hint));
            }
            other => drop(other.map_err(failed())?),
        }
        session.io.say(format!("Created: {}", summary(&one)));
    }
    Ok(())
}

fn id_or_pair<'s>(session: &'s Context<'_, '_>) -> Result<(&'s str, Option<&'s str>), Failure> {
    match session.flags.args.as_slice() {
        [id] => Ok((id, None)),
        [source, destination] => Ok((source, Some(destination))),
        _ => Err(Failure::new("command requires exactly 1 or 2 arguments")),
    }
}

fn delete(session: &mut Context<'_, '_>) -> Outcome {
    let (first, second) = id_or_pair(session)?;
    let (path, query) = match second {
        Some(destination) => (Path::from(EXACT), between(first, destination)),
        None => (Path::of(&format!("{ALL}/"), first), Params::new()),
    };
    let client = session.client()?;
    let was_absent = query.has("source") && is_absent(&client, EXACT, query.clone());
    client
        .delete(path, client.scoped(query), "")
        .map_err(Failure::request("Error deleting the intention"))?;
    session.io.say("Intention deleted.");
    if was_absent {
        session.io.unchanged("there was no such intention", "Give the source first. `intention match DST` shows the intentions that apply, also by a wildcard.");
    }
    Ok(())
}

fn get(session: &mut Context<'_, '_>) -> Outcome {
    let (first, second) = id_or_pair(session)?;
    let (first, second) = (first.to_owned(), second.map(str::to_owned));
    let client = session.client()?;
    let failed = Failure::request("Error reading the intention");
    let (found, missing) = match &second {
        Some(destination) => (
            find(&client, &first, destination).map_err(failed)?,
            format!("source {} and destination {}", quote(&first), quote(destination)),
        ),
        None => {
            let found = client.find(Path::of(&format!("{ALL}/"), &first), client.scoped(Params::new()));
            let found = found.and_then(|a| a.map(|a| a.json()).transpose()).map_err(failed)?;
            (found, format!("ID {}", quote(&first)))
        }
    };
    let Some(one) = found else {
        return Err(Failure::new(format!("Intention not found with {missing}")));
    };
    let mut rows = vec![
        row(["Source:", &service(&one, "Source")]),
        row(["Destination:", &service(&one, "Destination")]),
    ];
    for (label, key) in [("Action:", "Action"), ("ID:", "ID"), ("Description:", "Description")] {
        if !text(&one, key).is_empty() {
            rows.push(row([label, text(&one, key)]));
        }
    }
    for (key, value) in one["Meta"].as_object().into_iter().flatten() {
        rows.push(row([&format!("Meta[{key}]:"), value.as_str().unwrap_or_default()]));
    }
    if let Some(at) = api::time::parse_rfc3339(text(&one, "CreatedAt")) {
        rows.push(row(["Created At:", &api::time::rfc850(at)]));
    }
    session.io.say(columns(&rows));
    if let Some(permissions) = one.get("Permissions").filter(|p| !p.is_null()) {
        session.io.say("Permissions:");
        session.io.say(serde_json::to_string_pretty(permissions).unwrap_or_default());
    }
    Ok(())
}

fn list(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let client = session.client()?;
    let all: Vec<Value> = client
        .get(ALL, client.scoped(Params::new()))
        .and_then(|a| a.json())
        .map_err(Failure::request("Failed to retrieve the intentions list"))?;
    if all.is_empty() {
        let hint = client.acl_hint().map(str::to_owned);
        return Err(Failure { code: 2, hint, ..Failure::new("There are no intentions.") });
    }
    let mut rows = vec![row(["ID", "Source", "Action", "Destination", "Precedence"])];
    rows.extend(all.iter().map(|one| {
        let precedence = one["Precedence"].to_string();
        let part = |key| text(one, key);
        let (source, destination) = (service(one, "Source"), service(one, "Destination"));
        row([part("ID"), &source, part("Action"), &destination, &precedence])
    }));
    session.io.say(columns(&rows));
    Ok(())
}

fn matching(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let [service] = flags.args.as_slice() else {
        return Err(Failure::new("Error: command requires exactly one argument: src or dst"));
    };
    if flags.bool("source") && flags.bool("destination") {
        return Err(Failure::new("Error: only one of -source or -destination may be specified"));
    }
    let by = if flags.bool("source") { "source" } else { "destination" };
    let query = Params::new().with("by", by).with("name", service.clone());
    let client = session.client()?;
    let all: BTreeMap<String, Option<Vec<Value>>> = client
        .get("/v1/connect/intentions/match", client.scoped(query))
        .and_then(|a| a.json())
        .map_err(Failure::request("Error matching the connection"))?;
    for one in all.into_values().flatten().flatten() {
        session.io.say_name(summary(&one));
    }
    Ok(())
}
