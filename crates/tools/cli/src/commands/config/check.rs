//! `config check`: finds mistakes in config entries, read from files or from a cluster.

use super::files::Files;
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
};
use api_client::{
    ClientError,
    blocking::{Client, Params},
};
use entries::lint::{self, Finding, Referent, Report, Target};
use serde::Deserialize;
use serde_json::{Value, json};
use service_config::chain::EntryIndex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKind},
};

pub(super) const FORMAT: Flag =
    Flag::new("format", Kind::Text, "Output format: pretty or json. Default: pretty.");

pub(in crate::commands) static CHECK: Command = Command {
    path: "config check",
    synopsis: "Find misspelt values, unreachable routes and missing targets",
    usage: "[options] [FILE|DIRECTORY...]",
    about: "Checks configuration entries against each other. Without arguments, it checks\n\
            the partition's entries and their instances. With files, it needs no agent and\n\
            checks only those; -live checks the cluster as it would be with them. Exits\n\
            with 2 if it finds a mistake, and with 1 if it cannot finish. What the token\n\
            cannot read counts as missing.",
    flags: &[
        Flag::new("live", Kind::Bool, "Check the files together with the cluster's entries and instances."),
        FORMAT,
    ],
    common: Common::ServerTenancy,
    run,
};

pub(super) fn wants_json(session: &Context<'_, '_>) -> Result<bool, Failure> {
    match session.flags.text("format") {
        "" | "pretty" => Ok(false),
        "json" => Ok(true),
        other => Err(Failure::new(format!("Invalid -format {other:?}: must be pretty or json"))),
    }
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let as_json = wants_json(session)?;
    let client = session.client()?;
    let live = session.flags.args.is_empty() || session.flags.bool("live");
    let files = Files::read(session, &client.tenancy())?;
    let mut entries: Vec<_> = files.valid.iter().map(|(_, entry)| entry.clone()).collect();
    if live {
        let has_no_namespace = names(&client, Referent::Namespace).is_ok_and(|names| names.is_empty());
        if has_no_namespace && client.acl_hint().is_none() {
            return Err(Failure::new("The partition does not exist. `partition list` shows those that do."));
        }
        entries = with_stored(&client, &entries)?;
    }
    let report = lint::check(&entries);
    let mut findings = if live { confirm(&client, report)? } else { report.findings };
    if live {
        findings.extend(of_extensions(&client, &entries, &entries)?);
    }
    findings.extend(files.ignored_keys().into_iter().chain(files.invalid));
    findings.sort_by(|a, b| a.entry.cmp(&b.entry));
    if as_json {
        session.io.put(&api::encode::pretty(json!(findings).to_string().as_bytes()));
    } else {
        findings.iter().for_each(|finding| session.io.say(finding.to_string()));
        let scope = if live { "" } else { " Add -live to check their instances." };
        session.io.say(format!("Entries: {}. Problems: {}.{scope}", entries.len(), findings.len()));
    }
    session.warn_if_filtered(&client);
    if findings.is_empty() { Ok(()) } else { Err(Failure::silent(2)) }
}

/// Returns the cluster's stored entries, with the given entries added or replacing their stored versions.
pub(super) fn with_stored(
    client: &Client,
    entries: &[Arc<ConfigEntry>],
) -> Result<Vec<Arc<ConfigEntry>>, Failure> {
    let all = stored(client)?.into_iter().map(Arc::new).chain(entries.iter().cloned());
    let by_key: BTreeMap<_, _> = all.map(|entry| ((entry.tenancy.clone(), entry.key()), entry)).collect();
    Ok(by_key.into_values().collect())
}

/// Returns the report's findings, plus those that need cluster data: targets without instances, and references to missing objects. It calls
/// only endpoints that every release has.
pub(super) fn confirm(client: &Client, report: Report) -> Result<Vec<Finding>, Failure> {
    let mut findings = report.findings;
    for (target, if_empty) in report.targets {
        if !has_instances(client, &target)? {
            findings.extend(if_empty);
        }
    }
    for (referent, references) in report.references {
        match names(client, referent) {
            Ok(names) => findings.extend(referent.missing(references, names.iter().map(String::as_str))),
            Err(ClientError::Status { status: 403, .. }) => {}
            Err(error) => return Err(Failure::request("Error checking references")(error)),
        }
    }
    Ok(findings)
}

/// Checks the extensions of the `selected` ones of `all` entries against their services' proxies.
pub(super) fn of_extensions(
    client: &Client,
    all: &[Arc<ConfigEntry>],
    selected: &[Arc<ConfigEntry>],
) -> Result<Vec<Finding>, Failure> {
    let (index, mut findings) = (EntryIndex::new(all), Vec::new());
    for entry in selected.iter().filter(|entry| config_plan::has_extensions(entry)) {
        let of = |endpoint| instances(client, endpoint, &entry.tenancy, &entry.name, "");
        let sidecars = of("connect")?.into_iter().filter(|one| one.service.kind == "connect-proxy");
        let kinds =
            sidecars.chain(of("service")?).map(|one| one.service.kind).filter(|kind| !kind.is_empty());
        let kinds = BTreeSet::from_iter(kinds);
        findings.extend(config_plan::extension_problems(
            entry,
            &index,
            &Vec::from_iter(kinds.iter().map(String::as_str)),
        ));
    }
    Ok(findings)
}

#[derive(Deserialize)]
struct Named {
    #[serde(rename = "Name")]
    name: String,
}

fn names(client: &Client, referent: Referent) -> Result<Vec<String>, ClientError> {
    let get = |path: &str, namespace: &str| {
        client.get(path, client.scoped(Params::new().with_some("ns", namespace)))
    };
    let named = |path| Ok(get(path, "")?.json::<Vec<Named>>()?.into_iter().map(|one| one.name).collect());
    match referent {
        Referent::Service => {
            Ok(get("/v1/catalog/services", "*")?.json::<BTreeMap<String, Value>>()?.into_keys().collect())
        }
        Referent::Namespace => named("/v1/namespaces"),
        Referent::Peer => named("/v1/peerings"),
        Referent::Datacenter => get("/v1/catalog/datacenters", "")?.json(),
    }
}

/// Fetches the config entries of all namespaces in the selected partition.
pub(in crate::commands) fn stored(client: &Client) -> Result<Vec<ConfigEntry>, Failure> {
    const WHAT: &str = "Error listing config entries";
    let query = client.scoped(Params::new().with("ns", "*"));
    let answer = client.get("/v1/config/", query).map_err(Failure::request(WHAT))?;
    let values: Vec<Value> = answer.json().map_err(Failure::request(WHAT))?;
    let values = values.iter().filter(|value| value["Kind"] != EntryKind::BoundApiGateway.as_str());
    let decode = |value: &Value| {
        let mut entry = api::entry::decode(value).map_err(|e| Failure::new(format!("{WHAT}: {e}")))?;
        // Normalize to the stored form. Ignore errors: an old entry may violate a newer validation rule, and must still be checked.
        entries::prepare(&mut entry).ok();
        entry.index.modify = value["ModifyIndex"].as_u64().unwrap_or_default();
        Ok(entry)
    };
    values.map(decode).collect()
}

#[derive(Deserialize)]
struct Instance {
    #[serde(rename = "Service")]
    service: Service,
}

#[derive(Deserialize)]
struct Service {
    #[serde(rename = "Kind", default)]
    kind: String,
}

fn instances(
    client: &Client,
    endpoint: &str,
    tenancy: &Tenancy,
    service: &str,
    filter: &str,
) -> Result<Vec<Instance>, Failure> {
    let scope = Params::new().with("ns", tenancy.namespace()).with("partition", tenancy.partition());
    let answer = client
        .get(&format!("/v1/health/{endpoint}/{service}"), client.scoped(scope.with_some("filter", filter)));
    answer
        .and_then(|answer| answer.json())
        .map_err(Failure::request(format!("Error listing the instances of {service}")))
}

/// Whether the discovery chain target has any instance, healthy or not, that a proxy would use as an endpoint.
fn has_instances(client: &Client, target: &Target) -> Result<bool, Failure> {
    let list = |endpoint, filter: &str| instances(client, endpoint, &target.tenancy, &target.service, filter);
    let is_gateway = |instance: &Instance| instance.service.kind == "terminating-gateway";
    if !list("connect", &target.filter)?.iter().all(is_gateway) {
        return Ok(true);
    }
    // For a service behind a terminating gateway, the subset filter applies to the service's instances, not to the gateway.
    Ok(list("connect", "")?.iter().any(is_gateway) && !list("service", &target.filter)?.is_empty())
}
