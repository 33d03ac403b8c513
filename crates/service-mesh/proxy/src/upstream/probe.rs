//! Detects an endpoint that has stopped answering, and takes it out of rotation long before the catalog does.
//!
//! Outlier detection would need five timeouts, would restore the endpoint after a fixed time, and never ejects a cluster's last endpoint,
//! such as the gateway to a lost datacenter. A probe needs nothing of the application, which may merely be busy. An endpoint is probed only
//! after it has been slow to answer.

use super::{Cluster, cluster::Members, host::Host};
use crate::{common::Common, network, stats::ClusterStats, stream::Socket, tls};
use parking_lot::Mutex;
use proxy_core::eject;
use proxy_plan::{Address, defaults::CONNECT_TIMEOUT};
use rustls_pki_types::ServerName;
use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;

/// A connection attempt or a TLS handshake that takes this long triggers a probe.
pub(crate) const SLOW_CONNECT: Duration = Duration::from_secs(1);
/// The probe timeout, long enough for at least three SYNs.
const TIMEOUT: Duration = Duration::from_millis(3500);
const PAUSE: Duration = Duration::from_secs(1);

/// What an endpoint must do after it has accepted a probe's connection.
pub(super) enum Question {
    Nothing,
    /// Complete the cluster's TLS handshake, which also proves the path behind any gateways.
    Handshake(TlsConnector, ServerName<'static>),
    /// React to a ClientHello without an SNI, which a gateway does by itself. This is for TLS that is passed through.
    Hello,
}

/// The endpoint of a connection whose TLS is passed through.
pub(crate) struct Tunneled(pub(super) Arc<Cluster>, pub(super) Arc<Host>);

impl Tunneled {
    /// Probes the endpoint, because it has not answered the ClientHello.
    pub(crate) fn probe(&self, common: &Arc<Common>) {
        self.0.start_probe(common, &self.1, || Question::Hello);
    }
}

impl Cluster {
    pub(crate) fn probe_among(&self, common: &Arc<Common>, addresses: &BTreeSet<SocketAddr>) {
        let is_listed = |host: &&Arc<Host>| {
            host.load.connections.get() > 0 && host.name.parse().is_ok_and(|at| addresses.contains(&at))
        };
        let hosts: Vec<_> = self
            .members
            .lock()
            .balancer
            .members()
            .iter()
            .map(|member| &member.host)
            .filter(is_listed)
            .cloned()
            .collect();
        for host in hosts {
            self.probe(common, &host);
        }
    }

    /// Probes an endpoint until it responds. Does nothing if a probe is already running or outlier detection is off.
    pub(super) fn probe(&self, common: &Arc<Common>, host: &Host) {
        self.start_probe(common, host, || match self.connector(common) {
            Some(Ok((connector, name))) => Question::Handshake(connector, name),
            Some(Err(_)) | None => Question::Nothing,
        });
    }

    fn start_probe(&self, common: &Arc<Common>, host: &Host, question: impl FnOnce() -> Question) {
        if !self.plan.ejection.as_ref().is_some_and(eject::is_enforced)
            || !self.members.lock().probed.insert(host.key)
        {
            return;
        }
        let probe = Probe {
            common: common.clone(),
            members: Arc::downgrade(&self.members),
            stats: self.stats.clone(),
            address: host.address.clone(),
            key: host.key,
            question: question(),
            // A connect timeout above the default indicates a slow link, so use it as the probe timeout.
            timeout: self.plan.connect_timeout.filter(|limit| *limit > CONNECT_TIMEOUT).unwrap_or(TIMEOUT),
        };
        common.spawn("probe", probe.run());
    }
}

struct Probe {
    common: Arc<Common>,
    members: Weak<Mutex<Members>>,
    stats: Arc<ClusterStats>,
    address: Address,
    key: u64,
    question: Question,
    timeout: Duration,
}

impl Probe {
    async fn run(self) {
        let mut is_first = true;
        while self.record(self.is_silent().await) {
            if std::mem::take(&mut is_first) {
                self.stats.ejections.increment();
                tracing::warn!(endpoint = %self.address, "an endpoint is unreachable, and is ejected until it answers");
            }
            sleep(PAUSE).await;
        }
    }

    /// Whether the endpoint keeps its callers waiting. A prompt refusal counts as a response, and local errors are ignored.
    async fn is_silent(&self) -> bool {
        timeout(self.timeout, self.ask()).await.unwrap_or(Ok(true)).unwrap_or_else(|error| {
            matches!(
                error.kind(),
                ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
            )
        })
    }

    async fn ask(&self) -> io::Result<bool> {
        let mut socket = Socket::new(network::connect(&self.common, &self.address, None).await?, None);
        let connected = Instant::now();
        match &self.question {
            Question::Nothing => {}
            Question::Handshake(connector, name) => match connector.connect(name.clone(), socket).await {
                Ok(mut stream) => stream.shutdown().await?,
                // A gateway that gives up on its own endpoint refuses late.
                Err(_) => return Ok(connected.elapsed() >= SLOW_CONNECT),
            },
            Question::Hello => {
                socket.write_all(&tls::client_hello().map_err(io::Error::other)?).await?;
                socket.read_u8().await?;
            }
        }
        Ok(false)
    }

    /// Records the result of probing an endpoint, and returns whether to probe it again.
    fn record(&self, is_silent: bool) -> bool {
        let Some(members) = self.members.upgrade() else { return false };
        let mut members = members.lock();
        let is_ejected = members.balancer.set_silent(self.key, is_silent);
        if !is_ejected {
            members.probed.remove(&self.key);
        }
        is_ejected
    }
}
