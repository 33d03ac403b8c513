//! The data that must survive an upgrade, and the expected responses for it.

use crate::{
    cluster::{Cluster, Server},
    state,
};
use anyhow::{Context, Result, ensure};
use harness::{
    process::call,
    stored::{self, AGENT, Answers, SERVERS},
};
use serde_json::{Value, json};

/// A config entry.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) kind: &'static str,
    pub(super) name: &'static str,
    /// The query string that selects the entry's namespace.
    pub(super) query: &'static str,
}

/// The config entries that are rewritten while old and new releases run together, each with the storage format that introduced it.
///
/// It omits `terminating-gateway` entries, and `exported-services` entries with resources, because writing them would prevent a rollback.
const REWRITTEN: [(u8, Entry); 15] = {
    const fn entry(kind: &'static str, name: &'static str, query: &'static str) -> Entry {
        Entry { kind, name, query }
    }
    [
        (1, entry("proxy-defaults", "global", "")),
        (1, entry("service-router", "web", "")),
        (1, entry("service-intentions", "web", "")),
        (2, entry("service-intentions", "stock", "?ns=spare")),
        (2, entry("service-resolver", "old-stock", "?ns=spare")),
        (3, entry("service-defaults", "multi", "")),
        (3, entry("service-resolver", "cart", "")),
        (3, entry("service-router", "store", "")),
        (3, entry("jwt-provider", "idp", "")),
        (3, entry("service-intentions", "multi", "")),
        (3, entry("service-intentions", "cart", "")),
        (3, entry("api-gateway", "edge", "")),
        (3, entry("http-route", "rich", "")),
        (3, entry("tcp-route", "named", "")),
        (3, entry("http-route", "guest", "?ns=spare")),
    ]
};

/// Writes every kind of data that a release with the storage format `format` supports.
pub(super) fn store(cluster: &Cluster, format: u8) -> Result<()> {
    let (server, client) = (cluster.servers[0].http(), cluster.clients[0].http());
    stored::store(server, SERVERS).context("servers.txt")?;
    stored::store(server, &stored::additions(format)?).context("the additions of later formats")?;
    stored::store(client, AGENT).context("agent.txt")
}

/// The responses that the agents must return: those recorded from the old release, plus the changes that the test makes later.
pub(super) struct Expected<'a> {
    cluster: &'a Cluster,
    format: u8,
    servers: Answers,
    /// The responses of the client agent's local endpoints.
    client: Answers,
    rewrites: usize,
}

impl<'a> Expected<'a> {
    /// Records the responses for the data that [`store`] wrote.
    pub(super) fn record(cluster: &'a Cluster, format: u8) -> Result<Self> {
        let (server, client) = (cluster.servers[0].http(), cluster.clients[0].http());
        let additions = stored::answers(server, &stored::additions(format)?, "");
        for (path, response) in &additions {
            ensure!(response.status == 200, "{path}: {} {}", response.status, response.body);
        }
        let mut servers: Answers =
            stored::answers(server, SERVERS, "").into_iter().chain(additions).collect();
        // Ignore the indexes of routes. They rise whenever an entry that could affect the route's status is rewritten.
        let rows = servers.values_mut().filter_map(|response| response.body.as_array_mut()).flatten();
        for row in rows.filter(|row| row["Kind"] == "http-route" || row["Kind"] == "tcp-route") {
            row.as_object_mut().and_then(|route| route.remove("ModifyIndex"));
        }
        Ok(Self { cluster, format, servers, client: stored::answers(client, AGENT, ""), rewrites: 0 })
    }

    /// Writes the config entries back through `agent`, each with a new `Meta` value so that no write is skipped as redundant.
    pub(super) fn rewrite(&mut self, agent: &Server) -> Result<()> {
        self.rewrites += 1;
        let (format, mark) = (self.format, self.rewrites.to_string());
        let entries = REWRITTEN.into_iter().filter(|(since, _)| *since <= format).map(|(_, entry)| entry);
        self.edit(agent, entries, |entry| entry["Meta"]["rewrite"] = (*mark).into())
    }

    /// Applies `edit` to config entries through `agent`. Then checks that each server's stored entries changed by exactly that edit.
    pub(super) fn edit(
        &mut self,
        agent: &Server,
        entries: impl IntoIterator<Item = Entry>,
        edit: impl Fn(&mut Value),
    ) -> Result<()> {
        let mut lists = Answers::new();
        for entry in entries {
            let Entry { kind, name, query } = entry;
            let written = write(agent, entry, &edit)
                .with_context(|| format!("{kind} {name}, through {}", agent.name))?;
            let list = format!("/v1/config/{kind}{query}");
            let listed = self.servers.get_mut(&list).with_context(|| format!("{list} was not recorded"))?;
            let row = listed.body.as_array_mut().into_iter().flatten().find(|row| row["Name"] == name);
            let row = row.with_context(|| format!("{list} did not list {name}"))?;
            edit(row);
            for field in ["Hash", "ModifyIndex"] {
                if let Some(value) = row.get_mut(field) {
                    *value = written[field].clone();
                }
            }
            lists.insert(list, listed.clone());
        }
        self.cluster.servers.iter().try_for_each(|server| {
            stored::wait_same(server.http(), &lists, "stale", &[])
                .with_context(|| format!("{}, after writes through {}", server.name, agent.name))
        })
    }

    /// Adds `entry` to the list that is expected in the response to `path`.
    pub(super) fn add(&mut self, path: &str, entry: Value) -> Result<()> {
        let rows = self.servers.get_mut(path).and_then(|response| response.body.as_array_mut());
        let rows = rows.with_context(|| format!("{path} was not recorded"))?;
        rows.insert(rows.partition_point(|row| row["Name"].as_str() < entry["Name"].as_str()), entry);
        Ok(())
    }

    /// Checks that a client agent returns the same config entries as the servers. The content of entries whose name is `reduced` is not
    /// compared.
    pub(super) fn check_through(&self, client: &Server, reduced: &str) -> Result<()> {
        let mut answers = self.servers.clone();
        let rows = answers.values_mut().filter_map(|response| response.body.as_array_mut()).flatten();
        rows.filter(|row| row["Name"] == reduced).for_each(|row| *row = json!({"Name": reduced}));
        stored::wait_same(client.http(), &answers, "", &[]).with_context(|| client.name.clone())
    }

    /// Describes each agent whose responses differ from the expected ones, and servers whose states differ.
    pub(super) fn differences(&self) -> Vec<String> {
        let same = |agent: &Server, before, except: &[&str]| {
            stored::wait_same(agent.http(), before, "", except).with_context(|| agent.name.clone())
        };
        let servers = self.cluster.servers.iter().map(|s| same(s, &self.servers, &[]));
        // Ignore indexes on client agents. A stopped client leaves the cluster, so its restart registers everything under new indexes.
        let clients = self.cluster.clients.iter().map(|c| same(c, &self.client, &stored::INDEX_FIELDS));
        let wrong = servers.chain(clients).chain([state::wait_same(self.cluster)]).filter_map(Result::err);
        wrong.map(|e| format!("{e:#}")).collect()
    }
}

/// Reads a config entry, applies `edit`, writes it back and returns the stored result.
fn write(agent: &Server, Entry { kind, name, query }: Entry, edit: impl Fn(&mut Value)) -> Result<Value> {
    let path = format!("/v1/config/{kind}/{name}{query}");
    let mut body = get(agent, &path)?;
    edit(&mut body);
    stored::store(agent.http(), &format!("PUT /v1/config{query} {body}"))?;
    get(agent, &path)
}

/// Fetches `path` as JSON. Any status other than 200 is an error.
pub(super) fn get(agent: &Server, path: &str) -> Result<Value> {
    let answer = call(agent.http(), "GET", path, "", "");
    ensure!(answer.status == 200, "GET {path}: {} {}", answer.status, answer.body);
    Ok(serde_json::from_str(&answer.body)?)
}
