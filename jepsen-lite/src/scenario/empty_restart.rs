//! While a server has no state, a stale read returns the data or an error, never an empty result.

use super::{SERVERS, STEP, Stage, Verdict};
use crate::{
    client::{Client, Reply},
    cluster::TIMEOUT,
    run::StopOnDrop,
};
use anyhow::{Context, Result, anyhow, ensure};
use std::sync::atomic::{AtomicBool, Ordering};

const CLIENT: usize = SERVERS;
/// The server that loses its disk.
const EMPTIED: usize = 0;
/// The name of the test's key and service. Every 200 response to one of [`READS`] must contain it.
const NAME: &str = "steady";
const READS: [&str; 4] = [
    "/v1/kv/steady?stale",
    "/v1/kv/?keys&stale",
    "/v1/health/service/steady?stale",
    "/v1/catalog/services?stale",
];

/// Whether a reply claims that the data does not exist.
fn is_falsely_empty(reply: &Reply) -> bool {
    match reply {
        Reply::Response { status: 200, body, .. } => !String::from_utf8_lossy(body).contains(NAME),
        Reply::Response { status, .. } => *status == 404,
        Reply::NotSent(_) | Reply::Lost(_) => false,
    }
}

fn wait_data(stage: &Stage<'_>) -> Result<()> {
    let mut reads = (0..=CLIENT).flat_map(|n| READS.map(|path| (n, path)));
    reads.try_for_each(|(n, path)| {
        stage.wait(|| {
            ensure!(stage.get(n, path)?.to_string().contains(NAME), "{path} lacks the data");
            Ok(())
        })
    })
}

fn read_until(stage: &Stage<'_>, n: usize, path: &str, done: &AtomicBool) -> Result<Verdict> {
    stage.net.enter()?;
    let agent = stage.cluster.agent(n);
    while !done.load(Ordering::Relaxed) {
        let reply = Client::new(agent.http(), TIMEOUT).send("GET", path, "");
        if is_falsely_empty(&reply) {
            let body = reply
                .read()
                .ok()
                .and_then(|(body, _)| body)
                .map_or("404".to_owned(), |body| body.to_string());
            return Ok(Some(format!(
                "{} answers {path} with {body}, although the data was never deleted",
                agent.name
            )));
        }
        std::thread::sleep(STEP);
    }
    Ok(None)
}

/// Starts the wiped server first, so that only the client agent talks to it, and then the other servers.
fn restart(stage: &Stage<'_>) -> Result<()> {
    let cluster = stage.cluster;
    cluster.start(EMPTIED)?;
    stage.put(EMPTIED, &format!("/v1/agent/join/{}", cluster.agent(CLIENT).http().ip()), "")?;
    std::thread::sleep(stage.observe);
    cluster.start_all()?;
    wait_data(stage)
}

pub(super) fn run(stage: &Stage<'_>) -> Result<Verdict> {
    stage.put(0, &format!("/v1/kv/{NAME}"), "1")?;
    let service =
        serde_json::json!({ "Node": "external", "Address": "192.0.2.1", "Service": { "Service": NAME } });
    stage.put(0, "/v1/catalog/register", &service.to_string())?;
    wait_data(stage)?;
    // Write one more key. A server persists its commit index with the next log entry or after a pause, so it might not apply the last write
    // after an immediate restart.
    stage.put(0, "/v1/kv/later", "1")?;
    for n in 0..SERVERS {
        stage.wait(|| stage.get(n, "/v1/kv/later?stale&raw")?.as_u64().context("not replicated"))?;
    }
    stage.cluster.servers.iter().for_each(crate::cluster::Server::kill);
    stage.cluster.servers[EMPTIED].wipe()?;

    let done = &AtomicBool::new(false);
    let (restarted, verdicts) = std::thread::scope(|scope| {
        let stop = StopOnDrop(done);
        let reads = [EMPTIED, CLIENT].into_iter().flat_map(|n| READS.map(|path| (n, path)));
        let readers: Vec<_> =
            reads.map(|(n, path)| scope.spawn(move || read_until(stage, n, path, done))).collect();
        let restarted = restart(stage);
        drop(stop);
        let joined =
            readers.into_iter().map(|reader| reader.join().map_err(|_panic| anyhow!("a reader panicked"))?);
        (restarted, joined.collect::<Result<Vec<Verdict>>>())
    });
    if let Some(found) = verdicts?.into_iter().flatten().next() {
        return Ok(Some(found));
    }
    restarted?;
    stage.compare_states(0..SERVERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_not_an_empty_result() {
        let reply = |status, body: &str| Reply::Response {
            status,
            index: 1,
            date: String::new(),
            last_contact: std::time::Duration::ZERO,
            body: body.into(),
        };
        let replies =
            [reply(404, ""), reply(200, "[]"), reply(200, r#"["steady"]"#), reply(500, "No cluster leader")];
        assert_eq!(replies.each_ref().map(is_falsely_empty), [true, true, false, false]);
    }
}
