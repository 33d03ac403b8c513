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
use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};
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

/// An address that is none.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("telemetry.{key}: {given:?} is not an address, expected {expected}")]
pub struct BadAddress {
    key: &'static str,
    given: String,
    expected: &'static str,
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
    /// The sinks that are named.
    ///
    /// # Errors
    /// The first address that is none.
    pub fn sinks(&self) -> Result<Vec<Sink>, BadAddress> {
        let host_port = |key, given: &str| {
            let port = given.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
            match port.and_then(|port| port.parse::<u16>().ok()) {
                Some(1..) => Ok(given.to_owned()),
                _ => Err(BadAddress { key, given: given.to_owned(), expected: "host:port" }),
            }
        };
        let mut sinks = Vec::new();
        if !self.statsd.is_empty() {
            let key = "statsd_address";
            let target = Target::Udp(host_port(key, &self.statsd)?);
            sinks.push(Sink { key, dialect: Dialect::Statsd, target });
        }
        if !self.statsite.is_empty() {
            let key = "statsite_address";
            let target = Target::Tcp(host_port(key, &self.statsite)?);
            sinks.push(Sink { key, dialect: Dialect::Statsite, target });
        }
        if !self.dogstatsd.is_empty() {
            let key = "dogstatsd_addr";
            let target = match self.dogstatsd.strip_prefix("unix://") {
                Some(path) if path.starts_with('/') => Target::Unix(path.into()),
                Some(_) => {
                    let given = self.dogstatsd.clone();
                    return Err(BadAddress { key, given, expected: "host:port or unix:///path" });
                }
                None => Target::Udp(host_port(key, &self.dogstatsd)?),
            };
            sinks.push(Sink { key, dialect: Dialect::dogstatsd(&self.dogstatsd_tags), target });
        }
        Ok(sinks)
    }
}

impl Sink {
    /// Reaches the sink once, for an agent that is not to start without it (`retry_failed_connection = false`).
    ///
    /// # Errors
    /// In words for the operator.
    pub async fn try_out(&self, net: &dyn Net) -> Result<(), String> {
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
