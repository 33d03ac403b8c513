//! Notices which nodes of one cluster change: one blocking query lists them, and two follow each that is not a mirror.
//!
//! Consul has no query for the changes of a catalog. These wake only for their node, so a change costs the same in a catalog of any size.

use super::queue::Queue;
use crate::{
    Cluster,
    object::{items, short_hash, text},
    shape::{Origin, is_mirrored, remove},
};
use api_client::Path;
use futures_util::{
    StreamExt as _,
    future::{AbortHandle, abortable, join},
    stream::FuturesUnordered,
};
use poll::Backoff;
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    convert::Infallible,
    pin::pin,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

/// Each node is also compared at this interval, which repairs a mirror that somebody has edited.
const WAIT: Duration = Duration::from_secs(300);
/// The least time between two requests of one query.
const GAP: Duration = Duration::from_millis(100);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

pub(super) struct Watcher<'a> {
    cluster: &'a Cluster,
    /// Why each query that is not in effect is not, by path.
    failing: RefCell<BTreeMap<String, String>>,
    failures: &'a Cell<u64>,
}

struct Query<'a> {
    watcher: &'a Watcher<'a>,
    path: Path,
    index: u64,
    earliest: Instant,
}

impl Query<'_> {
    /// Waits for the next answer. Also returns whether the cluster may have restored a snapshot.
    async fn next(&mut self) -> (Value, bool) {
        let mut is_restored = false;
        let (Watcher { cluster, failing, failures }, mut backoff) = (self.watcher, BACKOFF);
        loop {
            sleep_until(self.earliest).await;
            let began = Instant::now();
            self.earliest = began + GAP;
            match cluster.blocking(self.path.clone(), self.index, WAIT).await {
                // A restore ends Consul's queries with the old data, and the next would wait for an index that is now far ahead.
                Ok((index, _)) if index == self.index && index > 0 && began.elapsed() < WAIT => {
                    (self.index, is_restored) = (0, true);
                }
                Ok((index, body)) => {
                    failing.borrow_mut().remove(&self.path.to_string());
                    let has_fallen = std::mem::replace(&mut self.index, index.max(1)) > index.max(1);
                    return (body, is_restored || has_fallen);
                }
                Err(error) => {
                    failing.borrow_mut().insert(self.path.to_string(), error.to_string());
                    failures.update(|count| count + 1);
                    (self.index, is_restored) = (0, true);
                    sleep(backoff.advance()).await;
                }
            }
        }
    }
}

impl Drop for Query<'_> {
    fn drop(&mut self) {
        self.watcher.failing.borrow_mut().remove(&self.path.to_string());
    }
}

const NODES: &str = "/v1/catalog/nodes";

impl<'a> Watcher<'a> {
    pub(super) fn new(cluster: &'a Cluster, failures: &'a Cell<u64>) -> Self {
        let starting = (NODES.to_owned(), "the catalogs have not been read yet".to_owned());
        Self { cluster, failing: RefCell::new([starting].into()), failures }
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.failing.borrow().values().next().cloned()
    }

    fn query(&self, path: Path) -> Query<'_> {
        Query { watcher: self, path, index: 0, earliest: Instant::now() }
    }

    pub(super) async fn run(&self, queue: &Queue, other: Origin) -> Infallible {
        let (mut list, mut following) = (self.query(NODES.into()), FuturesUnordered::new());
        // The index of each node, and the handle of its queries.
        let mut known = BTreeMap::<String, (Option<u64>, Option<AbortHandle>)>::new();
        loop {
            let mut listed = pin!(list.next());
            let (nodes, is_restored) = loop {
                tokio::select! {
                    nodes = &mut listed => break nodes,
                    Some(_aborted) = following.next() => {}
                }
            };
            let mut before = std::mem::take(&mut known);
            for node in items(&nodes) {
                let (name, index) = (text(node, "Node").to_owned(), node["ModifyIndex"].as_u64());
                let (old_index, handle) = before.remove(&name).unwrap_or_default();
                if old_index != index || is_restored {
                    queue.mark(&name);
                }
                let handle = if is_mirrored(node, other) {
                    handle.iter().for_each(AbortHandle::abort);
                    None
                } else {
                    handle.or_else(|| {
                        let (queries, handle) = abortable(self.follow(name.clone(), queue));
                        following.push(queries);
                        Some(handle)
                    })
                };
                known.insert(name, (index, handle));
            }
            for (name, (_, handle)) in before {
                handle.iter().for_each(AbortHandle::abort);
                queue.mark(&name);
            }
        }
    }

    async fn follow(&self, node: String, queue: &Queue) -> Infallible {
        let part = |route| self.follow_part(Path::of(route, &node), &node, queue);
        join(part("/v1/catalog/node-services/"), part("/v1/health/node/")).await.0
    }

    async fn follow_part(&self, path: Path, node: &str, queue: &Queue) -> Infallible {
        let (mut query, mut marked) = (self.query(path), None);
        loop {
            let (mut body, _) = query.next().await;
            // A check's output alone is not worth a comparison.
            for check in body.as_array_mut().into_iter().flatten() {
                remove(check, &["Output", "ModifyIndex"]);
            }
            let digest = short_hash(&body);
            if marked.as_ref().is_none_or(|(old, at): &(_, Instant)| *old != digest || at.elapsed() >= WAIT) {
                marked = Some((digest, Instant::now()));
                queue.mark(node);
            }
        }
    }
}
