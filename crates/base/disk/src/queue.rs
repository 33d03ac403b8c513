//! Runs blocking file operations one at a time, so that a hung disk blocks only one thread while callers time out.

use parking_lot::Mutex;
use std::{
    cell::RefCell,
    io,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout_at},
};

/// How long a job may run without progress before its caller and all queued callers time out.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// When the running job began or last made progress.
type BusySince = Arc<Mutex<Option<Instant>>>;

thread_local! {
    /// The progress of the job that runs on this thread.
    static RUNNING: RefCell<Option<BusySince>> = const { RefCell::new(None) };
}

/// Restarts the timeout of the job on this thread, if there is one, because the disk has completed an operation.
pub(crate) fn report_progress() {
    if let Some(busy_since) = RUNNING.with_borrow(Clone::clone) {
        *busy_since.lock() = Some(Instant::now());
    }
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the disk has not responded for {TIMEOUT:?}"))
}

/// Serializes the operations on one set of files. Clones share the queue.
#[derive(Clone, Default, Debug)]
pub struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    busy_since: BusySince,
}

/// A guard for exclusive access to a queue's files. Access lasts until the guard is dropped and any job that it started has ended.
#[derive(Debug)]
pub struct Turn {
    guard: Arc<OwnedMutexGuard<()>>,
    busy_since: BusySince,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Delivered,
    Abandoned,
}

/// Lets a job check whether its caller is still waiting for the result. A default `Waiter` never times out.
#[derive(Clone, Default, Debug)]
pub struct Waiter(Arc<OnceLock<Outcome>>);

impl Waiter {
    /// Returns a timeout error if the caller has stopped waiting for this job.
    pub(crate) fn check(&self) -> io::Result<()> {
        if self.0.get() == Some(&Outcome::Abandoned) { Err(timed_out()) } else { Ok(()) }
    }

    /// Fails if the caller has already timed out, and otherwise prevents it from timing out. The job must not block afterwards.
    pub(crate) fn claim(&self) -> io::Result<()> {
        self.decide(Outcome::Delivered);
        self.check()
    }

    /// Sets the outcome unless it is already set, and returns the stored one.
    fn decide(&self, outcome: Outcome) -> Outcome {
        *self.0.get_or_init(|| outcome)
    }
}

/// A drop guard that marks a job as abandoned when the future that waits for the job is dropped.
struct AbandonOnDrop(Waiter);

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.decide(Outcome::Abandoned);
    }
}

/// Awaits `future` for as long as the running job makes progress.
async fn while_progressing<T>(busy_since: &BusySince, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    loop {
        let now = Instant::now();
        let deadline = busy_since.lock().unwrap_or(now) + TIMEOUT;
        if deadline <= now {
            return None;
        }
        if let Ok(output) = timeout_at(deadline, &mut future).await {
            return Some(output);
        }
    }
}

impl Queue {
    /// Waits for exclusive access, as long as earlier jobs make progress.
    ///
    /// # Errors
    /// An earlier job has made no progress for [`TIMEOUT`].
    pub async fn turn(&self) -> io::Result<Turn> {
        let guard = while_progressing(&self.busy_since, self.lock.clone().lock_owned()).await;
        Ok(Turn { guard: Arc::new(guard.ok_or_else(timed_out)?), busy_since: self.busy_since.clone() })
    }

    /// Acquires exclusive access and runs one job.
    ///
    /// # Errors
    /// See [`Self::turn`] and [`Turn::run`].
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Waiter) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.turn().await?.run(job).await
    }
}

impl Turn {
    /// Runs `job` on a thread. After a timeout the job keeps running, so this `Turn` must not be reused.
    ///
    /// # Errors
    /// The job fails, or makes no progress for [`TIMEOUT`].
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Waiter) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let caller = AbandonOnDrop(Waiter::default());
        *self.busy_since.lock() = Some(Instant::now());
        let (waiter, guard, busy_since) = (caller.0.clone(), self.guard.clone(), self.busy_since.clone());
        let mut running = tokio::task::spawn_blocking(move || {
            RUNNING.set(Some(busy_since.clone()));
            let result = job(&waiter);
            RUNNING.set(None);
            *busy_since.lock() = None;
            drop(guard);
            result
        });
        let joined = match while_progressing(&self.busy_since, &mut running).await {
            Some(joined) => joined,
            None if caller.0.decide(Outcome::Abandoned) == Outcome::Delivered => running.await,
            None => return Err(timed_out()),
        };
        joined.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tokio::{sync::oneshot, time::advance};

    /// A job that reports its start, and then blocks until it is released.
    fn blocking() -> (impl FnOnce(&Waiter) -> io::Result<()>, oneshot::Receiver<()>, mpsc::Sender<()>) {
        let ((start, started), (release, released)) = (oneshot::channel(), mpsc::channel());
        let job = move |waiter: &Waiter| {
            start.send(()).unwrap();
            released.recv().unwrap();
            waiter.claim()
        };
        (job, started, release)
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_job_fails_its_caller_and_those_behind_it_until_it_ends() {
        let (queue, (job, started, release)) = (Queue::default(), blocking());
        let hang = async {
            started.await.unwrap();
            advance(TIMEOUT).await;
        };
        let (hung, behind, ()) = tokio::join!(biased; queue.run(job), queue.run(|_| Ok(())), hang);
        for result in [hung, behind, queue.run(|_| Ok(())).await] {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
        release.send(()).unwrap();
        drop(queue.lock.lock().await);
        queue.run(|_| Ok(())).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_of_slow_operations_does_not_time_out() {
        const OPERATIONS: usize = 3;
        let (dir, queue) = (tempfile::tempdir().unwrap(), Queue::default());
        let ((begin, mut begun), (release, released)) = (tokio::sync::mpsc::channel(1), mpsc::channel());
        let path = dir.path().join("file");
        let job = queue.run(move |waiter| {
            for operation in 0..OPERATIONS {
                begin.blocking_send(()).unwrap();
                released.recv().unwrap();
                crate::replace(&path, operation.to_string().as_bytes(), 0o600)?;
            }
            waiter.claim()
        });
        let disk = async {
            while begun.recv().await.is_some() {
                advance(TIMEOUT * 3 / 4).await;
                release.send(()).unwrap();
            }
        };
        let (slow, behind, ()) = tokio::join!(biased; job, queue.run(|_| Ok(())), disk);
        slow.and(behind).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_queue_of_slow_jobs_does_not_time_out() {
        let queue = Queue::default();
        let slow = async || {
            let (job, started, release) = blocking();
            let finish = async {
                started.await.unwrap();
                advance(TIMEOUT * 3 / 4).await;
                release.send(()).unwrap();
            };
            tokio::join!(queue.run(job), finish).0.unwrap();
        };
        tokio::join!(slow(), slow(), slow(), slow());
    }
}
