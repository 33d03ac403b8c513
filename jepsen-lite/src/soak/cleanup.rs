//! Deletes the data of a soak round, so that the servers' resource usage grows only if they leak.

use crate::{
    client::{Client, Done},
    cluster::{Cluster, MANAGEMENT},
    workload::ENTRY_KINDS,
};
use anyhow::{Context, Result, anyhow, bail};
use serde_json::{Value, json};
use std::time::Duration;

/// A substring that identifies the accessor IDs of the tokens that workloads create.
const TOKEN_MARK: &str = "-0000-4000-8000-";

/// Deletes the workloads' keys, nodes with their services and sessions, tokens and config entries. It can be repeated after an error.
///
/// # Errors
/// The first server does not answer, or refuses a request.
pub fn delete_data(cluster: &Cluster) -> Result<()> {
    let client = &mut Client::new(cluster.servers[0].http(), Duration::from_secs(10));
    for node in list(client, "catalog/nodes", "Node")?.iter().filter(|node| node.starts_with("jepsen-")) {
        write(client, "PUT", "catalog/deregister?", &json!({ "Node": node }).to_string())?;
    }
    for id in list(client, "acl/tokens", "AccessorID")?.iter().filter(|id| id.contains(TOKEN_MARK)) {
        write(client, "DELETE", &format!("acl/token/{id}?"), "")?;
    }
    for kind in ENTRY_KINDS {
        for name in list(client, &format!("config/{kind}"), "Name")? {
            write(client, "DELETE", &format!("config/{kind}/{name}?"), "")?;
        }
    }
    write(client, "DELETE", "kv/jepsen/?recurse", "")
}

fn list(client: &mut Client, path: &str, field: &str) -> Result<Vec<String>> {
    let read = client.send("GET", &format!("/v1/{path}?token={MANAGEMENT}"), "").read();
    let (rows, _) = read.map_err(|e| anyhow!("{path}: {e}"))?;
    names(rows, path, field)
}

fn names(rows: Option<Value>, path: &str, field: &str) -> Result<Vec<String>> {
    let Some(Value::Array(rows)) = rows else { bail!("{path} is not a list") };
    let name = |row: &Value| row[field].as_str().map(str::to_owned);
    rows.iter().map(name).collect::<Option<_>>().with_context(|| format!("a row of {path} has no {field}"))
}

fn write(client: &mut Client, method: &str, path_and_query: &str, body: &str) -> Result<()> {
    match client.send(method, &format!("/v1/{path_and_query}&token={MANAGEMENT}"), body).done() {
        Done::Yes(_) => Ok(()),
        failed => bail!("{method} {path_and_query}: {failed:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_is_not_a_list_of_names_is_an_error() {
        let read = |rows| names(rows, "nodes", "Node").map_err(|error| error.to_string());
        assert_eq!(read(Some(json!([{ "Node": "a" }]))), Ok(vec!["a".to_owned()]));
        for rows in [None, Some(json!({}))] {
            assert_eq!(read(rows), Err("nodes is not a list".to_owned()));
        }
        assert_eq!(read(Some(json!([{ "Node": "a" }, {}]))), Err("a row of nodes has no Node".to_owned()));
    }
}
