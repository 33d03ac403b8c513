//! One endpoint of a cluster.

use super::{
    Cluster, Failure,
    pool::Pool,
    slot::{Load, Slot},
};
use crate::{
    common::Common,
    network,
    stats::Counter,
    stream::{Socket, Stream},
    tls,
};
use parking_lot::Mutex;
use proxy_core::{balance, eject::Streaks};
use proxy_plan::{Address, Str, Trust, defaults, sni};
use rustls_pki_types::ServerName;
use std::{io, net::Ipv4Addr, sync::Arc};
use tokio_rustls::TlsConnector;

pub(crate) struct Host {
    pub(super) address: Address,
    /// The address as text.
    pub(crate) name: Str,
    /// The host name that resolved to this address.
    pub(super) hostname: Option<Str>,
    pub(super) key: u64,
    pub(super) load: Arc<Load>,
    pub(super) streaks: Mutex<Streaks>,
    pub(super) pool: Mutex<Pool>,
    pub(super) errors: Counter,
    pub(super) connect_failures: Counter,
}

impl balance::Host for Host {
    fn key(&self) -> u64 {
        self.key
    }
    fn active(&self) -> u64 {
        self.load.active.get()
    }
    fn hostname(&self) -> Option<&str> {
        self.hostname.as_deref()
    }
}

impl Host {
    pub(super) fn new(address: Address, hostname: Option<Str>) -> Arc<Self> {
        let name = Str::from(address.to_string());
        Arc::new(Self {
            key: balance::key(&name),
            address,
            name,
            hostname,
            load: Arc::default(),
            streaks: Mutex::default(),
            pool: Mutex::default(),
            errors: Counter::default(),
            connect_failures: Counter::default(),
        })
    }

    /// Reserves a connection within the cluster's limit. For HTTP, an endpoint's first connection is always allowed.
    pub(super) fn slot(&self, cluster: &Cluster, is_tcp: bool) -> Option<Slot> {
        let limit = match cluster.breakers().connections {
            _ if !is_tcp && self.load.connections.get() == 0 => u64::MAX,
            None if is_tcp => u64::MAX,
            given => given.unwrap_or(defaults::BREAKER).into(),
        };
        if !cluster.stats.open.raise_below(limit) {
            cluster.stats.connection_overflows.increment();
            return None;
        }
        self.load.connections.raise();
        if is_tcp {
            self.load.active.raise();
            self.load.total.increment();
        }
        Some(Slot { stats: cluster.stats.clone(), load: self.load.clone(), is_tcp })
    }

    /// Connects, including the TLS handshake.
    pub(super) async fn connect(
        &self,
        common: &Arc<Common>,
        cluster: &Cluster,
        slot: Slot,
    ) -> Result<Stream, Failure> {
        cluster.stats.connections.increment();
        let limit = cluster
            .plan
            .connect_timeout
            .filter(|limit| !limit.is_zero())
            .unwrap_or(defaults::CONNECT_TIMEOUT);
        let start = common.now();
        let opened = tokio::time::timeout(limit, self.open_or_probe(common, cluster, slot)).await;
        if let Some(observer) = &common.context.observer {
            observer.dialed(matches!(opened, Ok(Ok(_))).then(|| common.now() - start));
        }
        let why = match opened {
            Ok(Ok(stream)) => return Ok(stream),
            // Running out of file descriptors is a local problem, so it must not eject the endpoint.
            Ok(Err(error)) if platform::process::is_out_of_descriptors(&error) => {
                cluster.stats.connection_overflows.increment();
                cluster.log_connect_failure(common, &error);
                return Err(Failure::Overflow);
            }
            Ok(Err(error)) => format!("{}: {error}", self.name),
            Err(_elapsed) => {
                cluster.stats.connect_timeouts.increment();
                format!("{}: connection timeout", self.name)
            }
        };
        cluster.stats.connect_failures.increment();
        self.connect_failures.increment();
        cluster.log_connect_failure(common, &why);
        Err(Failure::Connect(why.into()))
    }

    async fn open_or_probe(&self, common: &Arc<Common>, cluster: &Cluster, slot: Slot) -> io::Result<Stream> {
        let mut opening = Box::pin(self.open(common, cluster, slot));
        if let Ok(outcome) = tokio::time::timeout(super::probe::SLOW_CONNECT, &mut opening).await {
            return outcome;
        }
        cluster.probe(common, self);
        opening.await
    }

    async fn open(&self, common: &Arc<Common>, cluster: &Cluster, slot: Slot) -> io::Result<Stream> {
        let mut socket =
            Socket::new(network::connect(common, &self.address, cluster.plan.keepalive).await?, Some(slot));
        let Some(connector) = cluster.connector(common) else { return Ok(Stream::plain(socket)) };
        socket.may_omit_close_notify =
            cluster.plan.tls.as_ref().is_some_and(|plan| matches!(plan.trust, Trust::External(..)));
        let (connector, name) = connector.map_err(|why| io::Error::other(why.to_string()))?;
        connector.connect(name, socket).await.map(Stream::tls)
    }
}

impl Cluster {
    /// The TLS settings and the SNI of new connections; `None` for plaintext.
    pub(super) fn connector(
        &self,
        common: &Common,
    ) -> Option<Result<(TlsConnector, ServerName<'static>), Str>> {
        let plan = self.plan.tls.as_ref()?;
        let name = sni::alias(&plan.sni).unwrap_or_else(|| plan.sni.to_string());
        // Falling back to an IP address suppresses the SNI.
        let name = ServerName::try_from(name).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        Some(
            self.tls
                .get(&common.secrets, || tls::client(plan, &common.secrets))
                .map(|config| (config.into(), name)),
        )
    }
}
