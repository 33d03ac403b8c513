//! Finds the datacenters whose arrival this server has missed in WAN gossip.
//!
//! A new secondary can receive gossip only once its gateway runs. By then, the news of another secondary that joined at the same time
//! may have stopped circulating, and the next periodic state exchange is up to a minute away.

use crate::dial::Dialer;
use poll::Backoff;
use std::time::Duration;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// The exchanges after each change of the gateways. A datacenter that has left keeps its federation state, and never appears.
const ATTEMPTS: u32 = 5;

/// Calls `exchange`, which fetches the WAN members from the primary, whenever a datacenter has gateways but `is_member` denies that the
/// WAN pool knows it. Never returns.
pub async fn catch_up<F: Future<Output = ()>>(
    dialer: &Dialer,
    is_member: impl Fn(&str) -> bool,
    exchange: impl Fn() -> F,
) {
    let mut changes = dialer.changes.subscribe();
    let is_behind =
        || dialer.gateways.load().reachable_datacenters().any(|datacenter| !is_member(datacenter));
    loop {
        for attempt in 0..ATTEMPTS {
            if !is_behind() {
                break;
            }
            exchange().await;
            tokio::time::sleep(RETRY.nth(attempt)).await;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        DialerConfig, Gateways,
        gateways::tests::{gateway, state},
    };
    use runtime::{RngSeed, TestClock, TokioNet};
    use std::{cell::Cell, sync::Arc};
    use tls::Tls;

    #[tokio::test(start_paused = true)]
    async fn a_datacenter_with_gateways_and_without_members_is_looked_for() {
        let tls = Arc::new(Tls::off(Arc::new(TestClock::at(0))));
        let config = DialerConfig { domain: "consul".into(), source: None };
        let known = Gateways::new("dc2", "dc1", Vec::new());
        let dialer = Dialer::new(config, Arc::new(TokioNet), tls, known, RngSeed::fixed(1));
        let exchanges = Cell::new(0);
        // The second exchange finds dc3.
        let is_member =
            |datacenter: &str| datacenter == "dc1" || (datacenter == "dc3" && exchanges.get() >= 2);
        let exchange = || async { exchanges.set(exchanges.get() + 1) };
        let changes = async {
            for (datacenter, is_healthy, total) in [
                ("dc1", true, 0),
                ("dc2", true, 0),
                ("dc3", false, 0),
                ("dc3", true, 2),
                ("gone", true, 2 + ATTEMPTS),
            ] {
                let state = state(datacenter, vec![gateway("g", "10.0.0.1:1", "10.0.0.2:1", is_healthy)]);
                dialer.update(|known| known.with_states(std::slice::from_ref(&state)));
                tokio::time::sleep(Duration::from_secs(600)).await;
                assert_eq!(exchanges.get(), total, "{datacenter}");
            }
        };
        tokio::select! {
            () = catch_up(&dialer, is_member, exchange) => panic!("it has returned"),
            () = changes => {}
        }
    }
}
