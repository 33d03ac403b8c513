//! `keyring`.

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) static COMMAND: Command = Command {
    path: "keyring",
    synopsis: "Manage gossip encryption keys",
    usage: "[options]",
    about: "Manages encryption keys used for gossip messages. Gossip encryption is\n\
            optional. When it is enabled, each agent holds one or more keys, encrypts with\n\
            the primary key and decrypts with any of them.\n\n\
            To rotate the gossip key, -install the new key, -use it, then -remove the old\n\
            one. Operations apply to all agents in all datacenters. If any agent fails,\n\
            the command prints the result for each datacenter and exits with status 1; it\n\
            is safe to retry.",
    flags: &[
        Flag::new("install", Kind::Text, "Install this key on every agent."),
        Flag::new("use", Kind::Text, "Make this installed key the primary key."),
        Flag::new("remove", Kind::Text, "Remove this key, which must not be the primary key."),
        Flag::new("list", Kind::Bool, "List the installed keys."),
        Flag::new("list-primary", Kind::Bool, "List the primary keys."),
        Flag::new("relay-factor", Kind::Int, "Also relay responses through this many other nodes (0 to 5)."),
        Flag::new("local-only", Kind::Bool, "With -list: query only the local agent's gossip pools."),
        Flag::new("only-partition", Kind::Text, "Act only on the gossip pool of this partition."),
    ],
    common: Common::Client,
    run,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ring {
    #[serde(default, rename = "WAN")]
    wan: bool,
    #[serde(default)]
    datacenter: String,
    #[serde(default)]
    segment: String,
    #[serde(default)]
    partition: String,
    messages: Option<BTreeMap<String, String>>,
    keys: Option<BTreeMap<String, u64>>,
    primary_keys: Option<BTreeMap<String, u64>>,
    #[serde(default)]
    num_nodes: u64,
    #[serde(default)]
    error: String,
}

impl Ring {
    /// Whether `holders` counts every node of the pool for `key`.
    fn all_have(&self, holders: Option<&BTreeMap<String, u64>>, key: &str) -> bool {
        holders.and_then(|holders| holders.get(key)) == Some(&self.num_nodes)
    }
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let (list, list_primary) = (flags.bool("list"), flags.bool("list-primary"));
    let keys = ["install", "use", "remove"].map(|name| flags.text(name).to_owned());
    let actions =
        usize::from(list) + usize::from(list_primary) + keys.iter().filter(|k| !k.is_empty()).count();
    match actions {
        0 => return Err(Failure { message: None, ..Failure::with_help("") }),
        1 => {}
        _ => return Err(Failure::new("Only a single action is allowed")),
    }
    let relay: i64 = flags.number("relay-factor").unwrap_or(0);
    if !(0..=5).contains(&relay) {
        return Err(Failure::new("Error parsing relay factor: Relay factor must be in range: [0, 5]"));
    }
    let local_only = flags.bool("local-only");
    if local_only && !list {
        return Err(Failure::new(
            "Error validating local-only: local-only can only be set for list requests",
        ));
    }
    let only_partition = flags.text("only-partition").to_owned();
    let client = session.client()?;
    let relay = if relay > 0 { relay.to_string() } else { String::new() };
    let query = Params::new()
        .with_some("relay-factor", &relay)
        .with_some("only-partition", &only_partition)
        .with_some("local-only", if local_only { "true" } else { "" });
    let [install, use_key, remove] = keys;
    let change = |session: &mut Context<'_, '_>, text: &str, send: &dyn Fn() -> Result<(), ClientError>| {
        session.io.say(format!("==> {text}..."));
        send().map_err(Failure::request("error"))
    };
    let path = "/v1/operator/keyring";
    let body = |key: &str| serde_json::json!({ "Key": key }).to_string();
    // Only the local pools are asked, so that a distant datacenter does not delay the change.
    let is_everywhere = |holds: &dyn Fn(&Ring) -> bool| {
        only_partition.is_empty()
            && rings(&client, query.clone().with("local-only", "true")).is_ok_and(|rings| {
                !rings.is_empty() && rings.iter().all(|ring| ring.error.is_empty() && holds(ring))
            })
    };
    if !install.is_empty() {
        let was_installed = is_everywhere(&|ring| ring.all_have(ring.keys.as_ref(), &install));
        change(session, "Installing new gossip encryption key", &|| {
            client.post(path, query.clone(), body(&install)).map(drop)
        })?;
        if was_installed {
            session.io.warn("Warning: every agent of this datacenter already had that key. `keygen` makes a new one, and `keyring -use` makes a key the primary.");
        }
        Ok(())
    } else if !use_key.is_empty() {
        let was_primary = is_everywhere(&|ring| ring.all_have(ring.primary_keys.as_ref(), &use_key));
        change(session, "Changing primary gossip encryption key", &|| {
            client.put(path, query.clone(), body(&use_key)).map(drop)
        })?;
        if was_primary {
            session.io.warn("Warning: that key was already the primary of every agent of this datacenter. `keyring -list` shows the installed keys.");
        }
        Ok(())
    } else if !remove.is_empty() {
        let was_absent =
            is_everywhere(&|ring| ring.keys.as_ref().is_some_and(|keys| !keys.contains_key(&remove)));
        change(session, "Removing gossip encryption key", &|| {
            client.delete(path, query.clone(), body(&remove)).map(drop)
        })?;
        if was_absent {
            session.io.warn("Warning: no agent of this datacenter had that key. `keyring -list` shows the installed keys.");
        }
        Ok(())
    } else {
        let what = if list { "encryption keys" } else { "primary encryption keys" };
        session.io.say(format!("==> Gathering installed {what}..."));
        let rings = rings(&client, query).map_err(Failure::request("error"))?;
        for ring in &rings {
            show(session, ring, list_primary);
        }
        let failed = rings.iter().filter(|ring| !ring.error.is_empty());
        let errors: Vec<_> =
            failed.map(|ring| format!("{} error: {}", pool_name(ring), ring.error)).collect();
        if errors.is_empty() { Ok(()) } else { Err(Failure::new(errors.join("\n"))) }
    }
}

fn rings(client: &Client, query: Params) -> Result<Vec<Ring>, ClientError> {
    let found: Option<Vec<Ring>> =
        client.get("/v1/operator/keyring", query.with_some("partial", "true"))?.json()?;
    Ok(found.unwrap_or_default())
}

fn pool_name(ring: &Ring) -> String {
    match ring.partition.as_str() {
        _ if ring.wan => "WAN".to_owned(),
        "" => format!("{} (LAN)", ring.datacenter),
        partition => format!("{} (LAN) [partition: {partition}]", ring.datacenter),
    }
}

fn show(session: &mut Context<'_, '_>, ring: &Ring, primary: bool) {
    let pool = pool_name(ring);
    let segment = if ring.segment.is_empty() { String::new() } else { format!(" [{}]", ring.segment) };
    session.io.say(format!("\n{pool}{segment}:"));
    for (node, message) in ring.messages.iter().flatten() {
        session.io.say(format!("  ===> {node}: {message}"));
    }
    let keys = if primary { &ring.primary_keys } else { &ring.keys };
    for (key, holders) in keys.iter().flatten() {
        session.io.say(format!("  {key} [{holders}/{}]", ring.num_nodes));
    }
}
