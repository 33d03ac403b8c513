//! The `peering` commands.

use super::{Command, Common, Context, Failure, Outcome, acl::format::FORMAT, lookup::is_absent};
use crate::{
    flags::{Flag, Kind},
    table::{columns, row},
};
use api_client::{
    Path,
    blocking::{Answer, Params},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use std::collections::BTreeMap;

const NAME: Flag = Flag::new("name", Kind::Text, "Local name of the peer. Required.");
const META: Flag = Flag::new("meta", Kind::Map, "Metadata of the peering. May be repeated.");

pub(super) static GENERATE_TOKEN: Command = Command {
    path: "peering generate-token",
    synopsis: "Generate a peering token",
    usage: "[options] -name <peer name>",
    about: "Generates a token with which another cluster establishes a peering with\n\
            this one. The token is a secret and works once. Generating another for the\n\
            same name invalidates it.",
    flags: &[
        NAME,
        META,
        Flag::new(
            "server-external-addresses",
            Kind::Text,
            "Comma-separated host:port addresses to put in the token instead of the servers' own.",
        ),
        FORMAT,
    ],
    common: Common::ClientPartition,
    run: generate_token,
};

pub(super) static ESTABLISH: Command = Command {
    path: "peering establish",
    synopsis: "Establish a peering",
    usage: "[options] -name <peer name> -peering-token <token>",
    about: "Establishes a peering with the cluster that generated the token.",
    flags: &[
        NAME,
        Flag::new("peering-token", Kind::Text, "The peering token, @file or - for stdin. Required."),
        META,
    ],
    common: Common::ClientPartition,
    run: establish,
};

pub(super) static LIST: Command = Command {
    path: "peering list",
    synopsis: "List peerings",
    usage: "[options]",
    about: "Lists the peerings of a partition with their state.",
    flags: &[FORMAT],
    common: Common::ClientPartition,
    run: list,
};

pub(super) static READ: Command = Command {
    path: "peering read",
    synopsis: "Read a peering",
    usage: "[options] -name <peer name>",
    about: "Shows a peering and the state of its stream, including the last error and\nits remedy.",
    flags: &[NAME, FORMAT],
    common: Common::ClientPartition,
    run: read,
};

pub(super) static EXPORTED_SERVICES: Command = Command {
    path: "peering exported-services",
    synopsis: "List services exported to a peer",
    usage: "[options] -name <peer name>",
    about: "Lists the services that are exported to a peer.",
    flags: &[NAME, FORMAT],
    common: Common::ClientPartition,
    run: exported_services,
};

pub(super) static DELETE: Command = Command {
    path: "peering delete",
    synopsis: "Delete a peering",
    usage: "[options] -name <peer name>",
    about: "Deletes a peering. The services imported from the peer are removed in the\nbackground.",
    flags: &[NAME],
    common: Common::ClientPartition,
    run: delete,
};

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Peering {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    partition: Option<String>,
    deleted_at: Option<String>,
    meta: Option<BTreeMap<String, String>>,
    state: String,
    #[serde(rename = "PeerID")]
    peer_id: String,
    #[serde(rename = "PeerCAPems")]
    peer_ca_pems: Option<Vec<String>>,
    peer_server_name: String,
    peer_server_addresses: Option<Vec<String>>,
    manual_server_addresses: Option<Vec<String>>,
    stream_status: Stream,
    create_index: u64,
    modify_index: u64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Stream {
    imported_services: Option<Vec<String>>,
    exported_services: Option<Vec<String>>,
    last_heartbeat: Option<String>,
    last_receive: Option<String>,
    last_send: Option<String>,
    last_error: Option<StreamError>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct StreamError {
    message: String,
    remedy: String,
    time: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Token {
    peering_token: String,
}

impl Peering {
    fn meta_pairs(&self) -> Vec<String> {
        self.meta.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect()
    }
}

fn generate_token(session: &mut Context<'_, '_>) -> Outcome {
    let name = required(session, "name")?;
    let as_json = wants_json(session)?;
    let client = session.client()?;
    let addresses = session.flags.text("server-external-addresses").split(',').map(str::trim);
    let body = json!({
        "PeerName": name,
        "Meta": session.flags.map("meta"),
        "ServerExternalAddresses": addresses.filter(|a| !a.is_empty()).collect::<Vec<_>>(),
    });
    let answer = client
        .post("/v1/peering/token", client.scoped(Params::new()), body.to_string())
        .map_err(Failure::request(format!("Error generating peering token for {name}")))?;
    let token: Token = decode(&answer)?;
    session.io.say(if as_json { compact(&answer) } else { token.peering_token });
    Ok(())
}

fn establish(session: &mut Context<'_, '_>) -> Outcome {
    let name = required(session, "name")?;
    let token = required(session, "peering-token")?;
    let token = crate::text::text_argument(&token, session.io)
        .map_err(|e| Failure::new(format!("Could not read the peering token: {e}")))?;
    let client = session.client()?;
    let body = json!({ "PeerName": name, "PeeringToken": token.trim(), "Meta": session.flags.map("meta") });
    client
        .post("/v1/peering/establish", client.scoped(Params::new()), body.to_string())
        .map_err(Failure::request(format!("Error establishing peering for {name}")))?;
    session.io.say(format!("Successfully established peering connection with {name}"));
    Ok(())
}

fn delete(session: &mut Context<'_, '_>) -> Outcome {
    let name = required(session, "name")?;
    let client = session.client()?;
    let was_absent = is_absent(&client, Path::of("/v1/peering/", &name), Params::new());
    client
        .delete(Path::of("/v1/peering/", &name), client.scoped(Params::new()), "")
        .map_err(Failure::request(format!("Error deleting peering for {name}")))?;
    session.io.say(format!("Successfully submitted peering connection, {name}, for deletion"));
    if was_absent {
        session.io.unchanged(format!("there was no peering {name:?}"), "`peering list` lists the peerings.");
    }
    Ok(())
}

fn list(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let as_json = wants_json(session)?;
    let client = session.client()?;
    let answer = client
        .get("/v1/peerings", client.scoped(Params::new()))
        .map_err(Failure::request("Error listing peerings"))?;
    let all: Vec<Peering> = decode(&answer)?;
    if as_json {
        session.io.say(compact(&answer));
    } else if all.is_empty() {
        session.io.say("There are no peering connections.");
    } else {
        let mut rows = vec![row(["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"])];
        rows.extend(all.iter().map(|p| {
            let stream = &p.stream_status;
            let [imported, exported] = [&stream.imported_services, &stream.exported_services]
                .map(|names| names.iter().flatten().count().to_string());
            row([&p.name, &p.state, &imported, &exported, &p.meta_pairs().join(",")])
        }));
        session.io.say(columns(&rows));
    }
    Ok(())
}

fn read(session: &mut Context<'_, '_>) -> Outcome {
    let (answer, as_json) = fetch(session)?;
    match as_json {
        true => session.io.say_json(compact(&answer)),
        false => session.io.say(describe(&decode(&answer)?)),
    }
    Ok(())
}

fn exported_services(session: &mut Context<'_, '_>) -> Outcome {
    let (answer, as_json) = fetch(session)?;
    let names = decode::<Peering>(&answer)?.stream_status.exported_services.unwrap_or_default();
    session.io.say(match as_json {
        true => json!(names.iter().map(|name| json!({ "ID": name })).collect::<Vec<_>>()).to_string(),
        false => names.join("\n"),
    });
    Ok(())
}

/// Fetches the peering selected by `-name`. Also returns whether `-format` is JSON.
fn fetch(session: &mut Context<'_, '_>) -> Result<(Answer, bool), Failure> {
    let name = required(session, "name")?;
    let as_json = wants_json(session)?;
    let client = session.client()?;
    let answer = client
        .find(Path::of("/v1/peering/", &name), client.scoped(Params::new()))
        .map_err(Failure::request("Error reading peering"))?;
    let missing = || {
        Failure::new(format!("No peering with name {name} found."))
            .advise("`peering list` shows those that exist.")
    };
    Ok((answer.ok_or_else(missing)?, as_json))
}

fn describe(p: &Peering) -> String {
    let stream = &p.stream_status;
    let count = |list: Option<&Vec<String>>| list.map_or(0, Vec::len);
    let mut out = vec![format!("Name:         {}", p.name), format!("ID:           {}", p.id)];
    out.extend(p.partition.iter().map(|partition| format!("Partition:    {partition}")));
    out.extend(p.deleted_at.iter().map(|at| format!("DeletedAt:    {}", time(Some(at)))));
    out.push(format!("State:        {}", p.state));
    block(&mut out, "Meta:", &p.meta_pairs());
    out.extend([
        String::new(),
        format!("Peer ID:               {}", p.peer_id),
        format!("Peer Server Name:      {}", p.peer_server_name),
        format!("Peer CA Pems:          {}", count(p.peer_ca_pems.as_ref())),
    ]);
    block(&mut out, "Peer Server Addresses:", p.peer_server_addresses.as_deref().unwrap_or_default());
    block(&mut out, "Manual Server Addresses:", p.manual_server_addresses.as_deref().unwrap_or_default());
    out.extend([
        String::new(),
        format!("Imported Services: {}", count(stream.imported_services.as_ref())),
        format!("Exported Services: {}", count(stream.exported_services.as_ref())),
        String::new(),
        format!("Last Heartbeat:    {}", time(stream.last_heartbeat.as_deref())),
        format!("Last Send:         {}", time(stream.last_send.as_deref())),
        format!("Last Receive:      {}", time(stream.last_receive.as_deref())),
    ]);
    if let Some(error) = &stream.last_error {
        out.extend([
            String::new(),
            format!("Last Error:        {}", error.message),
            format!("Last Error Time:   {}", time(Some(&error.time))),
            format!("Remedy:            {}", error.remedy),
        ]);
    }
    out.extend([
        String::new(),
        format!("Create Index: {}", p.create_index),
        format!("Modify Index: {}", p.modify_index),
    ]);
    // Strip control characters, because addresses and errors may come from the peer.
    out.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

fn block(out: &mut Vec<String>, title: &str, items: &[String]) {
    if !items.is_empty() {
        out.push(title.to_owned());
        out.extend(items.iter().map(|item| format!("    {item}")));
    }
}

/// An RFC 3339 time as Go prints it.
fn time(rfc3339: Option<&str>) -> String {
    rfc3339.map_or_else(|| "<nil>".to_owned(), |t| t.replace('T', " ").replace('Z', " +0000 UTC"))
}

fn required(session: &Context<'_, '_>, flag: &str) -> Result<String, Failure> {
    session.at_most(0)?;
    match session.flags.text(flag) {
        "" => Err(Failure::new(format!("Missing the required -{flag} flag"))),
        value => Ok(value.to_owned()),
    }
}

fn wants_json(session: &Context<'_, '_>) -> Result<bool, Failure> {
    match session.flags.text("format") {
        "" | "pretty" => Ok(false),
        "json" => Ok(true),
        _ => Err(Failure::new("Invalid format, valid formats are {json|pretty}")),
    }
}

fn decode<T: DeserializeOwned>(answer: &Answer) -> Result<T, Failure> {
    answer.json().map_err(Failure::request("Error decoding the response"))
}

/// Compacts the JSON response to one line, because a dev-mode agent indents it.
fn compact(answer: &Answer) -> String {
    ::watch::compact(&answer.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_shows_the_last_error_without_control_characters() {
        let error = json!({ "Message": "bad\u{1b}[2J\nState: ACTIVE", "Remedy": "Retry.", "Time": "2026-01-02T03:04:05Z" });
        let mut peering = json!({ "Name": "a", "StreamStatus": { "ImportedServices": ["web"] } });
        let text = describe(&serde_json::from_value(peering.clone()).unwrap());
        assert!(text.contains("Imported Services: 1\n") && !text.contains("Error"), "{text}");
        peering["StreamStatus"]["LastError"] = error;
        let text = describe(&serde_json::from_value(peering).unwrap());
        let want = "Last Error:        bad [2J State: ACTIVE\nLast Error Time:   2026-01-02 03:04:05 +0000 UTC\nRemedy:            Retry.\n";
        assert!(text.contains(want), "{text}");
    }
}
