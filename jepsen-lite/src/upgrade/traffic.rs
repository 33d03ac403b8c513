//! Continuous calls through the mesh, checked against the intentions.

use super::mesh::{Caller, Mesh};
use anyhow::Result;
use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

/// Time between two calls of a caller.
const PACE: Duration = Duration::from_millis(50);
/// Maximum number of violations reported per caller.
const SHOWN: usize = 3;

/// State shared by the callers.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) stop: AtomicBool,
    /// A counter incremented before and after each restart of the client agent, so it is odd during a restart.
    epoch: AtomicU32,
}

impl Traffic {
    /// Runs the restart of the client agent, during which calls may fail.
    pub(super) fn during_restart(&self, restart: impl FnOnce() -> Result<()>) -> Result<()> {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        restart()?;
        self.epoch.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Makes mesh calls as `caller` until stopped. Returns the call count and the first violations, timed from `begin`.
    pub(super) fn run(&self, mesh: &Mesh<'_>, caller: Caller, begin: Instant) -> (usize, Vec<String>) {
        let (mut calls, mut violations) = (0, Vec::new());
        while !self.stop.load(Ordering::SeqCst) {
            let epoch = self.epoch.load(Ordering::SeqCst);
            let through = mesh.call(caller);
            let restarting = epoch % 2 == 1 || self.epoch.load(Ordering::SeqCst) != epoch;
            if let Some(what) = violation(caller, through, restarting).filter(|_| violations.len() < SHOWN) {
                let at = begin.elapsed().as_secs_f64();
                violations.push(format!("at {at:.2} s the {} mesh caller {what}", caller.name()));
            }
            calls += 1;
            thread::sleep(PACE);
        }
        (calls, violations)
    }
}

fn violation(caller: Caller, through: Result<bool>, restarting: bool) -> Option<String> {
    match through {
        Ok(true) => (caller == Caller::Denied).then(|| "got through".to_owned()),
        _ if restarting => None,
        Ok(false) => (caller == Caller::Allowed).then(|| "was refused".to_owned()),
        Err(e) => Some(format!("failed: {e:#}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_excuses_failed_calls_but_no_denied_call_that_succeeds() {
        let violates = |caller, restarting| {
            [Ok(true), Ok(false), Err(anyhow::anyhow!("no reply"))]
                .map(|through| violation(caller, through, restarting).is_some())
        };
        assert_eq!(violates(Caller::Allowed, false), [false, true, true]);
        assert_eq!(violates(Caller::Allowed, true), [false, false, false]);
        assert_eq!(violates(Caller::Denied, false), [true, false, true]);
        assert_eq!(violates(Caller::Denied, true), [true, false, false]);
    }
}
