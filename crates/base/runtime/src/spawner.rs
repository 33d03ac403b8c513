//! Runs the stream tasks of an HTTP/2 connection, and ends them with it.

use parking_lot::Mutex;
use std::sync::Weak;
use tokio::task::JoinSet;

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
