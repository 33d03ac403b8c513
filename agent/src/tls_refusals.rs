//! Triggers renewal of a client certificate that servers reject, for example after they were rebuilt with another CA.

use poll::Backoff;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// After a renewal, further certificate rejections are ignored for this long. The pause doubles while the servers keep rejecting.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// A rate-limited source of notifications that a TLS handshake with a server has failed.
pub(crate) struct TlsRefusals {
    failures: watch::Receiver<()>,
    backoff: Backoff,
    ignored_until: Option<Instant>,
    renewed_at: Instant,
}

impl TlsRefusals {
    pub(crate) fn new(failures: watch::Receiver<()>) -> Self {
        Self { failures, backoff: PAUSE, ignored_until: None, renewed_at: Instant::now() }
    }

    /// Waits for a rejection that a new certificate might fix. Cancel safe.
    pub(crate) async fn next(&mut self) {
        if let Some(until) = self.ignored_until {
            sleep_until(until).await;
            self.failures.mark_unchanged();
            self.ignored_until = None;
        }
        if self.failures.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Records that a new certificate was installed.
    pub(crate) fn renewed(&mut self) {
        let now = Instant::now();
        if now - std::mem::replace(&mut self.renewed_at, now) > 2 * PAUSE.max {
            self.backoff.reset();
        }
        self.ignored_until = Some(now + self.backoff.advance());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_server_that_always_refuses_causes_few_renewals() {
        let (failures, receiver) = watch::channel(());
        let (mut refusals, mut renewals) = (TlsRefusals::new(receiver), 0);
        let refuse = async {
            loop {
                failures.send_replace(());
                sleep(Duration::from_millis(700)).await;
            }
        };
        let renew = async {
            loop {
                refusals.next().await;
                refusals.renewed();
                renewals += 1;
            }
        };
        let hour = timeout(Duration::from_secs(3600), futures_util::future::join(refuse, renew));
        assert!(hour.await.is_err());
        assert_eq!(renewals, 19);
    }
}
