//! Owns the watch tasks.
//!
//! Each proxy has several watches. Spawning them on [`Tasks`] would add a tracing span and a shutdown signal, doubling each task's size.

use parking_lot::Mutex;
use runtime::Tasks;
use std::{future::poll_fn, sync::Arc, task::Poll};
use tokio::task::{AbortHandle, JoinSet};

/// Tasks that are aborted at shutdown. Panics propagate to the owning task set.
pub(crate) struct WatchTasks {
    set: Arc<Mutex<Option<JoinSet<()>>>>,
    /// Keeps alive the task that joins the watch tasks. Dropping the last clone of `Tasks` would abort it.
    _owner: Tasks,
}

/// Aborts the set's tasks when the joining task ends for any reason.
struct Joined(Arc<Mutex<Option<JoinSet<()>>>>);

impl Drop for Joined {
    fn drop(&mut self) {
        let rest = self.0.lock().take();
        drop(rest);
    }
}

impl WatchTasks {
    pub(crate) fn new(owner: &Tasks) -> Self {
        let mut set = JoinSet::new();
        // Keep the set non-empty, because polling an empty `JoinSet` would not register the joining task's waker.
        set.spawn(std::future::pending());
        let set = Arc::new(Mutex::new(Some(set)));
        let (joined, shutdown) = (Joined(set.clone()), owner.shutdown().clone());
        owner.spawn("watches of proxies", async move {
            let joined = joined;
            loop {
                let next = poll_fn(|cx| {
                    joined.0.lock().as_mut().map_or(Poll::Pending, |set| set.poll_join_next(cx))
                });
                tokio::select! {
                    () = shutdown.wait() => break,
                    ended = next => if let Some(Err(error)) = ended && error.is_panic() {
                        std::panic::resume_unwind(error.into_panic());
                    },
                }
            }
        });
        Self { set, _owner: owner.clone() }
    }

    /// Starts a task, or drops it after shutdown.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Option<AbortHandle> {
        self.set.lock().as_mut().map(|set| set.spawn(task))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Shutdown;
    use std::time::Duration;
    use tokio::{sync::oneshot, time::timeout};

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_panic_shuts_the_owner_down() {
        let owner = Tasks::new(Shutdown::new());
        let tasks = WatchTasks::new(&owner);
        tasks.spawn(std::future::pending()).unwrap().abort();
        assert!(timeout(LIMIT, owner.shutdown().wait()).await.is_err());
        tasks.spawn(async { panic!("a bug") });
        timeout(LIMIT, owner.shutdown().wait()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_ends_the_tasks() {
        let owner = Tasks::new(Shutdown::new());
        let tasks = WatchTasks::new(&owner);
        let (mut running, ended) = oneshot::channel::<()>();
        tasks.spawn(async move { running.closed().await });
        owner.shutdown().trigger();
        assert!(timeout(LIMIT, ended).await.unwrap().is_err());
        assert!(tasks.spawn(async {}).is_none());
    }
}
