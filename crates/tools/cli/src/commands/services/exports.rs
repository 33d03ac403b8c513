//! `services export`, `services exported-services` and `services imported-services`.

use crate::{
    commands::{
        Command, Common, Context, Failure, Outcome,
        acl::format::{FORMAT, Format},
        lookup::is_absent,
    },
    flags::{Flag, Kind},
    table::{columns, row},
    text::quote,
};
use api_client::{Path, blocking::Params};
use serde_json::{Value, json};
use types::names::DEFAULT;

pub(crate) static EXPORT: Command = Command {
    path: "services export",
    synopsis: "Export a service to partitions or cluster peers",
    usage: "[options] -name <service name> -consumer-partitions <partitions>",
    about: "Exports a service to other partitions or cluster peers. The consumers are\n\
            added to the existing ones; the rest of the exported-services entry is\n\
            unchanged.",
    flags: &[
        Flag::new("name", Kind::Text, "Name of the service."),
        Flag::new("consumer-partitions", Kind::Text, "Comma-separated partitions in this datacenter."),
        Flag::new("consumer-peers", Kind::Text, "Comma-separated cluster peers."),
    ],
    common: Common::ServerTenancy,
    run: export,
};

pub(crate) static EXPORTED: Command = Command {
    path: "services exported-services",
    synopsis: "List exported services",
    usage: "[options]",
    about: "Lists the services that a partition exports, and their consumers.",
    flags: &[FORMAT, Flag::new("filter", Kind::Text, "Filter expression for services.")],
    common: Common::ServerPartition,
    run: exported,
};

pub(crate) static IMPORTED: Command = Command {
    path: "services imported-services",
    synopsis: "List imported services",
    usage: "[options]",
    about: "Lists the services that cluster peers and other partitions export to a\npartition.",
    flags: &[FORMAT, Flag::new("filter", Kind::Text, "Filter expression for services.")],
    common: Common::ServerPartition,
    run: imported,
};

fn export(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flag = |name: &str| session.flags.text(name).to_owned();
    let (name, peers, partitions) = (flag("name"), flag("consumer-peers"), flag("consumer-partitions"));
    if name.is_empty() {
        return Err(Failure::new("Missing the required -name flag"));
    }
    if peers.is_empty() && partitions.is_empty() {
        return Err(Failure::new("Missing the required -consumer-peers or -consumer-partitions flag"));
    }
    let client = session.client()?;
    // A partition has at most one `exported-services` entry, named after the partition.
    let found: Vec<Value> = client
        .get("/v1/config/exported-services", client.scoped(Params::new()))
        .and_then(|answer| answer.json())
        .map_err(Failure::request("Error reading config entry"))?;
    let mut entry = found.into_iter().next().unwrap_or_else(|| json!({ "Kind": "exported-services" }));
    let index = entry["ModifyIndex"].as_u64().unwrap_or(0);
    let tenancy = client.tenancy();
    let before = entry.clone();
    add(&mut entry, tenancy.namespace(), &name, &[("Peer", &peers), ("Partition", &partitions)]);
    let query = client.scoped(Params::new()).with("cas", index.to_string());
    let answer = client
        .put("/v1/config", query, entry.to_string())
        .map_err(Failure::request("Error writing config entry"))?;
    if answer.text() != "true" {
        return Err(Failure::new("Config entry was changed during update. Please try again"));
    }
    let to = [("cluster peers", &peers), ("partitions", &partitions)];
    let to = to.iter().filter(|(_, names)| !names.is_empty());
    let to: Vec<_> = to.map(|(what, names)| format!("to {what} {}", quote(names))).collect();
    session.io.say(format!("Successfully exported service {} {}", quote(&name), to.join(" and ")));
    if entry == before {
        session.io.unchanged(
            "the service was already exported to them",
            "`services exported-services` lists the exports.",
        );
    }
    for peer in peers.split(',').map(str::trim).filter(|peer| !peer.is_empty()) {
        if is_absent(&client, Path::of("/v1/peering/", peer), Params::new()) {
            session.io.warn(format!("Warning: there is no peering {peer:?}, so it gets nothing yet. `peering list` lists the peerings."));
        }
    }
    Ok(())
}

/// Adds consumers to an exported service, skipping duplicates.
fn add(entry: &mut Value, namespace: &str, service: &str, consumers: &[(&str, &str)]) {
    if !entry["Services"].is_array() {
        entry["Services"] = json!([]);
    }
    let Some(services) = entry["Services"].as_array_mut() else { return };
    let text = |of: &Value, key: &str| of[key].as_str().unwrap_or_default().to_owned();
    let is_match = |s: &Value| {
        let its = Some(text(s, "Namespace")).filter(|n| !n.is_empty());
        text(s, "Name") == service && its.as_deref().unwrap_or(DEFAULT) == namespace
    };
    let at = services.iter().position(is_match).unwrap_or_else(|| {
        let mut new = json!({ "Name": service, "Consumers": [] });
        if namespace != DEFAULT {
            new["Namespace"] = namespace.into();
        }
        services.push(new);
        services.len() - 1
    });
    let Some(known) = services[at]["Consumers"].as_array_mut() else { return };
    for (key, names) in consumers {
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if !known.iter().any(|c| text(c, key) == name) {
                known.push(json!({ *key: name }));
            }
        }
    }
}

fn exported(session: &mut Context<'_, '_>) -> Outcome {
    list(session, "exported", table)
}

fn imported(session: &mut Context<'_, '_>) -> Outcome {
    list(session, "imported", import_table)
}

/// Shows `/v1/<kind>-services`.
fn list(session: &mut Context<'_, '_>, kind: &str, table: fn(&[Value]) -> String) -> Outcome {
    session.at_most(0)?;
    let format = Format::of(session)?;
    let filter = session.flags.text("filter").to_owned();
    let client = session.client()?;
    let failed = || Failure::request(format!("Error reading {kind} services"));
    let answer = client
        .get(&format!("/v1/{kind}-services"), client.scoped(Params::new().with_some("filter", &filter)))
        .map_err(failed())?;
    let all: Vec<Value> = answer.json().map_err(failed())?;
    if all.is_empty() {
        session.io.say(format!("No {kind} services found"));
        return Ok(());
    }
    format.show(session, &answer, |all: &Vec<Value>, _| table(all))
}

/// Formats exported services. The tenancy and consumer partition columns are omitted if no row needs them.
fn table(all: &[Value]) -> String {
    let text = |of: &Value, key: &str| of[key].as_str().unwrap_or(DEFAULT).to_owned();
    let names = |row: &Value, key: &str| {
        let names = row["Consumers"][key].as_array().into_iter().flatten().filter_map(Value::as_str);
        names.collect::<Vec<_>>().join(", ")
    };
    let owned = |row: &Value| row.get("Partition").or_else(|| row.get("Namespace")).is_some();
    if !all.iter().any(|r| owned(r) || !names(r, "Partitions").is_empty()) {
        let mut rows = vec![row(["Service", "Consumer Peers"])];
        rows.extend(all.iter().map(|r| vec![text(r, "Service"), names(r, "Peers")]));
        return columns(&rows);
    }
    let mut rows = vec![row(["Service", "Partition", "Namespace", "Consumer Peers", "Consumer Partitions"])];
    rows.extend(all.iter().map(|r| {
        let owner = ["Service", "Partition", "Namespace"].map(|key| text(r, key));
        owner.into_iter().chain([names(r, "Peers"), names(r, "Partitions")]).collect()
    }));
    columns(&rows)
}

/// Formats imported services. The partition and namespace columns are omitted if no row needs them.
fn import_table(all: &[Value]) -> String {
    let fields = [
        ("Service", "Service", ""),
        ("Partition", "Partition", DEFAULT),
        ("Namespace", "Namespace", DEFAULT),
        ("Source Peer", "SourcePeer", ""),
        ("Source Partition", "SourcePartition", ""),
    ];
    let used = |key: &str| key == "SourcePeer" || all.iter().any(|r| r.get(key).is_some());
    let fields: Vec<_> = fields.into_iter().filter(|(_, key, _)| used(key)).collect();
    let mut rows = vec![fields.iter().map(|(title, ..)| (*title).to_owned()).collect()];
    rows.extend(all.iter().map(|r| {
        fields.iter().map(|(_, key, default)| r[*key].as_str().unwrap_or(default).to_owned()).collect()
    }));
    columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_are_kept_and_not_duplicated() {
        let mut entry = json!({ "Services": [{ "Name": "web", "Consumers": [{ "Peer": "a" }] }] });
        add(&mut entry, DEFAULT, "web", &[("Peer", "a, b"), ("Partition", "")]);
        add(&mut entry, "team", "web", &[("Peer", ""), ("Partition", "p,p")]);
        let want = json!({ "Services": [
            { "Name": "web", "Consumers": [{ "Peer": "a" }, { "Peer": "b" }] },
            { "Name": "web", "Namespace": "team", "Consumers": [{ "Partition": "p" }] },
        ] });
        assert_eq!(entry, want);
    }

    #[test]
    fn partition_columns_appear_only_if_used() {
        let of = |consumers: Value| json!({ "Service": "web", "Consumers": consumers });
        assert_eq!(table(&[of(json!({ "Peers": ["a", "b"] }))]), "Service  Consumer Peers\nweb      a, b");
        let wide = table(&[of(json!({ "Partitions": ["p"] }))]);
        assert!(wide.ends_with("web      default    default                    p"), "{wide}");
    }
}
