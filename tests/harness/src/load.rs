//! Limits how many expensive tests run at once within one test binary. It mirrors the nextest group `deployment` in `.config/nextest.toml`,
//! because `cargo test` has no test groups.

use std::sync::{Condvar, Mutex, PoisonError};

const DEPLOYMENTS_MAX: usize = 2;

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// A permit to run an expensive test. Dropping it releases the permit.
#[must_use]
#[derive(Debug)]
pub struct Permit(usize);

/// Waits until a test may start dozens of agents or Envoys, a browser or a Kubernetes node.
pub fn deployment() -> Permit {
    acquire(1)
}

/// Waits until no expensive test is running, and blocks new ones.
pub fn exclusive() -> Permit {
    acquire(DEPLOYMENTS_MAX)
}

fn acquire(count: usize) -> Permit {
    let running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let waited = ENDED.wait_while(running, |running| *running + count > DEPLOYMENTS_MAX);
    *waited.unwrap_or_else(PoisonError::into_inner) += count;
    Permit(count)
}

impl Drop for Permit {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        ENDED.notify_all();
    }
}
