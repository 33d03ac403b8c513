//! `maint`.

use super::{Command, Common, Context, Failure, Outcome, lookup::try_read};
use crate::flags::{Flag, Kind};
use api_client::{
    ClientError, Path,
    blocking::{Client, Params},
};
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) static COMMAND: Command = Command {
    path: "maint",
    synopsis: "Control node or service maintenance mode",
    usage: "[options]",
    about: "Enables or disables maintenance mode, which takes the node or a service out of\n\
            rotation by marking it critical. Without options, lists what is in\n\
            maintenance.",
    flags: &[
        Flag::new("enable", Kind::Bool, "Enable maintenance mode."),
        Flag::new("disable", Kind::Bool, "Disable maintenance mode."),
        Flag::new("reason", Kind::Text, "Reason to show to other operators."),
        Flag::new("service", Kind::Text, "Service ID. Default: the whole node."),
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let (enable, disable) = (flags.bool("enable"), flags.bool("disable"));
    let (reason, service) = (flags.text("reason").to_owned(), flags.text("service").to_owned());
    if enable && disable {
        return Err(Failure::new("Only one of -enable or -disable may be provided"));
    }
    if !enable && !reason.is_empty() {
        return Err(Failure::new("Reason may only be provided with -enable"));
    }
    if !enable && !disable && !service.is_empty() {
        return Err(Failure::new("Service requires either -enable or -disable"));
    }
    let client = session.client()?;
    if !enable && !disable {
        return show(session, &client).map_err(Failure::request("Error querying Consul agent"));
    }
    let was_on = is_on(&client, &service);
    let query = Params::new().with("enable", enable.to_string()).with_some("reason", &reason);
    let (verb, state) = if enable { ("enabling", "enabled") } else { ("disabling", "disabled") };
    if service.is_empty() {
        client
            .put("/v1/agent/maintenance", client.scoped(query), "")
            .map_err(Failure::request(format!("Error {verb} node maintenance")))?;
        session.io.say(format!("Node maintenance is now {state}"));
    } else {
        client
            .put(Path::of("/v1/agent/service/maintenance/", &service), client.scoped(query), "")
            .map_err(Failure::request(format!("Error {verb} service maintenance")))?;
        session.io.say(format!("Service maintenance is now {state} for {service:?}"));
    }
    match (enable, was_on) {
        (true, Some(true)) => session.io.unchanged(
            "maintenance was already on, and keeps its reason",
            "To change the reason, disable it first.",
        ),
        (false, Some(false)) => session.io.unchanged(
            "maintenance was not on",
            "`maint` lists what is in maintenance on this agent; the node and each service have their own.",
        ),
        _ => {}
    }
    Ok(())
}

/// Whether the service, or without one the node, is in maintenance. `None` if that is unknown.
fn is_on(client: &Client, service: &str) -> Option<bool> {
    let checks: BTreeMap<String, Check> = try_read(client, "/v1/agent/checks", Params::new())?;
    let id = if service.is_empty() {
        "_node_maintenance".to_owned()
    } else {
        format!("_service_maintenance:{service}")
    };
    let is_listed = checks.contains_key(&id);
    (is_listed || client.acl_hint().is_none()).then_some(is_listed)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    node: String,
    #[serde(default)]
    notes: String,
    #[serde(default, rename = "ServiceID")]
    service_id: String,
}

fn show(session: &mut Context<'_, '_>, client: &Client) -> Result<(), ClientError> {
    // Without a right to this agent the list below would be empty, which says that all is well.
    client.get("/v1/agent/self", client.scoped(Params::new()))?;
    let checks: BTreeMap<String, Check> =
        client.get("/v1/agent/checks", client.scoped(Params::new()))?.json()?;
    for (id, check) in &checks {
        let (title, label, name) = if id == "_node_maintenance" {
            ("Node", "Name:  ", &check.node)
        } else if id.starts_with("_service_maintenance:") {
            ("Service", "ID:    ", &check.service_id)
        } else {
            continue;
        };
        session.io.say(format!("{title}:\n  {label} {name}\n  Reason: {}\n", check.notes));
    }
    Ok(())
}
