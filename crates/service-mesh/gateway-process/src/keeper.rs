//! Periodically checks that the gateway is still registered with its agent, and re-registers it if not.

use poll::Backoff;
use std::{convert::Infallible, fmt::Display, time::Duration};
use tokio::sync::Notify;

/// How often the gateway's registration is verified. The agent can lose it without any outage visible to the gateway.
const INTERVAL: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), INTERVAL);

/// Calls `restore` periodically, immediately when `reconnected` is notified, and with backoff after a failure.
pub(crate) async fn run<E: Display>(
    reconnected: &Notify,
    mut restore: impl AsyncFnMut() -> Result<(), E>,
) -> Infallible {
    let mut backoff = BACKOFF;
    let mut delay = INTERVAL;
    loop {
        tokio::select! {
            () = reconnected.notified() => backoff.reset(),
            () = tokio::time::sleep(delay) => {}
        }
        if let Err(error) = restore().await {
            if !backoff.is_failing() {
                tracing::warn!(%error, "cannot verify or restore the gateway's registration; retrying");
            }
            delay = backoff.advance();
        } else {
            backoff.reset();
            delay = INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    /// Runs the retry loop for 40 s, failing the first `failures` calls to `restore`. Returns the time of each call in milliseconds.
    async fn calls(reconnected: &Notify, failures: usize) -> Vec<u128> {
        let (start, mut calls) = (Instant::now(), Vec::new());
        let restore = async || {
            calls.push(start.elapsed().as_millis());
            if calls.len() <= failures { Err("status 500") } else { Ok(()) }
        };
        timeout(Duration::from_millis(39_999), run(reconnected, restore)).await.unwrap_err();
        calls
    }

    #[tokio::test(start_paused = true)]
    async fn the_registration_is_checked_without_an_outage() {
        assert_eq!(calls(&Notify::new(), 0).await, [10_000, 20_000, 30_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_returning_agent_is_asked_at_once_and_until_it_succeeds() {
        let reconnected = Notify::new();
        reconnected.notify_one();
        assert_eq!(calls(&reconnected, 6).await, [0, 500, 1_500, 3_500, 7_500, 15_500, 25_500, 35_500]);
    }
}
