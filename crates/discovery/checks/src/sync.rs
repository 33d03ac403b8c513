//! The anti-entropy loop: syncs changes immediately, runs a full sync periodically, and retries failures.

use crate::inner::Inner;
use local::{Operation, full_sync_delay};
use poll::Backoff;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};
use types::{
    NodeName, RequestError, Str,
    command::{Command, CommandResponse},
    query::{NodeState, Query, QueryOptions, QueryResult},
    record::Node,
};

/// Maximum writes per Raft log entry.
const BATCH_MAX: usize = 64;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
/// Maximum backoff while a failing check is unsent, or another node holds this node's name, which must be claimed soon after that dies.
const URGENT_RETRY_MAX: Duration = Duration::from_secs(5);
/// Recheck interval while another live agent is registered with this node ID.
const DUPLICATE_ID_RETRY: Duration = Duration::from_secs(2);
/// How long a registration waits for its sync before responding.
const SYNC_WAIT: Duration = Duration::from_secs(2);
/// Maximum jitter for an externally triggered full sync.
const FULL_SOON_SPREAD: Duration = Duration::from_secs(2);
/// The same for each agent of a large datacenter, because all of them sync after a restore.
const SPREAD_PER_AGENT: Duration = Duration::from_millis(5);
/// How long a write with an unknown outcome may still reach the catalog and overwrite newer writes.
const LATE_WRITE_WINDOW: Duration = Duration::from_secs(120);
/// Mean interval between full syncs during `LATE_WRITE_WINDOW`.
const LATE_WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// Wakes the sync loop, and signals its completed rounds.
#[derive(Default)]
pub(crate) struct SyncSignal {
    work: Notify,
    wanted: AtomicU64,
    full: AtomicBool,
    server_added: AtomicBool,
    paused: AtomicU64,
    done: watch::Sender<u64>,
}

impl SyncSignal {
    pub(crate) fn wake(&self) {
        self.work.notify_one();
    }

    pub(crate) fn full_soon(&self) {
        self.full.store(true, Ordering::Release);
        self.work.notify_one();
    }

    pub(crate) fn server_added(&self) {
        self.server_added.store(true, Ordering::Release);
        self.work.notify_one();
    }

    pub(crate) fn pause(&self) {
        self.paused.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn resume(&self) {
        // Resuming when not paused is a no-op.
        let _ = self.paused.try_update(Ordering::AcqRel, Ordering::Acquire, |n| n.checked_sub(1));
        self.work.notify_one();
    }

    fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Acquire) > 0
    }

    /// Waits up to [`SYNC_WAIT`] for a new sync round to finish, successfully or not.
    pub(crate) async fn round(&self) {
        if self.is_paused() {
            return;
        }
        let mine = self.wanted.fetch_add(1, Ordering::AcqRel) + 1;
        let mut done = self.done.subscribe();
        self.work.notify_one();
        // A timeout is not an error, because the sync continues in the background.
        let _ = timeout(SYNC_WAIT, done.wait_for(|n| *n >= mine)).await;
    }
}

struct Loop {
    inner: Arc<Inner>,
    full_at: Instant,
    retry_at: Option<Instant>,
    backoff: Backoff,
    /// The name of another live agent that is registered in the catalog with this agent's node ID.
    twin: Option<NodeName>,
    /// The time until which a delayed write may still reach the catalog. `None` before the first full sync.
    late_writes_until: Option<Instant>,
}

fn report(command: &Command) {
    match command {
        Command::Register(r) if r.service.is_none() && r.checks.is_empty() => {
            tracing::info!(target: "agent", "Synced node info");
        }
        Command::Register(r) => {
            if let Some(service) = &r.service {
                tracing::info!(target: "agent", service = %service.id, "Synced service");
            }
            for check in &r.checks {
                tracing::info!(target: "agent", check = %check.check_id, "Synced check");
            }
        }
        Command::Deregister(d) if !d.service_id.as_str().is_empty() => {
            tracing::info!(target: "agent", service = %d.service_id, "Deregistered service");
        }
        Command::Deregister(d) => {
            tracing::info!(target: "agent", check = %d.check_id, "Deregistered check");
        }
        _ => {}
    }
}

/// Clears `skip_node_update`, so that the servers reject the registration if another live node has this node's name. Otherwise the services
/// and checks would be added to that other node. An unchanged node is not rewritten.
fn with_node_update(command: &Command) -> Command {
    match command {
        Command::Register(r) => {
            let mut register = r.clone();
            register.skip_node_update = false;
            Command::Register(register)
        }
        other => other.clone(),
    }
}

/// Runs the anti-entropy loop, which syncs local services and checks to the catalog, until shutdown.
pub(crate) async fn run(inner: Arc<Inner>) {
    let now = Instant::now();
    let mut this =
        Loop { inner, full_at: now, retry_at: None, backoff: BACKOFF, twin: None, late_writes_until: None };
    let shutdown = this.inner.ports.tasks.shutdown().clone();
    loop {
        let due = this.next_due();
        tokio::select! {
            () = shutdown.wait() => break,
            () = this.inner.signal.work.notified() => {}
            () = sleep_until(due) => {}
        }
        tokio::select! {
            () = shutdown.wait() => break,
            () = this.round() => {}
        }
    }
}

impl Loop {
    fn next_due(&self) -> Instant {
        let deferred = self.inner.registry.lock().next_deferred_ms().map(|ms| self.inner.at_ms(ms));
        [Some(self.full_at), self.retry_at, deferred].into_iter().flatten().min().unwrap_or(self.full_at)
    }

    async fn round(&mut self) {
        let now = Instant::now();
        let inner = Arc::clone(&self.inner);
        let now_ms = inner.now_ms();
        inner.registry.lock().release_deferred(now_ms);
        if inner.signal.full.swap(false, Ordering::AcqRel) {
            let spread = SPREAD_PER_AGENT.mul_f64((inner.ports.cluster_size)() as f64).max(FULL_SOON_SPREAD);
            self.full_at = self.full_at.min(now + spread.mul_f64(inner.jitter()));
        }
        if inner.signal.server_added.swap(false, Ordering::AcqRel) && self.retry_at.is_some() {
            // A server has joined, so the outage may be over. Reset the backoff and run a full sync now.
            self.backoff.reset();
            self.full_at = now;
        }
        if inner.signal.is_paused() {
            // Postpone all syncs while anti-entropy is paused. Resuming wakes the sync loop.
            self.full_at = self.full_at.max(now + BACKOFF.min);
            self.retry_at = None;
            return;
        }
        let wanted = inner.signal.wanted.load(Ordering::Acquire);
        let mut outcome = Ok(());
        if now >= self.full_at {
            outcome = self.compare().await;
            let delay = if self.late_writes_until.is_some_and(|until| Instant::now() < until) {
                LATE_WRITE_INTERVAL.mul_f64(0.75 + inner.jitter() / 2.0)
            } else {
                full_sync_delay((inner.ports.cluster_size)(), inner.jitter())
            };
            self.full_at = Instant::now() + delay;
        }
        if outcome.is_ok() {
            // Check for a duplicate node ID only if the sync succeeded. Until the agent has reached a server, it knows no gossip members to
            // compare with.
            outcome = self.check_duplicate_id().await;
        }
        if self.twin.is_some() {
            // Another agent has this node ID. Write nothing, because any write would take over that agent's node.
            self.retry_at = Some(Instant::now() + DUPLICATE_ID_RETRY);
            self.full_at = Instant::now() + DUPLICATE_ID_RETRY;
        } else {
            if outcome.is_ok() {
                outcome = self.write().await;
            }
            self.after(outcome);
        }
        inner.signal.done.send_if_modified(|seen| std::mem::replace(seen, wanted) != wanted);
    }

    fn after(&mut self, outcome: Result<(), RequestError>) {
        self.inner.problems.lock().ended(&outcome);
        match outcome {
            Ok(()) => {
                self.retry_at = None;
                self.backoff.reset();
            }
            Err(error) => {
                if error == RequestError::Unknown {
                    self.late_writes_until = Some(Instant::now() + LATE_WRITE_WINDOW);
                }
                let is_urgent = matches!(error, RequestError::Refused(_))
                    || self.inner.registry.lock().has_unsent_failure();
                let longest = if is_urgent { URGENT_RETRY_MAX } else { BACKOFF.max };
                let wait = self.backoff.advance().min(longest).mul_f64(0.5 + self.inner.jitter());
                if error.is_transient() {
                    tracing::debug!(%error, ?wait, "the catalog cannot be reached, trying again");
                } else {
                    tracing::warn!(%error, ?wait, "failed to sync remote state, trying again");
                }
                let at = Instant::now() + wait;
                self.retry_at = Some(at);
                // Make the retry a full sync, because the failed step may have been the full sync itself,
                // or the catalog may have been replaced.
                self.full_at = self.full_at.min(at);
            }
        }
    }

    /// Detects another live agent that is registered with this node ID. This agent then suspends its writes. Otherwise the two agents would
    /// keep overwriting each other's node, services and checks.
    async fn check_duplicate_id(&mut self) -> Result<(), RequestError> {
        let own_id = self.inner.config.lock().node.id.clone();
        let mut found = None;
        for name in (self.inner.ports.twins)() {
            let theirs = self.node_state(name.clone()).await?;
            if theirs.node.is_some_and(|n| n.id.eq_ignore_ascii_case(&own_id)) {
                found = Some(name);
                break;
            }
        }
        if found != self.twin {
            match &found {
                Some(node) => {
                    tracing::error!(%node, id = %own_id, "another live agent is registered with the node id of this one, so syncing is suspended. Each agent needs its own id; remove node-id from the data directory of the copy");
                }
                None => {
                    tracing::info!("the node id is free, registering");
                    self.full_at = Instant::now();
                }
            }
            self.inner.problems.lock().twin.clone_from(&found);
            self.twin = found;
        }
        Ok(())
    }

    async fn node_state(&self, name: NodeName) -> Result<NodeState, RequestError> {
        let tenancy = self.inner.config.lock().node.tenancy.node_scope();
        let query = Query::NodeState { tenancy, node: name };
        let options = QueryOptions { token: self.inner.agent_token(), ..Default::default() };
        match self.inner.ports.query.query(query, options).await?.result {
            QueryResult::NodeState(rows) => Ok(rows),
            _ => Err(RequestError::Malformed("unexpected answer to a node state query".into())),
        }
    }

    /// Reads this node's catalog entries and marks those that are out of sync.
    async fn compare(&mut self) -> Result<(), RequestError> {
        let name = self.inner.config.lock().node.name.clone();
        let remote = self.node_state(name).await?;
        if self.late_writes_until.is_none() {
            // Detect a restart, after which writes from the previous run may still reach the catalog.
            //
            // The agent has run before if its catalog node has all its tagged addresses. When the leader registers a node, it sets only
            // some of them.
            let own = &self.inner.config.lock().node.tagged_addresses;
            let has =
                |node: &Node, key: &str| node.tagged_addresses.as_ref().is_some_and(|t| t.contains_key(key));
            let restarted = remote.node.as_ref().is_some_and(|node| own.keys().all(|key| has(node, key)));
            let window = if restarted { LATE_WRITE_WINDOW } else { Duration::ZERO };
            self.late_writes_until = Some(Instant::now() + window);
        }
        self.inner.change(|r| r.compare(&remote));
        self.inner.problems.lock().compared();
        Ok(())
    }

    /// Writes the out-of-sync entries. Successful writes are kept even if a later one fails.
    async fn write(&self) -> Result<(), RequestError> {
        let operations = self.inner.registry.lock().plan();
        if operations.is_empty() {
            tracing::debug!(target: "agent", "Node info in sync");
        }
        let mut rest = operations.as_slice();
        if rest.iter().any(|op| matches!(op.command(), Command::Deregister(_))) {
            // Register the node first, which fails if another machine has taken its name. The deregistration would otherwise affect that
            // machine's node.
            match self.claim().await {
                Ok(()) | Err(RequestError::PermissionDenied(_)) => {}
                Err(e) => return Err(e),
            }
        }
        let mut failed = None;
        while let Some(first) = rest.first() {
            let token = self.inner.token_of(first);
            let same = rest.iter().take(BATCH_MAX).take_while(|op| self.inner.token_of(op) == token).count();
            let (now, later) = rest.split_at(same);
            rest = later;
            match self.submit(now).await {
                Ok(refused) => failed = refused.map(RequestError::Refused).or(failed),
                // Retry the batch's writes individually, so that one that is denied, or needs space, does not block the rest.
                Err(RequestError::PermissionDenied(_) | RequestError::Refused(_)) if now.len() > 1 => {
                    for op in now {
                        if let Err(e) = self.single(op).await {
                            failed = Some(e);
                        }
                    }
                }
                Err(e @ RequestError::PermissionDenied(_)) => {
                    for op in now {
                        if let Err(e) = self.retry_denied(op, e.clone()).await {
                            failed = Some(e);
                        }
                    }
                }
                Err(e @ RequestError::Refused(_)) => failed = Some(e),
                Err(e) => return Err(e),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Registers the node. This is rejected while another live node holds the name.
    async fn claim(&self) -> Result<(), RequestError> {
        let node = local::register_node(&self.inner.config.lock().node);
        let token = self.inner.agent_token();
        let command = Command::Register(Box::new(node));
        match self.inner.ports.submit.submit(None, &token, command).await? {
            (_, CommandResponse::Refused(text)) => Err(RequestError::Refused(text)),
            _ => Ok(()),
        }
    }

    async fn single(&self, op: &Operation) -> Result<(), RequestError> {
        match self.submit(std::slice::from_ref(op)).await {
            Err(e @ RequestError::PermissionDenied(_)) => self.retry_denied(op, e).await,
            other => other?.map_or(Ok(()), |text| Err(RequestError::Refused(text))),
        }
    }

    /// Retries a write that ACLs denied.
    ///
    /// A service is retried without the node update, because its token may lack `node:write`. The node still gets created, because the
    /// leader registers it from gossip. A deregistration is retried with the registration's token instead of the agent token.
    async fn retry_denied(&self, op: &Operation, error: RequestError) -> Result<(), RequestError> {
        let retry = match op.command() {
            Command::Register(r) if r.service.is_some() || !r.checks.is_empty() => {
                let mut register = r.clone();
                register.skip_node_update = true;
                Some(Command::Register(register))
            }
            removal @ Command::Deregister(_) if !op.token().is_empty() => Some(removal.clone()),
            _ => None,
        };
        if let Some(command) = retry {
            match self
                .inner
                .ports
                .submit
                .submit(None, &self.inner.given_or_default(op.token()), command)
                .await
            {
                Ok(_) => {
                    self.inner.registry.lock().acknowledge(op);
                    self.inner.problems.lock().written(op);
                    report(op.command());
                    return Ok(());
                }
                Err(RequestError::PermissionDenied(_)) => {}
                Err(e) => return Err(e),
            }
        }
        self.write_statuses(op).await?;
        self.forbidden(op, &error);
        Ok(())
    }

    /// Keeps health true when a service's token has expired or was deleted.
    async fn write_statuses(&self, op: &Operation) -> Result<(), RequestError> {
        let updates = self.inner.registry.lock().statuses_without_token(op);
        for update in updates {
            match self.inner.ports.submit.submit(None, &self.inner.agent_token(), update).await {
                // The agent token is denied too, or the servers run an earlier release.
                Err(RequestError::PermissionDenied(_) | RequestError::Malformed(_)) => break,
                // A refusal means that the check was never registered.
                Ok(_) | Err(RequestError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Handles an ACL denial. Retrying would not help, so the entry waits for the next full sync.
    fn forbidden(&self, op: &Operation, error: &RequestError) {
        let (what, metric) = match op.command() {
            Command::Deregister(d) if d.service_id.is_empty() => {
                ("Check deregistration", "acl.blocked.check.deregistration")
            }
            Command::Deregister(_) => ("Service deregistration", "acl.blocked.service.deregistration"),
            Command::Register(r) if r.service.is_some() => {
                ("Service registration", "acl.blocked.service.registration")
            }
            Command::Register(r) if !r.checks.is_empty() => {
                ("Check registration", "acl.blocked.check.registration")
            }
            _ => ("Node info update", "acl.blocked.node.registration"),
        };
        (self.inner.ports.blocked)(metric);
        self.inner.problems.lock().denied(op);
        tracing::warn!(target: "agent", %error, "{what} blocked by ACLs");
        self.inner.registry.lock().acknowledge(op);
    }

    /// Returns a reason if the servers have applied the entry, but refused some of its writes. An error concerns all of them.
    async fn submit(&self, operations: &[Operation]) -> Result<Option<Str>, RequestError> {
        let Some(first) = operations.first() else { return Ok(None) };
        let token = self.inner.token_of(first);
        let command = match operations {
            [op] => with_node_update(op.command()),
            several => Command::Batch(several.iter().map(|op| with_node_update(op.command())).collect()),
        };
        let (_, response) = self.inner.ports.submit.submit(None, &token, command).await?;
        let mut refused = None;
        let mut written = Vec::with_capacity(operations.len());
        match response {
            CommandResponse::Batch(answers) => {
                for (op, answer) in operations.iter().zip(answers) {
                    match answer {
                        CommandResponse::Refused(text) => refused = Some(text),
                        _ => written.push(op),
                    }
                }
            }
            CommandResponse::Refused(text) => refused = Some(text),
            _ => written.extend(operations),
        }
        {
            let mut registry = self.inner.registry.lock();
            written.iter().for_each(|op| registry.acknowledge(op));
        }
        written.iter().for_each(|op| self.inner.problems.lock().written(op));
        written.iter().for_each(|op| report(op.command()));
        Ok(refused)
    }
}
