//! Sends metrics to statsd, statsite and DogStatsD.
//!
//! Updates are flushed to each sink once a second, so recording a metric never waits for a sink. Unsent updates are aggregated, so a long
//! outage loses only intermediate gauge values. The [`line`] module encodes the updates, and the `link` module sends them.

mod line;
mod link;
#[cfg(test)]
mod tests;

use crate::Metrics;
pub(crate) use line::{Dialect, Packets};
use link::Link;
use poll::Backoff;
use runtime::{Net, Shutdown};
use std::{fmt, io, num::NonZeroU16, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Interval between flushes to a sink.
const FLUSH: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Interval for resolving a sink's name again, because packets to a stale address are lost silently.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(5);
const DOGSTATSD: &str = "dogstatsd_addr";
const DOGSTATSD_PORT: u16 = 8125;

/// Where a sink listens.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Target {
    Udp(String),
    Tcp(String),
    Unix(PathBuf),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(addr) | Self::Tcp(addr) => f.write_str(addr),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// The sinks configured in `telemetry {}`. An empty address disables a sink.
#[derive(Clone, Default, Debug)]
pub struct SinkConfig {
    /// The address of a statsd server (`statsd_address`).
    pub statsd: String,
    /// The address of a statsite server (`statsite_address`).
    pub statsite: String,
    /// The address of a DogStatsD agent (`dogstatsd_addr`).
    pub dogstatsd: String,
    /// Tags added to every DogStatsD metric (`dogstatsd_tags`).
    pub dogstatsd_tags: Vec<String>,
}

/// A destination for pushed metrics.
#[derive(Clone, Debug)]
pub struct Sink {
    key: &'static str,
    dialect: Dialect,
    target: Target,
}

impl SinkConfig {
    /// Returns the configured sinks. An invalid address is skipped with a warning, because it does not stop Consul from starting either.
    pub fn sinks(&self) -> Vec<Sink> {
        let all = [
            ("statsd_address", &self.statsd, Dialect::Statsd, host_port(&self.statsd).map(Target::Udp)),
            (
                "statsite_address",
                &self.statsite,
                Dialect::Statsite,
                host_port(&self.statsite).map(Target::Tcp),
            ),
            (
                DOGSTATSD,
                &self.dogstatsd,
                Dialect::dogstatsd(&self.dogstatsd_tags),
                dogstatsd(&self.dogstatsd),
            ),
        ];
        let mut sinks = Vec::new();
        for (key, given, dialect, target) in all.into_iter().filter(|(_, given, ..)| !given.is_empty()) {
            if let Some(target) = target {
                sinks.push(Sink { key, dialect, target });
            } else {
                tracing::warn!("telemetry.{key} is ignored: {given:?} is not an address, expected host:port");
            }
        }
        sinks
    }
}

/// Normalizes `host:port`. An empty host means localhost.
fn host_port(given: &str) -> Option<String> {
    let (host, port) = given.rsplit_once(':')?;
    let port: NonZeroU16 = port.parse().ok()?;
    Some(format!("{}:{port}", if host.is_empty() { "127.0.0.1" } else { host }))
}

fn dogstatsd(given: &str) -> Option<Target> {
    match given.strip_prefix("unix://") {
        Some(path) => Some(Target::Unix(path.into())),
        None if given.contains([':', '/']) => host_port(given).map(Target::Udp),
        None => Some(Target::Udp(format!("{given}:{DOGSTATSD_PORT}"))),
    }
}

/// A sink that cannot be reached at startup.
#[derive(Debug, thiserror::Error)]
#[error("telemetry.{key}: cannot reach {target}: {cause}")]
pub struct Unreachable {
    key: &'static str,
    target: String,
    cause: io::Error,
}

impl Sink {
    /// Tests the connection at startup, for `retry_failed_connection = false`. As in Consul, this applies only to `dogstatsd_addr`
    /// over UDP.
    ///
    /// # Errors
    /// The socket cannot be opened.
    pub async fn try_out(&self, net: &dyn Net) -> Result<(), Unreachable> {
        if self.key != DOGSTATSD || !matches!(self.target, Target::Udp(_)) {
            return Ok(());
        }
        let tried = Link::open(&self.target, net, TIMEOUT).await;
        tried.map(drop).map_err(|cause| Unreachable { key: self.key, target: self.target.to_string(), cause })
    }

    /// Sends the updates for sink `number` until `shutdown`, then flushes once more.
    pub async fn run(self, number: usize, metrics: Metrics, net: Arc<dyn Net>, shutdown: Shutdown) {
        let (key, target) = (self.key, self.target.to_string());
        let mut link: Option<(Link, Instant)> = None;
        let (mut backoff, mut next_try, mut warned) = (BACKOFF, Instant::now(), false);
        loop {
            let last = !shutdown.sleep(FLUSH).await;
            let stale = |opened: &Instant| self.target.is_looked_up() && opened.elapsed() > RESOLVE_INTERVAL;
            if link.as_ref().is_none_or(|(_, opened)| stale(opened)) && Instant::now() >= next_try {
                match Link::open(&self.target, &*net, TIMEOUT).await {
                    Ok(new) => {
                        if link.is_none() {
                            tracing::info!("sending metrics to telemetry.{key} {target}");
                        }
                        (link, backoff, warned) = (Some((new, Instant::now())), BACKOFF, false);
                    }
                    Err(error) => {
                        if !warned {
                            tracing::warn!(%error, "cannot send metrics to telemetry.{key} {target}, trying again");
                            warned = true;
                        }
                        next_try = Instant::now() + backoff.advance();
                    }
                }
            }
            if let Some((open, _)) = &mut link
                && let Err(error) = self.flush(number, &metrics, open).await
            {
                tracing::warn!(%error, "telemetry.{key} {target} is not accepting metrics, trying again");
                (link, warned) = (None, true);
                next_try = Instant::now() + backoff.delay();
            }
            if last {
                return;
            }
        }
    }

    async fn flush(&self, number: usize, metrics: &Metrics, link: &mut Link) -> io::Result<()> {
        let mut packets = Packets::new(self.target.packet_bytes());
        metrics.emit(number, &self.dialect, &mut packets);
        for packet in packets.finish() {
            link.send(packet.as_bytes(), TIMEOUT).await?;
        }
        Ok(())
    }
}

impl Target {
    /// Returns the batch size in bytes. For UDP it fits a 1500-byte MTU; for a stream it is large enough to amortize a system call.
    fn packet_bytes(&self) -> usize {
        match self {
            Self::Udp(_) | Self::Unix(_) => 1400,
            Self::Tcp(_) => 64 << 10,
        }
    }

    fn is_looked_up(&self) -> bool {
        matches!(self, Self::Udp(addr) if addr.parse::<std::net::SocketAddr>().is_err())
    }
}
