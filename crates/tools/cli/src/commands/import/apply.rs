//! `import -apply`: writes imported entries to a cluster.

use crate::commands::{
    Context, Failure, Outcome,
    config::{
        check::stored,
        txn::{self, Unwritten},
    },
};
use api_client::{
    Path,
    blocking::{Client, Params},
};
use entries::lint::label;
use mesh_import::{Import, merge};
use std::collections::BTreeSet;
use types::{entry::ConfigEntry, names::DEFAULT};

/// Validates the imported entries together with the stored entries, then writes the new and changed entries.
pub(super) fn run(session: &mut Context<'_, '_>, import: &mut Import) -> Outcome {
    let client = session.client()?;
    let plan = merge::plan(import, stored(&client)?, session.flags.bool("overwrite")).map_err(|errors| {
        Failure::new(format!("Nothing was written, because of these entries:\n  {}", errors.join("\n  ")))
    })?;
    import.report(plan.notes);
    let namespaces: BTreeSet<&str> = plan.writes.iter().map(|entry| entry.tenancy.namespace()).collect();
    for namespace in namespaces.into_iter().filter(|namespace| *namespace != DEFAULT) {
        let failed =
            || Failure::request(format!("No entry was written. Error creating namespace {namespace}"));
        let path = || Path::of("/v1/namespace/", namespace);
        if client.find(path(), client.scoped(Params::new())).map_err(failed())?.is_none() {
            let body = serde_json::json!({ "Name": namespace }).to_string();
            client.put("/v1/namespace", client.scoped(Params::new()), body).map_err(failed())?;
            session.io.say(format!("Namespace created: {namespace}"));
        }
    }
    let items = plan.writes.iter().map(item).collect::<Result<Vec<_>, _>>()?;
    let is_written = match if items.is_empty() { Ok(()) } else { txn::write(&client, &items, &[], true) } {
        Ok(()) => true,
        Err(Unwritten::NotTogether(why)) => {
            session.io.warn(format!("Warning: writing the entries one by one, because {why}"));
            false
        }
        Err(Unwritten::Refused(failure) | Unwritten::Failed(failure)) => return Err(failure),
    };
    for (done, entry) in plan.writes.iter().enumerate() {
        let written = if is_written { Ok(()) } else { write(&client, entry) };
        written.map_err(|failure| {
            let progress = format!("Stopped after {done} of {} entries; those listed on stdout were written. Run the command again to continue.", plan.writes.len());
            Failure { message: failure.message.map(|message| format!("{message}\n{progress}")), ..failure }
        })?;
        session.io.say(format!("Config entry written: {}", label(entry)));
    }
    match import.entries.len() - plan.writes.len() {
        0 => {}
        unchanged => session.io.say(format!("Config entries unchanged: {unchanged}")),
    }
    Ok(())
}

fn item(entry: &ConfigEntry) -> Result<serde_json::Value, Failure> {
    let mut body = Vec::new();
    api::entry::encode(&mut body, entry);
    let mut item: serde_json::Value =
        serde_json::from_slice(&body).map_err(|error| Failure::new(format!("{}: {error}", label(entry))))?;
    (item["Namespace"], item["ModifyIndex"]) = (entry.tenancy.namespace().into(), entry.index.modify.into());
    Ok(item)
}

fn write(client: &Client, entry: &ConfigEntry) -> Outcome {
    let what = format!("Error writing config entry {}", label(entry));
    let mut body = Vec::new();
    api::entry::encode(&mut body, entry);
    let query =
        Params::new().with("cas", entry.index.modify.to_string()).with("ns", entry.tenancy.namespace());
    let answer = client.put("/v1/config", client.scoped(query), body).map_err(Failure::request(&what))?;
    if answer.text() != "true" {
        return Err(Failure::new(format!(
            "{what}: it changed meanwhile, or exists and the token cannot read it"
        )));
    }
    Ok(())
}
