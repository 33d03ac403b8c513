//! The last stage of the upgrade test. The servers are upgraded again and write format 4, while the client agent stays on the old release.

use super::{
    Plan, Release, Row,
    data::{Expected, get},
    leg::{Leg, stop},
    mesh::Caller,
    tagged_entries::{self, NAME},
};
use crate::cluster::{Cluster, Server, TIMEOUT, eventually};
use anyhow::{Context, Result, bail, ensure};
use harness::{
    process::call,
    stored::{self, Answers, Said},
};
use serde_json::json;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const FORMAT: u8 = 4;
const ALL_NAMESPACES: &str = "/v1/config/service-intentions/*?ns=*";

/// Upgrades the servers and writes storage format 4. This makes a rollback impossible, and may leave a server stopped.
pub(super) fn run(leg: &Leg<'_>, plan: &Plan, expected: &mut Expected<'_>) -> Result<Row> {
    let mut row = leg.under_load(expected, |expected, _, row| write_and_check(leg, plan, expected, row))?;
    if row.passed() && !plan.from.has_format_4 {
        row.lost.extend(check_refusal(leg.cluster, &plan.from).err().map(|e| format!("{e:#}")));
    }
    if row.passed() {
        let checked = check_minimum(leg)
            .and_then(|()| check_one_write(leg))
            .and_then(|()| check_newer_fields(leg, plan));
        row.lost.extend(checked.err().map(|e| format!("{e:#}")));
    }
    Ok(row)
}

/// Checks that the client agent still lists an instance that has the optional field of format 6.
fn check_minimum(leg: &Leg<'_>) -> Result<()> {
    const PATH: &str = "/v1/health/service/minimum";
    let (server, client) = (&leg.cluster.servers[1], &leg.cluster.clients[0]);
    let service = json!({"Service": "minimum", "Port": 80, "MinHealthPercent": 50});
    let node = json!({"Node": "minimum", "Address": "192.0.2.9", "Service": service});
    // The first server may have just stopped as the leader.
    eventually(TIMEOUT, leg.interrupted, || {
        stored::store(server.http(), &format!("PUT /v1/catalog/register {node}"))?;
        ensure!(get(server, PATH)?[0]["Service"]["MinHealthPercent"] == 50, "the minimum is not stored");
        ensure!(get(client, PATH)?[0]["Service"]["Port"] == 80, "{} does not list the instance", client.name);
        Ok(())
    })
}

/// Checks that the client agent lists the entries of one write, which is in format 6, and that writing them again changes nothing.
fn check_one_write(leg: &Leg<'_>) -> Result<()> {
    let (server, client) = (&leg.cluster.servers[1], &leg.cluster.clients[0]);
    let entries = ["one", "other"].map(|name| json!({"Kind": "service-resolver", "Name": name}));
    let write = || {
        stored::store(server.http(), &format!("PUT /v1/config-txn {}", json!({"Entries": entries})))?;
        let read = |name| get(client, &format!("/v1/config/service-resolver/{name}"));
        Ok::<_, anyhow::Error>([read("one")?["ModifyIndex"].clone(), read("other")?["ModifyIndex"].clone()])
    };
    let [first, again] = [write()?, write()?];
    ensure!(
        first[0] == first[1] && first == again,
        "{} has the indexes {first:?}, then {again:?}",
        client.name
    );
    Ok(())
}

/// Checks that the servers keep the fields of format 6, that the client agent reads the entries in which they are optional, and that an
/// older one gets no listener whose TLS it would lack. While it is there, the `mesh` entry cannot restrict the curves.
fn check_newer_fields(leg: &Leg<'_>, plan: &Plan) -> Result<()> {
    let (server, client) = (&leg.cluster.servers[1], &leg.cluster.clients[0]);
    let (mut entries, mut paths) = (tagged_entries::newer(), Vec::new());
    if plan.from.binary != plan.to.binary {
        let refused = call(server.http(), "PUT", "/v1/config", &entries[1].to_string(), "");
        ensure!(refused.body.contains("too old to enforce"), "the curves are accepted: {}", refused.body);
        entries[1] = json!({"Kind": "mesh"});
    }
    for entry in &entries {
        stored::store(server.http(), &format!("PUT /v1/config {entry}"))?;
        let kind = entry["Kind"].as_str().context("no kind")?;
        paths.push(format!("/v1/config/{kind}/{}", entry["Name"].as_str().unwrap_or(kind)));
    }
    let kept = json!(paths.iter().map(|path| get(server, path)).collect::<Result<Vec<_>>>()?);
    let entries = json!(entries);
    for (field, pointer) in tagged_entries::NEWER_FIELDS {
        let written = entries.pointer(pointer);
        let is_left_out = pointer.starts_with("/1/") && plan.from.binary != plan.to.binary;
        ensure!(
            written.is_some() != is_left_out && kept.pointer(pointer) == written,
            "{field} is not kept: {kept}"
        );
    }
    let [defaults, mesh, gateway] = [0, 1, 2].map(|at| get(client, &paths[at]));
    ensure!(
        defaults?["Protocol"] == "http" && mesh?["Kind"] == "mesh",
        "{} misreads optional fields",
        client.name
    );
    let listeners = gateway?["Listeners"].as_array().map_or(0, Vec::len);
    ensure!(
        listeners == if plan.from.binary == plan.to.binary { 2 } else { 0 },
        "{} gets {listeners} listeners",
        client.name
    );
    Ok(())
}

fn write_and_check(leg: &Leg<'_>, plan: &Plan, expected: &mut Expected<'_>, row: &mut Row) -> Result<()> {
    let (server, client) = (&leg.cluster.servers[0], &leg.cluster.clients[0]);
    if plan.from.binary != plan.to.binary {
        leg.restart_servers(&plan.to, &mut Row::default())?;
    }
    leg.mesh.remove_intention(expected, Caller::Switched)?;
    let written = write(leg, expected)?;
    leg.mesh.wait_until(Caller::Switched, false).context("with `*/*` intentions")?;
    if plan.from.has_format_4 {
        stored::wait_same(client.http(), &written, "", &[]).with_context(|| client.name.clone())?;
    } else {
        check_overwrites(client, &written)?;
    }
    check_servers(leg.cluster, &written)?;
    leg.restart_servers(&plan.to, row)?;
    check_servers(leg.cluster, &written).context("after a restart")?;
    ensure!(!leg.mesh.call(Caller::Switched)?, "the `*/*` intentions do not apply after a restart");
    // Delete the `*/*` intentions before comparing the older agent's responses with the recorded ones. That agent sees these intentions
    // merged into other entries, so the comparison would fail.
    stored::store(server.http(), &format!("DELETE {ALL_NAMESPACES}"))?;
    leg.mesh.wait_until(Caller::Switched, true).context("without `*/*` intentions")?;
    expected.check_through(client, NAME)
}

/// Writes the entries, and returns them keyed by their API path.
fn write(leg: &Leg<'_>, expected: &mut Expected<'_>) -> Result<Answers> {
    let server = &leg.cluster.servers[0];
    // Retry, because the leader rejects format 4 fields until it has learned that every server supports them.
    eventually(TIMEOUT, leg.interrupted, || {
        leg.cluster.servers.iter().try_for_each(|server| check_format(server, "Supported"))
    })?;
    let certificate = get(server, "/v1/config/inline-certificate/inline")?;
    let mut entries = BTreeMap::new();
    for entry in tagged_entries::gateway(certificate["Certificate"].as_str().context("no certificate")?) {
        let list = format!("/v1/config/{}", entry["Kind"].as_str().context("no kind")?);
        expected.add(&list, entry.clone())?;
        entries.insert(format!("{list}/{NAME}"), entry);
    }
    entries.insert(ALL_NAMESPACES.into(), tagged_entries::all_namespaces(Caller::Switched.name()));
    for (path, entry) in &entries {
        stored::store(server.http(), &format!("PUT /v1/config {entry}")).with_context(|| path.clone())?;
    }
    Ok(entries.into_iter().map(|(path, body)| (path, Said { status: 200, body })).collect())
}

/// Checks that each server's local state has all the `written` config entries, and that the format report shows format 4 as written.
fn check_servers(cluster: &Cluster, written: &Answers) -> Result<()> {
    for server in &cluster.servers {
        stored::wait_same(server.http(), written, "stale", &[]).with_context(|| server.name.clone())?;
    }
    check_format(&cluster.servers[0], "Written")
}

/// Checks that every server is at format 4 or later in `column` of the `operator format` report, as fetched through `agent`.
fn check_format(agent: &Server, column: &str) -> Result<()> {
    let report = get(agent, "/v1/operator/format")?;
    let has_format = |server: &serde_json::Value| server[column].as_u64() >= Some(FORMAT.into());
    let servers = report["Servers"].as_array().filter(|servers| !servers.is_empty());
    ensure!(
        servers.is_some_and(|servers| servers.iter().all(has_format)),
        "{column} is below {FORMAT} on a server: {report}"
    );
    Ok(())
}

/// Checks that an older agent, which does not see format 4 fields, cannot drop them by writing the entries back.
fn check_overwrites(client: &Server, written: &Answers) -> Result<()> {
    for (path, Said { body, .. }) in written {
        // An older agent cannot read the `*/*` entry by name.
        let mut body = if path == ALL_NAMESPACES { body.clone() } else { get(client, path)? };
        // The older agent sees the gateway without listeners. Add one, so that the write is not rejected merely for having none.
        if body["Kind"] == "api-gateway" {
            body["Listeners"] = json!([{"Name": "open", "Port": 80, "Protocol": "http"}]);
        }
        let answer = call(client.http(), "PUT", "/v1/config", &body.to_string(), "");
        let reason = if path == ALL_NAMESPACES { "*" } else { "exceeds maximum length" };
        ensure!(
            answer.status >= 400 && answer.body.contains(reason),
            "{} does not refuse to overwrite {path}: {} {}",
            client.name,
            answer.status,
            answer.body
        );
    }
    Ok(())
}

/// Checks that `old` refuses to start on a server's format 4 data, names the format in its error, and changes no file.
fn check_refusal(cluster: &Cluster, old: &Release) -> Result<()> {
    let server = &cluster.servers[0];
    stop(server)?;
    let (before, logged) = (files(&server.data())?, server.log().len());
    server.set_binary(&old.binary);
    cluster.start(0)?;
    let status = server.wait_end(TIMEOUT);
    let log = server.log().split_off(logged);
    let Some(status) = status else { bail!("the old release runs on data in format {FORMAT}:\n{log}") };
    // The format 1 release words its error differently: "unknown format version" or "unknown snapshot version".
    let word = if old.format == 1 { "version" } else { "format" };
    ensure!(
        status.code() == Some(1) && log.contains(&format!("{word} {FORMAT}")),
        "the old release does not refuse format {FORMAT} by name: {status}\n{log}"
    );
    let after = files(&server.data())?;
    let mut changed: Vec<_> = before.keys().chain(after.keys()).collect();
    // Each release writes its own instructions for a recovery into `peers.info`.
    changed.retain(|path| before.get(*path) != after.get(*path) && !path.ends_with("peers.info"));
    ensure!(changed.is_empty(), "the old release refuses format {FORMAT}, but changes {changed:?}");
    Ok(())
}

/// The contents of all files below `dir`.
fn files(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(files(&path)?);
        } else {
            let contents = std::fs::read(&path).with_context(|| path.display().to_string())?;
            all.insert(path, contents);
        }
    }
    Ok(all)
}
