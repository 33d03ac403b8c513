//! Measures the time from a health check failing until DNS answers omit the service instance.

use super::{
    api,
    config::{ENTRY, Node},
    running::Fleet,
};
use crate::dns;
use anyhow::{Result, ensure};
use serde_json::json;
use std::time::{Duration, Instant};

/// Number of checks to fail, sequentially and each on a different client.
const SAMPLES: usize = 9;
const POLL: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Fails TTL checks and times their effect on DNS, at a client in the primary datacenter and at the secondary's server.
pub fn failed_check(fleet: &mut Fleet) -> Result<()> {
    fleet.phase("failed check");
    let resolvers = [ENTRY, Node::Secondary];
    let mut times = [vec![], vec![]];
    for sample in 1..=SAMPLES {
        let client = fleet.clients[sample * (fleet.clients.len() - 1) / SAMPLES];
        let service = &client.services()[1];
        let name = format!("{client}.{service}.service.dc1.consul");
        let set = |status| {
            api::put(client, &format!("/v1/agent/check/update/service:{service}"), &json!({"Status": status}))
        };
        for resolver in resolvers {
            fleet.until("DNS", |_| {
                ensure!(dns::answers(resolver.dns(), &name)? == 1, "{resolver} does not resolve {name}");
                Ok(())
            })?;
        }
        let failed = Instant::now();
        let omitted = |resolver: Node| -> Result<Duration> {
            while dns::answers(resolver.dns(), &name)? > 0 {
                ensure!(failed.elapsed() < TIMEOUT, "{resolver} still resolves {name}");
                std::thread::sleep(POLL);
            }
            Ok(failed.elapsed())
        };
        std::thread::scope(|scope| -> Result<()> {
            let polls = resolvers.map(|resolver| scope.spawn(move || omitted(resolver)));
            set("critical")?;
            for (poll, times) in polls.into_iter().zip(&mut times) {
                times.push(poll.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(())
        })?;
        set("passing")?;
    }
    for (resolver, mut times) in resolvers.into_iter().zip(times) {
        times.sort();
        let [median, max] = [SAMPLES / 2, SAMPLES - 1].map(|i| times[i].as_secs_f64() * 1000.0);
        let figure = format!("until DNS in {} omits it: median; maximum of {SAMPLES}", resolver.datacenter());
        fleet.row(&figure, format!("{median:.0} ms; {max:.0} ms"));
    }
    Ok(())
}
