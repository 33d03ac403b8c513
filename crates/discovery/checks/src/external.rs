//! Runs the external node checks that are assigned to this agent.
//!
//! Every second the agent fetches its assignment from the servers, and reports the results that differ from the catalog. Reports double as
//! heartbeats, so an agent that cannot read or write loses its assignment.

use crate::{CHECK_OUTPUT_MAX_SIZE_DEFAULT, Ports, probe::probe_confined, reap::below_minimum};
use local::{
    ProbeKind,
    external::{ExternalCheck, FlapThresholds, Observation, probe_of},
};
use outbound::{AllowList, Environment};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use runtime::Shutdown;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use telemetry::{Counter, Gauge, Metrics};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use types::{
    CheckId, NodeName, RequestError, SecretToken, Str, Tenancy,
    command::Command,
    definition::CheckDefinition,
    external::{CheckResult, ExternalCommand, ExternalOp, ExternalQuery, ExternalRows, RESULTS_MAX},
    net::Cidr,
    query::{Query, QueryOptions, QueryResult},
    record::{HealthCheck, status::CRITICAL},
};

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// How often the servers are asked for the services below their minimum, while an instance may be deregistered but none is due.
const MINIMUM_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum jitter of a check's first probe. It is short, so that checks reassigned from another agent resume quickly.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(5);
const RUNNING_MAX: usize = 2048;
/// A probe fails if it is queued for longer than this. Otherwise an overloaded checker would leave a stale passing status.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings of an agent that runs the health checks of external nodes.
pub struct Settings {
    /// The agent's node name.
    pub node: Str,
    /// The agent's partition.
    pub partition: Str,
    /// The networks that probes may connect to.
    pub allowed_networks: Vec<Cidr>,
    /// How many successes after the first are required before a check becomes passing.
    pub passing_threshold: u32,
    /// How many failures after the first are required before a check becomes critical.
    pub critical_threshold: u32,
    /// Returns the current token.
    pub token: Box<dyn Fn() -> SecretToken + Send + Sync>,
}

/// Starts the checker, which runs until `ports.tasks` shuts down.
pub fn start(settings: Settings, ports: Ports, metrics: &Metrics) {
    let probes = Probes {
        environment: ports.environment.clone(),
        allowed: AllowList(settings.allowed_networks.clone()),
        running: Semaphore::new(RUNNING_MAX),
        thresholds: FlapThresholds {
            passing: settings.passing_threshold,
            critical: settings.critical_threshold,
        },
        started: Instant::now(),
        completed: metrics.counter("external_checks.probes", &[]),
        skipped: metrics.counter("external_checks.skipped", &[]),
    };
    let tasks = ports.tasks.clone();
    let checker = Checker {
        settings,
        probes: Arc::new(probes),
        rng: ports.seed.fork("external checks"),
        ports,
        running: BTreeMap::new(),
        digest: None,
        next_heartbeat: Instant::now(),
        next_minimum: Instant::now(),
        assigned: metrics.gauge("external_checks.assigned", &[]),
    };
    tasks.spawn("external checks", until(tasks.shutdown().clone(), checker.run()));
}

async fn until(stop: Shutdown, work: impl Future<Output = ()>) {
    tokio::select! {
        () = stop.wait() => {}
        () = work => {}
    }
}

/// A running check. Dropping it stops its task.
struct Running {
    check: Arc<Mutex<ExternalCheck>>,
    stop: Shutdown,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

struct Checker {
    settings: Settings,
    ports: Ports,
    probes: Arc<Probes>,
    rng: ChaCha8Rng,
    running: BTreeMap<(Tenancy, NodeName, CheckId), Running>,
    digest: Option<u64>,
    next_heartbeat: Instant,
    next_minimum: Instant,
    assigned: Gauge,
}

impl Checker {
    async fn run(mut self) {
        let mut logged = None;
        loop {
            let outcome = self.sync().await.map_err(|error| match error {
                RequestError::Malformed(_) => "the servers must run version 0.3.0 or later".to_owned(),
                other => other.to_string(),
            });
            if outcome.is_err() {
                self.running.values().for_each(|running| running.check.lock().suspend_deregistration());
            }
            match &outcome {
                _ if logged.as_ref() == Some(&outcome) => {}
                Ok(()) => tracing::info!("running external checks"),
                Err(error) => tracing::warn!(error, "cannot run external checks, trying again"),
            }
            logged = Some(outcome);
            sleep(SYNC_INTERVAL).await;
        }
    }

    async fn sync(&mut self) -> Result<(), RequestError> {
        let Settings { node, partition, token, .. } = &self.settings;
        let query = ExternalQuery::Assigned {
            partition: partition.clone(),
            checker: node.clone(),
            known: self.digest,
        };
        let options = QueryOptions { token: token(), ..QueryOptions::default() };
        let response = self.ports.query.query(Query::External(query), options).await?;
        let QueryResult::External(ExternalRows::Assigned { digest, checks }) = response.result else {
            return Err(RequestError::Malformed("external checks expected".into()));
        };
        self.digest = Some(digest);
        if let Some(rows) = checks {
            self.assign(&rows);
        }
        let mut results = self.pending();
        if results.iter().any(|result| result.deregisters) || Instant::now() >= self.next_minimum {
            self.postpone_below_minimum().await;
            self.next_minimum = Instant::now() + MINIMUM_INTERVAL;
            results = self.pending();
        }
        for batch in results.chunks(RESULTS_MAX) {
            self.report(batch).await?;
        }
        if Instant::now() >= self.next_heartbeat {
            self.report(&[]).await?;
        }
        Ok(())
    }

    fn pending(&self) -> Vec<CheckResult> {
        let now = self.probes.started.elapsed();
        self.running.values().filter_map(|running| running.check.lock().pending(now)).collect()
    }

    /// Restarts the deregistration timers of the services that are below their minimum of healthy instances, or may be. The response lacks none
    /// of the assigned services, because a checker must be allowed to read all of its partition.
    async fn postpone_below_minimum(&self) {
        let checks = || self.running.values().map(|running| running.check.lock());
        if !checks().any(|check| check.threatened_service().is_some()) {
            return;
        }
        let below = match below_minimum(&*self.ports.query, None, (self.settings.token)()).await {
            // Servers that do not know the query store no minimum either.
            Err(RequestError::Malformed(_)) => return,
            Err(_) => None,
            Ok(rows) => Some(BTreeSet::from_iter(rows.into_iter().map(|row| (row.tenancy, row.service.0)))),
        };
        let may_be_below = |service| below.as_ref().is_none_or(|below| below.contains(&service));
        checks()
            .filter(|check| check.threatened_service().is_some_and(may_be_below))
            .for_each(|mut check| check.suspend_deregistration());
    }

    async fn report(&mut self, results: &[CheckResult]) -> Result<(), RequestError> {
        let Settings { node, partition, token, .. } = &self.settings;
        let op = ExternalOp::Report { checker: node.clone(), results: results.to_vec() };
        let command = Command::External(Box::new(ExternalCommand { partition: partition.clone(), op }));
        let sent = Instant::now();
        self.ports.submit.submit(None, &token(), command).await?;
        self.next_heartbeat = sent + HEARTBEAT_INTERVAL;
        for CheckResult { node, check_id, .. } in results.iter().filter(|result| result.deregisters) {
            tracing::info!(%node, check = %check_id, "deregistered an external service whose check stayed critical");
        }
        Ok(())
    }

    /// Reconciles the running checks with the assigned `rows`: keeps unchanged checks, starts new ones and stops the rest.
    fn assign(&mut self, rows: &[Arc<HealthCheck>]) {
        let (mut earlier, now) = (std::mem::take(&mut self.running), self.probes.started.elapsed());
        for row in rows {
            let key = (row.tenancy.clone(), row.node.clone(), row.check_id.clone());
            let kept = earlier.remove(&key).filter(|running| running.check.lock().update(row, now));
            if let Some(running) = kept.or_else(|| self.spawn(row)) {
                self.running.insert(key, running);
            }
        }
        self.assigned.set(self.running.len() as f64);
    }

    fn spawn(&mut self, row: &Arc<HealthCheck>) -> Option<Running> {
        let (kind, definition) = probe_of(row)?;
        let mut pause = definition.interval.min(FIRST_PROBE_DELAY).mul_f64(self.rng.random());
        // The first probe runs soon. Randomize the delay before the second, so that checks assigned together spread over their whole
        // interval.
        let mut next_pause = definition.interval.mul_f64(self.rng.random());
        let running = Running {
            check: Arc::new(Mutex::new(ExternalCheck::new(row.clone()))),
            stop: self.ports.tasks.shutdown().child(),
        };
        let (probes, check) = (self.probes.clone(), running.check.clone());
        let probing = async move {
            loop {
                sleep(pause).await;
                // Box the probe's future, so that the task takes little memory while it waits between probes.
                let seen = Box::pin(probes.probe(kind, &definition)).await;
                check.lock().observe(seen, probes.thresholds, probes.started.elapsed());
                pause = std::mem::replace(&mut next_pause, definition.interval);
            }
        };
        self.ports.tasks.spawn("external check", until(running.stop.clone(), probing));
        Some(running)
    }
}

/// State shared by all check tasks.
struct Probes {
    environment: Environment,
    allowed: AllowList,
    running: Semaphore,
    thresholds: FlapThresholds,
    started: Instant,
    completed: Counter,
    skipped: Counter,
}

impl Probes {
    async fn probe(&self, kind: ProbeKind, definition: &CheckDefinition) -> Observation {
        let output_max = usize::try_from(definition.output_max_size)
            .ok()
            .filter(|size| (1..CHECK_OUTPUT_MAX_SIZE_DEFAULT).contains(size));
        let limit = output_max.unwrap_or(CHECK_OUTPUT_MAX_SIZE_DEFAULT);
        let seen = match timeout(QUEUE_TIMEOUT, self.running.acquire()).await {
            Ok(_permit) => {
                let result = probe_confined(&self.environment, &self.allowed, kind, definition, limit).await;
                let (Ok(outcome) | Err(outcome)) = &result;
                Observation {
                    status: outcome.status,
                    is_conclusive: result.is_ok(),
                    // Truncate the output, because it quotes the check's target, which can be arbitrarily long.
                    output: local::truncate_ttl_output(&outcome.output, 2 * CHECK_OUTPUT_MAX_SIZE_DEFAULT)
                        .into(),
                }
            }
            Err(_elapsed) => Observation {
                status: CRITICAL,
                output: "The agent that runs this check is overloaded".into(),
                is_conclusive: false,
            },
        };
        (if seen.is_conclusive { &self.completed } else { &self.skipped }).incr();
        seen
    }
}
