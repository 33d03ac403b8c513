//! Tracks how long requests to the servers have been failing.

use k8s_core::sidecar::report::Outage;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The start time and latest error of the current failure streak for one kind of request.
#[derive(Default)]
pub(super) struct Failures(Mutex<Option<(Instant, String)>>);

impl Failures {
    /// Records the outcome of a request to the servers. An error starts or continues an outage; `None` ends it.
    pub(super) fn record(&self, error: Option<String>) {
        let mut current = self.0.lock();
        let since = current.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        *current = error.map(|error| (since, error));
    }

    pub(super) fn outage(&self) -> Option<Outage> {
        let (since, error) = self.0.lock().clone()?;
        Some(Outage { seconds: since.elapsed().as_secs(), error: Some(error) })
    }
}
