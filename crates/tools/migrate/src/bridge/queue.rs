//! The nodes that must be compared. It holds each node at most once, and so no more than the two catalogs do.

use futures_util::FutureExt as _;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};
use tokio::{sync::Notify, time::Instant};

struct Pending {
    since: Instant,
    /// Has a permit if the node has changed again since its comparison began.
    changed: Rc<Notify>,
    problem: String,
}

#[derive(Default)]
pub(super) struct Queue {
    /// By name in lower case.
    pending: RefCell<BTreeMap<String, Pending>>,
    /// Those that [`Self::next`] has not returned yet.
    fresh: RefCell<Vec<(String, Rc<Notify>)>>,
    added: Notify,
}

impl Queue {
    pub(super) fn mark(&self, node: &str) {
        let mut pending = self.pending.borrow_mut();
        let entry = pending.entry(node.to_lowercase()).or_insert_with_key(|name| {
            let changed = Rc::new(Notify::new());
            self.fresh.borrow_mut().push((name.clone(), changed.clone()));
            self.added.notify_one();
            Pending { since: Instant::now(), changed, problem: "it waits for its turn".to_owned() }
        });
        entry.changed.notify_one();
    }

    /// Waits for nodes that nobody works on yet. Cancel safe.
    pub(super) async fn next(&self) -> Vec<(String, Rc<Notify>)> {
        self.added.notified().await;
        self.fresh.take()
    }

    /// Records a comparison that `began` then and has left the node equal. Returns whether the node is done, or has changed since.
    pub(super) fn finish(&self, node: &str, began: Instant) -> bool {
        let mut pending = self.pending.borrow_mut();
        match pending.get_mut(node) {
            Some(entry) if entry.changed.notified().now_or_never().is_some() => {
                entry.since = began;
                false
            }
            _ => pending.remove(node).is_some(),
        }
    }

    pub(super) fn fail(&self, node: &str, problem: String) {
        if let Some(entry) = self.pending.borrow_mut().get_mut(node) {
            entry.problem = problem;
        }
    }

    /// The time for which the oldest node has been behind.
    pub(super) fn lag(&self) -> Duration {
        self.pending.borrow().values().map(|entry| entry.since.elapsed()).max().unwrap_or_default()
    }

    /// Describes the node that has been behind for longest, if that is more than `allowed`.
    pub(super) fn overdue(&self, allowed: Duration) -> Option<String> {
        let pending = self.pending.borrow();
        let (node, oldest) = pending.iter().min_by_key(|(_, entry)| entry.since)?;
        (oldest.since.elapsed() > allowed).then(|| format!("the node {node} is behind: {}", oldest.problem))
    }
}
