//! `connect ca get-config` and `set-config`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::{json_with_tabs, text_file},
};
use api_client::blocking::Params;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const PATH: &str = "/v1/connect/ca/configuration";

pub(crate) static GET: Command = Command {
    path: "connect ca get-config",
    synopsis: "Display the CA configuration",
    usage: "[options]",
    about: "Shows the mesh CA configuration as JSON. Private keys are never shown.",
    flags: &[],
    common: Common::Server,
    run: get,
};

pub(crate) static SET: Command = Command {
    path: "connect ca set-config",
    synopsis: "Modify the CA configuration",
    usage: "[options]",
    about: "Replaces the mesh CA configuration with the contents of a JSON file:\n\n    \
            {\"Provider\": \"consul\", \"Config\": {\"LeafCertTTL\": \"72h\"}}\n\n\
            Changing the key or root certificate rotates the CA. The old root cross-signs\n\
            the new one.",
    flags: &[
        Flag::new("config-file", Kind::Text, "JSON file with the new CA configuration."),
        Flag::new(
            "force-without-cross-signing",
            Kind::Bool,
            "Rotate even if the old root cannot cross-sign the new one. Connections fail until every proxy has a new certificate.",
        ),
    ],
    common: Common::Server,
    run: set,
};

/// The CA configuration, with its fields in output order.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    provider: String,
    config: Map<String, Value>,
    state: Option<Map<String, Value>>,
    force_without_cross_signing: bool,
    create_index: u64,
    modify_index: u64,
}

fn get(session: &mut Context<'_, '_>) -> Outcome {
    let what = "Error querying CA configuration";
    let config: Shown = super::fetch(&session.client()?, PATH, what)?;
    let text = json_with_tabs(&config).map_err(|e| Failure::new(format!("{what}: {e}")))?;
    session.io.say(text);
    Ok(())
}

fn set(session: &mut Context<'_, '_>) -> Outcome {
    let file = session.flags.text("config-file").to_owned();
    if file.is_empty() {
        return Err(Failure::new("The -config-file flag is required"));
    }
    let text = text_file(&file).map_err(|e| Failure::new(format!("Error reading config file: {e}")))?;
    let mut config: Map<String, Value> = serde_json::from_str(&text).map_err(|e| {
        Failure::new(format!("Error parsing config file: {file}: {e}"))
            .advise("The file must be JSON, as `connect ca get-config` prints it.")
    })?;
    if session.flags.bool("force-without-cross-signing") {
        config.retain(|key, _| !key.replace('_', "").eq_ignore_ascii_case("ForceWithoutCrossSigning"));
        config.insert("ForceWithoutCrossSigning".into(), Value::Bool(true));
    }
    let body = Value::Object(config).to_string().into_bytes();
    let client = session.client()?;
    client
        .put(PATH, client.scoped(Params::new()), body)
        .map_err(Failure::request("Error setting CA configuration"))?;
    session.io.say("Configuration updated!");
    Ok(())
}
