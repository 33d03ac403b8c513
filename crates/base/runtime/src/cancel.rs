//! Methods of [`Shutdown`] and [`Tasks`] that cancel work at shutdown.

use crate::{Shutdown, Tasks};
use std::time::Duration;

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
