//! `catalog datacenters`, `catalog nodes`, `catalog services`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    table::{columns, row},
};
use api_client::{
    ClientError, Path,
    blocking::{Client, Params},
};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashSet};

pub(super) static DATACENTERS: Command = Command {
    path: "catalog datacenters",
    synopsis: "List all known datacenters",
    usage: "[options]",
    about: "Lists the names of all known datacenters, nearest first.",
    flags: &[],
    common: Common::Server,
    run: datacenters,
};

pub(super) static NODES: Command = Command {
    path: "catalog nodes",
    synopsis: "List the nodes in a datacenter",
    usage: "[options]",
    about: "Lists the nodes in a datacenter, optionally filtered.",
    flags: &[
        Flag::new("detailed", Kind::Bool, "Show tagged addresses, metadata and full IDs."),
        Flag::new(
            "near",
            Kind::Text,
            "Sort by round-trip time from this node; _agent means the queried agent.",
        ),
        Flag::new("node-meta", Kind::Map, "Only nodes with this metadata. May be repeated."),
        Flag::new("service", Kind::Text, "Only nodes with this service."),
        Flag::new("filter", Kind::Text, "Filter expression for nodes, @file, or - for stdin."),
    ],
    common: Common::ServerPartition,
    run: nodes,
};

pub(super) static SERVICES: Command = Command {
    path: "catalog services",
    synopsis: "List the services in a datacenter",
    usage: "[options]",
    about: "Lists the names of the services registered in a datacenter.",
    flags: &[
        Flag::new("node", Kind::Text, "Only services on this node (name or ID)."),
        Flag::new("node-meta", Kind::Map, "Only services on nodes with this metadata. May be repeated."),
        Flag::new("tags", Kind::Bool, "Show the tags of each service."),
    ],
    common: Common::ServerTenancy,
    run: services,
};

fn datacenters(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let client = session.client()?;
    let answer = client.get("/v1/catalog/datacenters", Params::new());
    let names: Option<Vec<String>> =
        answer.and_then(|a| a.json()).map_err(Failure::request("Error listing datacenters"))?;
    for name in names.unwrap_or_default() {
        session.io.say_name(name);
    }
    Ok(())
}

/// A node, as `/v1/catalog/nodes` or `/v1/catalog/service` shows it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(default, rename = "ID")]
    id: String,
    node: String,
    address: String,
    #[serde(default)]
    datacenter: String,
    tagged_addresses: Option<BTreeMap<String, String>>,
    #[serde(alias = "NodeMeta")]
    meta: Option<BTreeMap<String, String>>,
}

fn nodes(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let filter = session.filter()?;
    let client = session.client()?;
    let mut query = Params::new().with_some("near", session.flags.text("near")).with_some("filter", &filter);
    for pair in session.flags.list("node-meta") {
        query = query.with("node-meta", pair.replacen('=', ":", 1));
    }
    let path = match session.flags.text("service") {
        "" => "/v1/catalog/nodes".into(),
        service => Path::of("/v1/catalog/service/", service),
    };
    let answer = client.get(path, client.scoped(query));
    let found: Option<Vec<Node>> =
        answer.and_then(|a| a.json()).map_err(Failure::request("Error listing nodes"))?;
    let mut seen = HashSet::new();
    // A node with several instances of the service is one node.
    let found: Vec<Node> =
        found.unwrap_or_default().into_iter().filter(|n| seen.insert(n.node.clone())).collect();
    if found.is_empty() {
        session.io.warn("No nodes match the given query - try expanding your search.");
        session.warn_if_filtered(&client);
        return Ok(());
    }
    let detailed = session.flags.bool("detailed");
    let mut rows = vec![if detailed {
        row(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"])
    } else {
        row(["Node", "ID", "Address", "DC"])
    }];
    for n in &found {
        rows.push(if detailed {
            let (tagged, meta) = (pairs(n.tagged_addresses.as_ref()), pairs(n.meta.as_ref()));
            row([&n.node, &n.id, &n.address, &n.datacenter, &tagged, &meta])
        } else {
            let short = n.id.split('-').next().unwrap_or_default();
            row([&n.node, short, &n.address, &n.datacenter])
        });
    }
    session.io.say(columns(&rows));
    Ok(())
}

fn pairs(map: Option<&BTreeMap<String, String>>) -> String {
    map.into_iter().flatten().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(", ")
}

fn services(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let client = session.client()?;
    let found = match session.flags.text("node") {
        "" => all_services(session, &client),
        node => services_of(&client, node),
    }
    .map_err(Failure::request("Error listing services"))?;
    if found.is_empty() {
        session.io.warn("No services match the given query - try expanding your search.");
        session.warn_if_filtered(&client);
        return Ok(());
    }
    if !session.flags.bool("tags") {
        for name in found.keys() {
            session.io.say_name(name);
        }
        return Ok(());
    }
    let width = found.keys().map(|n| n.chars().count() + 4).max().unwrap_or(0).max(10);
    for (name, tags) in &found {
        let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
        session.io.say_name(format!("{name:width$}{}", tags.join(",")));
    }
    Ok(())
}

/// Names with all their tags.
type Names = BTreeMap<String, BTreeSet<String>>;

fn all_services(session: &Context<'_, '_>, client: &Client) -> Result<Names, ClientError> {
    let mut query = Params::new();
    for pair in session.flags.list("node-meta") {
        query = query.with("node-meta", pair.replacen('=', ":", 1));
    }
    client.get("/v1/catalog/services", client.scoped(query))?.json()
}

fn services_of(client: &Client, node: &str) -> Result<Names, ClientError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Answer {
        services: Option<BTreeMap<String, Service>>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Service {
        service: String,
        tags: Option<Vec<String>>,
    }
    let answer = client.get(Path::of("/v1/catalog/node/", node), client.scoped(Params::new()))?;
    let answer: Option<Answer> = answer.json()?;
    let mut out = Names::new();
    for service in answer.and_then(|a| a.services).unwrap_or_default().into_values() {
        out.entry(service.service).or_default().extend(service.tags.unwrap_or_default());
    }
    Ok(out)
}
