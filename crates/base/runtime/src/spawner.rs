//! Cancels work when its owner ends: at a shutdown signal, or with its HTTP/2 connection.

use crate::{Shutdown, Tasks};
use parking_lot::Mutex;
use std::{sync::Weak, time::Duration};
use tokio::task::JoinSet;

impl Shutdown {
    /// Runs `work` until it completes or this signal is triggered. Returns `None` after a trigger, even if `work` is ready too.
    pub async fn race<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait() => None,
            output = work => Some(output),
        }
    }

    /// Sleeps for `duration`. Returns `false` as soon as this signal is triggered.
    pub async fn sleep(&self, duration: Duration) -> bool {
        self.race(tokio::time::sleep(duration)).await.is_some()
    }
}

impl Tasks {
    /// Like [`Self::spawn`], but drops the task at shutdown.
    pub fn spawn_cancellable(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // Box the task, because each future that wraps it would otherwise reserve space for a copy.
        let (shutdown, task) = (self.shutdown().clone(), Box::pin(task));
        self.spawn(name, async move {
            shutdown.race(task).await;
        });
    }
}

/// A hyper executor whose tasks are aborted when their connection ends. The reference is weak, because the tasks hold a `Spawner` too.
#[derive(Clone)]
pub struct Spawner(pub Weak<Mutex<JoinSet<()>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, task: F) {
        let Some(tasks) = self.0.upgrade() else { return };
        let mut tasks = tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn a_trigger_wins_over_ready_work() {
        let shutdown = Shutdown::new();
        assert_eq!(shutdown.race(ready(1)).await, Some(1));
        assert!(shutdown.sleep(Duration::ZERO).await);
        shutdown.trigger();
        assert_eq!(shutdown.race(ready(1)).await, None);
        assert!(!shutdown.sleep(Duration::ZERO).await);
    }

    #[tokio::test]
    async fn a_cancellable_task_ends_at_shutdown() {
        let tasks = Tasks::new(Shutdown::new());
        tasks.spawn_cancellable("endless", pending());
        tokio::task::yield_now().await;
        tasks.shutdown().trigger();
        assert!(tasks.join(Duration::from_secs(60)).await);
    }
}
