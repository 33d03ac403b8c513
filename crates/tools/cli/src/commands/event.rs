//! `event`: fires a user event.

use super::{Command, Common, Context, Failure, Outcome, members};
use crate::flags::{Flag, Kind, Parsed};
use api_client::{
    Path,
    blocking::{Client, Params},
};
use pattern::Regex;
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) static COMMAND: Command = Command {
    path: "event",
    synopsis: "Fire a new event",
    usage: "[options] [PAYLOAD]",
    about: "Sends a user event to every agent in the datacenter, or to those that match\n\
            the filters. Event watches on those agents run their handlers.",
    flags: &[
        Flag::new("name", Kind::Text, "Event name. Required."),
        Flag::new("node", Kind::Text, "Regular expression to filter by node name."),
        Flag::new("service", Kind::Text, "Regular expression to filter by service."),
        Flag::new("tag", Kind::Text, "Regular expression to filter by service tag. Requires -service."),
    ],
    common: Common::Client,
    run,
};

#[derive(Deserialize)]
struct Fired {
    #[serde(rename = "ID")]
    id: String,
}

pub(super) fn check_filters(flags: &Parsed) -> Outcome {
    if !flags.text("tag").is_empty() && flags.text("service").is_empty() {
        return Err(Failure::new("Cannot provide tag filter without service filter."));
    }
    for name in ["node", "service", "tag"] {
        if let Err(e) = Regex::new(flags.text(name)) {
            return Err(Failure::new(format!("Failed to compile {name} filter regexp: {e}")));
        }
    }
    Ok(())
}

pub(super) fn filters(flags: &Parsed, query: Params) -> Params {
    ["node", "service", "tag"].into_iter().fold(query, |q, name| q.with_some(name, flags.text(name)))
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let name = session.flags.text("name").to_owned();
    if name.is_empty() {
        return Err(Failure::with_help("Event name must be specified"));
    }
    check_filters(&session.flags)?;
    let payload = match session.flags.args.as_slice() {
        [] => String::new(),
        [payload] => payload.clone(),
        _ => return Err(Failure::with_help("Too many command line arguments.")),
    };
    let client = session.client()?;
    // Contact the agent first, to distinguish an unreachable agent from a rejected event.
    client.get("/v1/agent/self", Params::new()).map_err(Failure::request("Error querying Consul agent"))?;
    let fired: Fired = client
        .put(Path::of("/v1/event/fire/", &name), filters(&session.flags, Params::new()), payload)
        .and_then(|a| a.json())
        .map_err(Failure::request("Error firing event"))?;
    session.io.say(format!("Event ID: {}", fired.id));
    if let Some(why) = unmatched(&client, &session.flags).filter(|_| client.acl_hint().is_none()) {
        session.io.warn(format!("Warning: no agent handles this event: {why}."));
    }
    Ok(())
}

/// Why the filters match no agent, if the member list or the catalog shows that.
fn unmatched(client: &Client, flags: &Parsed) -> Option<&'static str> {
    let [node, service, tag] = ["node", "service", "tag"].map(|name| flags.text(name));
    let [node_pattern, service_pattern, tag_pattern] = [node, service, tag].map(|text| Regex::new(text).ok());
    let (node_pattern, service_pattern, tag_pattern) = (node_pattern?, service_pattern?, tag_pattern?);
    if !node.is_empty() && !members::alive(client)?.iter().any(|name| node_pattern.is_match(name)) {
        return Some("-node matches no live member. `members` lists them");
    }
    if service.is_empty() {
        return None;
    }
    // Events need no leader, and agents match the services of all namespaces.
    let mut query = Params::new().flag("stale", true).with("ns", "*");
    if !node.is_empty() {
        query = query.with("filter", format!("Node matches {node:?}"));
    }
    let services: BTreeMap<String, Vec<String>> =
        client.get("/v1/catalog/services", query).ok()?.json().ok()?;
    let is_matched = services.iter().any(|(name, tags)| {
        service_pattern.is_match(name) && (tag.is_empty() || tags.iter().any(|one| tag_pattern.is_match(one)))
    });
    (!is_matched).then_some(
        "the filters match no instance in the catalog. `catalog services -tags` lists the services",
    )
}
