//! Coordinates the nemeses that stop and start servers, and detects unexpected exits.

use crate::cluster::Cluster;
use anyhow::Result;
use parking_lot::Mutex;
use std::{collections::BTreeSet, process::ExitStatus};

pub(super) struct Processes<'a> {
    pub(super) cluster: &'a Cluster,
    /// Servers whose process must not be terminated.
    spared: &'a [usize],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Servers that a nemesis has claimed. Other nemeses must not signal, reap or start them.
    claimed: BTreeSet<usize>,
    started_on_full_disk: BTreeSet<usize>,
    failures: Vec<String>,
}

impl<'a> Processes<'a> {
    pub(super) fn new(cluster: &'a Cluster, spared: &'a [usize]) -> Self {
        Self { cluster, spared, state: Mutex::default() }
    }

    /// Claims server `n` for the calling nemesis. Returns false if another nemesis has claimed it.
    pub(super) fn claim(&self, n: usize) -> bool {
        let mut state = self.state.lock();
        // Collect exited servers first, so that an earlier crash is not attributed to this nemesis's fault.
        self.reap(&mut state);
        state.claimed.insert(n)
    }

    /// Like [`Self::claim`], for a nemesis that will terminate the process.
    pub(super) fn claim_to_stop(&self, n: usize) -> bool {
        !self.spared.contains(&n) && self.claim(n)
    }

    pub(super) fn release(&self, servers: &[usize]) {
        self.state.lock().claimed.retain(|n| !servers.contains(n));
    }

    /// Restarts the servers that are down and not claimed by a nemesis.
    pub(super) fn restart(&self) -> Result<()> {
        let mut state = self.state.lock();
        self.reap(&mut state);
        for (n, server) in self.cluster.servers.iter().enumerate() {
            if state.claimed.contains(&n) || server.runs() {
                continue;
            }
            if server.disk().is_ok_and(|disk| disk.is_full()) {
                state.started_on_full_disk.insert(n);
            } else {
                state.started_on_full_disk.remove(&n);
            }
            self.cluster.start(n)?;
        }
        Ok(())
    }

    pub(super) fn report(&self, failure: String) {
        self.state.lock().failures.push(failure);
    }

    /// Drains the process failures recorded so far.
    pub(super) fn failures(&self) -> Vec<String> {
        let mut state = self.state.lock();
        self.reap(&mut state);
        std::mem::take(&mut state.failures)
    }

    fn reap(&self, state: &mut State) {
        for (n, server) in self.cluster.servers.iter().enumerate() {
            let Some(status) = (!state.claimed.contains(&n)).then(|| server.take_ended()).flatten() else {
                continue;
            };
            // An orderly exit is allowed for a server that started on a full disk. Consul may also exit when its disk fills up later.
            let lacks_space = state.started_on_full_disk.contains(&n)
                || (!self.cluster.setup().ours && server.disk().is_ok());
            if !(lacks_space && is_orderly(status)) {
                let log = server.log();
                let error = log.lines().rfind(|line| line.contains("[ERROR]")).unwrap_or("none");
                state
                    .failures
                    .push(format!("{} exited unexpectedly: {status}; last error: {error:.300}", server.name));
            }
        }
    }
}

/// Whether a process exited rather than crashed.
fn is_orderly(status: ExitStatus) -> bool {
    status.code().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_full_disk_explains_an_exit_but_no_crash() {
        let (exit, abort) = (ExitStatus::from_raw(1 << 8), ExitStatus::from_raw(6));
        assert!(is_orderly(exit) && !is_orderly(abort));
    }
}
