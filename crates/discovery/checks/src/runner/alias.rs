//! Checks that mirror the health of another service or node.

use super::Run;
use local::{Key, Touched};
use parking_lot::Mutex;
use poll::Backoff;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::watch;
use types::{
    query::{Query, QueryOptions, QueryResult},
    record::{
        HealthCheck,
        status::{CRITICAL, PASSING, WARNING},
    },
};

/// Wait time of each blocking query.
const WAIT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Debounce interval for bursts of changes.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Wake-up channels of local alias checks, keyed by the aliased service. Node aliases use an empty service ID.
#[derive(Default)]
pub(crate) struct Aliases(Mutex<BTreeMap<Key, watch::Sender<()>>>);

impl Aliases {
    pub(crate) fn wake(&self, touched: &Touched) {
        let targets = self.0.lock();
        let wake = |target: &watch::Sender<()>| target.send_replace(());
        if touched.all {
            targets.values().for_each(wake);
        } else {
            touched.services.iter().filter_map(|service| targets.get(service)).for_each(wake);
        }
    }

    fn subscribe(&self, service: &Key) -> watch::Receiver<()> {
        self.0.lock().entry(service.clone()).or_default().subscribe()
    }

    fn remove_if_unused(&self, service: &Key) {
        let mut targets = self.0.lock();
        if targets.get(service).is_some_and(watch::Sender::is_closed) {
            targets.remove(service);
        }
    }
}

pub(super) async fn run(run: Run) {
    let own = run.inner.config.lock().node.name.clone();
    let node = &run.definition.alias_node;
    if node.is_empty() || node.eq_ignore_ascii_case(&own) {
        let service = Key::new(&run.key.tenancy, &run.definition.alias_service);
        local(&run, &service).await;
        run.inner.aliases.remove_if_unused(&service);
    } else {
        remote(run).await;
    }
}

async fn local(run: &Run, service: &Key) {
    let mut changed = run.inner.aliases.subscribe(service);
    loop {
        changed.borrow_and_update();
        if let Some((status, output)) = local_status(run, service) {
            run.inner.set_status(&run.key, status, &output);
        }
        let Some(Ok(())) = run.stop.race(changed.changed()).await else { return };
        if !run.stop.sleep(DEBOUNCE).await {
            return;
        }
    }
}

/// The status of a local alias, or `None` while its target's status is unknown.
fn local_status(run: &Run, key: &Key) -> Option<(&'static str, String)> {
    let registry = run.inner.registry.lock();
    let service = &run.definition.alias_service;
    if !service.is_empty() && registry.service(key).is_none() {
        let node = registry.settings().node.name.to_string();
        return Some(missing(service, &node));
    }
    // Ignore other node-level alias checks. Two of them that mirror each other would stay critical forever.
    let rows = registry
        .checks_affecting(key)
        .filter(|(k, c)| **k != run.key && !(c.row.service_id.is_empty() && c.is_alias()));
    let rows: Vec<_> = rows.map(|(_, c)| c).collect();
    (!rows.iter().any(|c| c.is_unknown)).then(|| worst(rows.iter().map(|c| c.row.as_ref())))
}

fn missing(service: &str, node: &str) -> (&'static str, String) {
    (CRITICAL, format!("Service {service} could not be found on node {node}"))
}

/// Aggregates checks: returns the first critical one, or else the last warning.
fn worst<'a>(rows: impl Iterator<Item = &'a HealthCheck>) -> (&'static str, String) {
    let mut out = None;
    let mut any = false;
    for c in rows {
        any = true;
        let status = match c.status.as_str() {
            CRITICAL => CRITICAL,
            WARNING => WARNING,
            _ => continue,
        };
        let text = (status, format!("Aliased check {:?} failing: {}", c.name, c.output));
        if status == CRITICAL {
            return text;
        }
        out = Some(text);
    }
    out.unwrap_or_else(|| {
        (PASSING, if any { "All checks passing.".into() } else { "No checks found.".into() })
    })
}

async fn remote(run: Run) {
    let mut index = 0;
    let mut backoff = BACKOFF;
    while let Some(answer) = run.stop.race(query_status(&run, index)).await {
        match answer {
            Ok((new, status, output)) => {
                // Reset the index if it went backwards, which means that the servers' state was replaced.
                let went_backwards = new < index;
                index = if went_backwards { 0 } else { new };
                backoff.reset();
                run.inner.set_status(&run.key, status, &output);
                if !went_backwards && new > 0 {
                    continue;
                }
            }
            Err(text) => {
                index = 0;
                let output = format!("Failure checking aliased node or service: {text}");
                run.inner.set_status(&run.key, CRITICAL, &output);
            }
        }
        let pause = backoff.advance().mul_f64(0.5 + run.inner.jitter());
        if !run.stop.sleep(pause).await {
            return;
        }
    }
}

async fn query_status(run: &Run, min_index: u64) -> Result<(u64, &'static str, String), String> {
    let (tenancy, node) = (run.key.tenancy.clone(), run.definition.alias_node.as_str());
    let mut token = run.definition.token.clone();
    if token.is_empty() {
        token =
            run.inner.registry.lock().check(&run.key).map(|check| check.token.clone()).unwrap_or_default();
    }
    let options = QueryOptions {
        min_index,
        max_wait: Some(WAIT),
        token: run.inner.given_or_default(&token),
        ..QueryOptions::default()
    };
    let query = Query::NodeState { tenancy: tenancy.node_scope(), node: node.into() };
    let answer = run.inner.ports.query.query(query, options).await.map_err(|e| e.to_string())?;
    let QueryResult::NodeState(state) = answer.result else { return Err("unexpected answer".into()) };
    if state.node.is_none() && answer.meta.filtered_by_acls {
        return Ok((answer.meta.index, CRITICAL, format!("The check's token may not read the node {node}")));
    }
    let service = run.definition.alias_service.as_str();
    if !service.is_empty() && !state.services.iter().any(|s| s.tenancy == tenancy && s.id.as_str() == service)
    {
        let (status, output) = missing(service, node);
        return Ok((answer.meta.index, status, output));
    }
    let rows = state.checks.iter().filter(|c| {
        c.service_id.is_empty()
            || (!service.is_empty() && c.tenancy == tenancy && c.service_id.as_str() == service)
    });
    let (status, output) = worst(rows.map(AsRef::as_ref));
    Ok((answer.meta.index, status, output))
}
