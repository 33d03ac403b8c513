//! The executor of hyper's HTTP/2 connections.

use parking_lot::Mutex;
use std::sync::Weak;
use tokio::task::JoinSet;

/// Spawns tasks that end with their connection. The reference is weak because those tasks hold a spawner themselves.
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
