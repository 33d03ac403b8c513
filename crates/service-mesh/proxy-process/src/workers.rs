//! The threads that serve connections.

use std::{io, num::NonZeroUsize, thread, time::Duration};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::oneshot,
};

const NAME: &str = "worker";
/// The interval of [`keep_timer_pending`], which is shorter than the usual request timeouts.
const TIMER_INTERVAL: Duration = Duration::from_secs(4);

/// The worker threads. Dropping this stops them and closes their connections.
pub(crate) struct Workers {
    pub(crate) handle: Handle,
    /// The multi-threaded runtime, if there are several workers.
    pool: Option<Runtime>,
    /// Stops the worker thread when dropped. Set only if there is a single worker.
    _stop: Option<oneshot::Sender<()>>,
}

impl Workers {
    /// Starts `count` worker threads. A single worker uses tokio's current-thread scheduler, which needs less synchronization.
    pub(crate) fn start(count: NonZeroUsize) -> io::Result<Self> {
        if count.get() > 1 {
            let pool = Builder::new_multi_thread()
                .worker_threads(count.get())
                .thread_name(NAME)
                .enable_all()
                .build()?;
            pool.spawn(keep_timer_pending());
            return Ok(Self { handle: pool.handle().clone(), pool: Some(pool), _stop: None });
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.spawn(keep_timer_pending());
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        thread::Builder::new().name(NAME.to_owned()).spawn(move || {
            let _dropped = runtime.block_on(stopped);
            runtime.shutdown_background();
        })?;
        Ok(Self { handle, pool: None, _stop: Some(stop) })
    }
}

/// Keeps a short timer pending until the runtime shuts down.
///
/// tokio wakes its I/O driver through an eventfd whenever a new timer becomes the earliest. Without a shorter timer, that can cost two
/// system calls for each request that arrives at an idle proxy.
async fn keep_timer_pending() {
    loop {
        tokio::time::sleep(TIMER_INTERVAL).await;
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // Do not wait for the runtime's threads, because a blocking name lookup would delay the exit.
        if let Some(pool) = self.pool.take() {
            pool.shutdown_background();
        }
    }
}
