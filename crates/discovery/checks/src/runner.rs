//! Check runners: one task per check schedules its probes and records their results.

mod alias;
mod ttl;

pub(crate) use alias::Aliases;

use crate::inner::Inner;
use local::{Key, ProbeKind};
use parking_lot::Mutex;
use runtime::Shutdown;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::definition::CheckDefinition;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time within which a check first runs, unless its interval is shorter.
const FIRST_RUN_WITHIN: Duration = Duration::from_secs(2);
/// The same for each check of an agent that has many.
const FIRST_RUN_SPREAD: Duration = Duration::from_millis(2);

struct Handle {
    stop: Shutdown,
    /// For a TTL check, the deadline for the next report.
    deadline: Option<watch::Sender<Instant>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

/// The running checks. Dropping a handle stops its task.
#[derive(Default)]
pub(crate) struct Runners(Mutex<HashMap<Key, Handle>>);

impl Runners {
    pub(crate) fn stop(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    /// Starts a check, replacing any that runs under the same key.
    pub(crate) fn start(&self, inner: &Arc<Inner>, key: &Key, definition: Arc<CheckDefinition>) {
        let Some(kind) = ProbeKind::of(&definition) else { return self.stop(key) };
        let tasks = &inner.ports.tasks;
        let stop = tasks.shutdown().child();
        let mut deadline = None;
        let run = Run { inner: Arc::clone(inner), key: key.clone(), definition, stop: stop.clone() };
        match kind {
            ProbeKind::Ttl => {
                let (sender, receiver) = watch::channel(Instant::now() + run.definition.ttl);
                deadline = Some(sender);
                tasks.spawn("check-ttl", ttl::run(run, receiver));
            }
            ProbeKind::Alias => tasks.spawn("check-alias", alias::run(run)),
            _ => {
                let within = FIRST_RUN_SPREAD.mul_f64(self.0.lock().len() as f64).max(FIRST_RUN_WITHIN);
                tasks.spawn("check", run.probe_forever(kind, within));
            }
        }
        self.0.lock().insert(key.clone(), Handle { stop, deadline });
    }

    /// Lets a TTL end after `left` at the latest.
    pub(crate) fn shorten_ttl(&self, key: &Key, left: Duration) {
        if let Some(sender) = self.0.lock().get(key).and_then(|h| h.deadline.as_ref()) {
            let now = Instant::now();
            sender
                .send_modify(|deadline| *deadline = now + left.min(deadline.saturating_duration_since(now)));
        }
    }

    /// Resets a TTL check's deadline after a report.
    pub(crate) fn extend_ttl(&self, key: &Key, ttl: Duration) {
        if let Some(sender) = self.0.lock().get(key).and_then(|h| h.deadline.as_ref()) {
            sender.send_replace(Instant::now() + ttl);
        }
    }
}

/// The context of a check's task.
struct Run {
    inner: Arc<Inner>,
    key: Key,
    definition: Arc<CheckDefinition>,
    stop: Shutdown,
}

impl Run {
    async fn probe_forever(self, kind: ProbeKind, first_within: Duration) {
        let interval = self.definition.interval.max(INTERVAL_MIN);
        let mut next = Instant::now() + interval.min(first_within).mul_f64(self.inner.jitter());
        // The first probes come close together, so the second ones are spread over the interval.
        let mut pause = if interval > first_within {
            interval.mul_f64(self.inner.jitter()).max(INTERVAL_MIN)
        } else {
            interval
        };
        loop {
            tokio::select! {
                () = self.stop.wait() => return,
                () = tokio::time::sleep_until(next) => {}
            }
            let limit = self.inner.registry.lock().output_limit(&self.definition);
            tokio::select! {
                () = self.stop.wait() => return,
                result = self.inner.prober.probe(kind, &self.definition, limit) => {
                    if self.stop.is_triggered() {
                        return;
                    }
                    self.inner.observe(&self.key, result.status, &result.output);
                }
            }
            next = Instant::now() + std::mem::replace(&mut pause, interval);
        }
    }
}
