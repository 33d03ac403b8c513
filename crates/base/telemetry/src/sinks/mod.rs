//! Metrics for statsd, statsite and dogstatsd.
//!
//! A sink is told once a second what has come since it was told last. That is kept as sums, so a sink that is away for long
//! costs nothing but its gauges of that time, and nobody who records a metric ever waits for one. [`line`] writes, `link`
//! sends, this module decides when.

mod line;
mod link;
#[cfg(test)]
mod tests;

use crate::Metrics;
pub(crate) use line::{Dialect, Packets};
use link::Link;
use runtime::{Net, Shutdown};
use std::{fmt, io, num::NonZeroU16, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often a sink is told what is new.
const FLUSH: Duration = Duration::from_secs(1);
/// Pause after a first failure to reach a sink; it doubles with each further one, up to [`RETRY_MAX`].
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Packets go nowhere unnoticed, so names are looked up anew from time to time.
const LOOK_UP_AGAIN: Duration = Duration::from_secs(60);
/// How long an attempt to connect or to send may take.
const LIMIT: Duration = Duration::from_secs(5);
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

/// Sinks of the configuration (`telemetry {}`); an empty address is none.
#[derive(Clone, Default, Debug)]
pub struct SinkConfig {
    /// `statsd_address`.
    pub statsd: String,
    /// `statsite_address`.
    pub statsite: String,
    /// `dogstatsd_addr`.
    pub dogstatsd: String,
    /// `dogstatsd_tags`.
    pub dogstatsd_tags: Vec<String>,
}

/// One place that metrics are sent to.
#[derive(Clone, Debug)]
pub struct Sink {
    key: &'static str,
    dialect: Dialect,
    target: Target,
}

impl SinkConfig {
    /// The sinks that are named. One with an invalid address is left out with a warning, because Consul starts with it.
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

/// An empty host is this machine.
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

impl Sink {
    /// Reaches the sink once, for an agent that is not to start without it (`retry_failed_connection = false`). As in Consul,
    /// that applies only to `dogstatsd_addr` over UDP.
    ///
    /// # Errors
    /// In words for the operator.
    pub async fn try_out(&self, net: &dyn Net) -> Result<(), String> {
        if self.key != DOGSTATSD || !matches!(self.target, Target::Udp(_)) {
            return Ok(());
        }
        let tried = Link::open(&self.target, net, LIMIT).await;
        tried.map(drop).map_err(|e| format!("telemetry.{}: cannot reach {}: {e}", self.key, self.target))
    }

    /// Sends what `metrics` has for the sink with this number until `shutdown`, and what is left then.
    pub async fn run(self, number: usize, metrics: Metrics, net: Arc<dyn Net>, shutdown: Shutdown) {
        let (key, target) = (self.key, self.target.to_string());
        let mut link: Option<(Link, Instant)> = None;
        let (mut pause, mut next_try, mut told) = (RETRY, Instant::now(), false);
        loop {
            let last = tokio::select! {
                () = shutdown.wait() => true,
                // Nothing is lost with a sleep.
                () = tokio::time::sleep(FLUSH) => false,
            };
            let stale = |opened: &Instant| self.target.is_looked_up() && opened.elapsed() > LOOK_UP_AGAIN;
            if link.as_ref().is_none_or(|(_, opened)| stale(opened)) && Instant::now() >= next_try {
                match Link::open(&self.target, &*net, LIMIT).await {
                    Ok(new) => {
                        if link.is_none() {
                            tracing::info!("metrics go to telemetry.{key} {target}");
                        }
                        (link, pause, told) = (Some((new, Instant::now())), RETRY, false);
                    }
                    Err(error) => {
                        if !told {
                            tracing::warn!(%error, "cannot send metrics to telemetry.{key} {target}, trying again");
                            told = true;
                        }
                        next_try = Instant::now() + pause;
                        pause = (pause * 2).min(RETRY_MAX);
                    }
                }
            }
            if let Some((open, _)) = &mut link
                && let Err(error) = self.flush(number, &metrics, open).await
            {
                tracing::warn!(%error, "telemetry.{key} {target} takes no metrics, trying again");
                (link, told) = (None, true);
                next_try = Instant::now() + pause;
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
            link.send(packet.as_bytes(), LIMIT).await?;
        }
        Ok(())
    }
}

impl Target {
    /// What fits into one packet on every way of 1500 bytes, and what is worth one call for a stream.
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
