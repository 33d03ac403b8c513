//! Runs one worker per peering while this server leads.

use crate::{context::Context, link::Link, worker};
use std::{sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};
use types::Str;

/// Interval between updates of the peering metrics.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Runs one worker per peering whenever this server is the leader, until shutdown.
pub(crate) async fn run(context: Arc<Context>) {
    let shutdown = context.deps.tasks.shutdown().clone();
    let mut leadership = context.deps.leadership.clone();
    let mut workers = JoinSet::new();
    loop {
        let leads = leadership.borrow_and_update().is_some();
        let stopped = tokio::select! {
            biased;
            () = shutdown.wait() => true,
            changed = leadership.changed() => changed.is_err(),
            () = lead(&context, &mut workers), if leads => false,
        };
        // Aborting the workers is safe, because every new stream starts with a full resync.
        std::mem::take(&mut *context.links.lock()).values().for_each(|link| link.retire());
        workers.shutdown().await;
        if stopped {
            return;
        }
    }
}

async fn lead(context: &Arc<Context>, workers: &mut JoinSet<Str>) {
    let changes = context.watch_peerings();
    let mut reports = interval(REPORT_INTERVAL);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        for peering in context.store().peerings().filter(|peering| context.link(&peering.id).is_none()) {
            let (link, accepted) = Link::new(peering, &context.deps.metrics);
            context.links.lock().insert(link.id.clone(), link.clone());
            let context = context.clone();
            workers.spawn(async move {
                worker::run(&context, &link, accepted).await;
                link.id.clone()
            });
        }
        tokio::select! {
            () = changes.next() => {}
            Some(ended) = workers.join_next() => {
                // Workers are never cancelled individually, so a join error is a panic.
                let id = ended.unwrap_or_else(|failed| std::panic::resume_unwind(failed.into_panic()));
                context.links.lock().remove(&id).inspect(|link| link.retire());
            }
            _ = reports.tick(), if !workers.is_empty() => {
                let links: Vec<_> = context.links.lock().values().cloned().collect();
                links.iter().for_each(|link| link.report(&context.store(), context.now_ms()));
            }
        }
    }
}
