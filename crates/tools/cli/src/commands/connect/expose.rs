//! `connect expose`: exposes a service to callers outside the mesh through an ingress gateway.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::{Path, blocking::Params};
use serde_json::{Value as Json, json};

pub(crate) static COMMAND: Command = Command {
    path: "connect expose",
    synopsis: "Expose a service through an ingress gateway",
    usage: "-ingress-gateway NAME -service NAME -port PORT [options]",
    about: "Adds a service to an ingress gateway listener, and creates an intention that\n\
            allows the gateway to connect to it.",
    flags: &[
        Flag::new("ingress-gateway", Kind::Text, "Name of the ingress gateway."),
        Flag::new("service", Kind::Text, "Name of the service to expose."),
        Flag::new("port", Kind::Uint, "Port of the listener."),
        Flag::new("protocol", Kind::Text, "Listener protocol: tcp (default), http, http2 or grpc."),
        Flag::new("host", Kind::List, "Host name that HTTP clients use. May be repeated."),
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let (service, gateway) = (flags.text("service").to_owned(), flags.text("ingress-gateway").to_owned());
    if service.is_empty() {
        return Err(Failure::new("A service name must be given via the -service flag."));
    }
    if gateway.is_empty() {
        return Err(Failure::new("An ingress gateway service must be given via the -ingress-gateway flag."));
    }
    let Some(port) = flags.number::<u16>("port").filter(|port| *port != 0) else {
        return Err(Failure::new("A port must be provided via the -port flag."));
    };
    let protocol = flags.given("protocol").unwrap_or("tcp").to_lowercase();
    let hosts = flags.list("host").to_vec();
    let client = session.client()?;
    let path = Path::of("/v1/config/ingress-gateway/", &gateway);
    let stored: Option<Json> = client
        .find(path, client.scoped(Params::new()))
        .and_then(|found| found.map(|answer| answer.json()).transpose())
        .map_err(Failure::request("Error fetching existing ingress configuration"))?;
    let index = stored.as_ref().and_then(|entry| entry["ModifyIndex"].as_u64()).unwrap_or(0);
    let mut entry = stored.unwrap_or_else(|| json!({ "Kind": "ingress-gateway", "Name": gateway }));
    let definition = match hosts.is_empty() {
        true => json!({ "Name": service }),
        false => json!({ "Name": service, "Hosts": hosts }),
    };
    if let Some(text) = add(&mut entry, port, &protocol, &service, definition)? {
        session.io.say(text);
    }
    let query = client.scoped(Params::new().with("cas", index.to_string()));
    let written = client
        .put("/v1/config", query, entry.to_string().into_bytes())
        .map_err(Failure::request("Error writing ingress config entry"))?;
    if written.text().trim() != "true" {
        return Err(Failure::new(
            "Ingress config entry was changed while attempting to update, please try again.",
        ));
    }
    session.io.say(format!("Successfully updated config entry for ingress service {gateway:?}"));
    let pair =
        || client.scoped(Params::new().with("source", gateway.clone()).with("destination", service.clone()));
    let what = "Error looking for existing intention";
    let existing = client.find("/v1/connect/intentions/exact", pair()).map_err(Failure::request(what))?;
    if let Some(existing) = existing {
        session.io.say(format!("Intention already exists for {gateway:?} -> {service:?}"));
        if existing.json::<Json>().is_ok_and(|intention| intention["Action"] == "deny") {
            session.io.warn(format!(
                "Warning: it denies the gateway's calls. `intention create -replace {gateway} {service}` allows them."
            ));
        }
        return Ok(());
    }
    let body = json!({ "SourceType": "consul", "Action": "allow" }).to_string().into_bytes();
    client
        .put("/v1/connect/intentions/exact", pair(), body)
        .map_err(Failure::request("Error upserting intention"))?;
    session.io.say(format!("Successfully set up intention for {gateway:?} -> {service:?}"));
    Ok(())
}

/// Adds a service to the listener on `port`. Returns a message if it replaced an existing definition.
fn add(
    entry: &mut Json,
    port: u16,
    protocol: &str,
    service: &str,
    definition: Json,
) -> Result<Option<String>, Failure> {
    if !entry["Listeners"].is_array() {
        entry["Listeners"] = json!([]);
    }
    let Some(listeners) = entry["Listeners"].as_array_mut() else { return Ok(None) };
    let Some(listener) = listeners.iter_mut().find(|l| l["Port"] == port) else {
        listeners.push(json!({ "Port": port, "Protocol": protocol, "Services": [definition] }));
        return Ok(None);
    };
    let other = listener["Protocol"].as_str().unwrap_or("tcp").to_owned();
    if other != protocol {
        let text = format!("Listener on port {port} already configured with conflicting protocol {other:?}");
        return Err(Failure::new(text));
    }
    let Some(services) = listener["Services"].as_array_mut() else {
        listener["Services"] = json!([definition]);
        return Ok(None);
    };
    match services
        .iter_mut()
        .find(|s| s["Name"].as_str().is_some_and(|name| name.eq_ignore_ascii_case(service)))
    {
        Some(existing) => {
            *existing = definition;
            Ok(Some(format!("Updating service definition for {service:?} on listener with port {port}")))
        }
        None => {
            services.push(definition);
            Ok(None)
        }
    }
}
