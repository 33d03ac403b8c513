//! Opens tunnels by trying mesh gateways in turn until the TLS handshake with a remote server succeeds.

use crate::{
    gateways::{Candidate, Endpoint, Gateways, Record, Records, Tier},
    names::{ANY, Route, Routes, is_synthetic},
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rpc::{Tunnel, Tunnels, tunnel};
use runtime::{BoxFuture, Net, RngSeed, Stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tls::{Lane, Refused, Tls, server_name};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use types::Str;

/// Timeout for each step with one gateway: name lookup, connect and handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// Overall timeout for opening a tunnel, across all gateways.
const OPEN_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a tunnel through a fallback gateway is used before the preferred gateways are tried again.
const FALLBACK_LIFETIME: Duration = Duration::from_secs(20);
/// Maximum number of addresses tried per host name.
const ADDRESSES_MAX: usize = 4;

/// A server of another datacenter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Target {
    /// Case-folded node name; `*` for any server.
    pub node: Str,
    /// Case-folded datacenter name.
    pub datacenter: Str,
}

impl Target {
    /// Returns the server's TLS name, which gateways use for SNI routing.
    pub fn server_name(&self, domain: &str) -> String {
        let any = server_name(&self.datacenter, domain);
        if self.node.as_str() == ANY { any } else { format!("{}.{any}", self.node.to_ascii_lowercase()) }
    }
}

/// An open tunnel.
pub struct Opened {
    /// The tunnel's byte stream.
    pub stream: Box<dyn Stream>,
    /// The gateway that the tunnel uses.
    pub through: Candidate,
    /// When to retry a preferred gateway; `None` if the tunnel already uses a preferred gateway.
    pub until: Option<Instant>,
    /// A guard that keeps this tunnel in the dialer's list of open tunnels until it is dropped.
    pub held: Held,
}

/// Dialer settings.
pub struct DialerConfig {
    /// The DNS domain in server names.
    pub domain: Str,
    /// Address to connect from.
    pub source: Option<IpAddr>,
}

/// Opens tunnels through mesh gateways to the servers of other datacenters, for both RPC and WAN gossip.
pub struct Dialer {
    config: DialerConfig,
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    pub(crate) gateways: ArcSwap<Gateways>,
    /// Signals each change of `gateways`.
    pub(crate) changes: watch::Sender<()>,
    /// Routes for synthetic server addresses.
    pub routes: Arc<Routes>,
    records: Mutex<Records>,
    rng: Mutex<ChaCha8Rng>,
    in_use: Arc<InUse>,
}

/// The open tunnels, keyed by sequence number.
#[derive(Default)]
struct InUse(Mutex<(u64, OpenTunnels)>);

type OpenTunnels = BTreeMap<u64, (Target, Lane, Candidate)>;

/// Removes a tunnel from the list of open tunnels when dropped.
pub struct Held(u64, Arc<InUse>);

impl Drop for Held {
    fn drop(&mut self) {
        self.1.0.lock().1.remove(&self.0);
    }
}

impl InUse {
    fn hold(self: &Arc<Self>, target: &Target, lane: Lane, through: &Candidate) -> Held {
        let mut list = self.0.lock();
        list.0 += 1;
        let id = list.0;
        list.1.insert(id, (target.clone(), lane, through.clone()));
        Held(id, self.clone())
    }
}

/// The status of one gateway to a datacenter, for display.
#[derive(Clone, PartialEq, Debug)]
pub struct GatewayView {
    /// The gateway.
    pub candidate: Candidate,
    /// Recent successes and failures of the gateway.
    pub record: Record,
    /// Number of servers with an open tunnel through this gateway.
    pub carries: usize,
}

impl Dialer {
    /// Creates a dialer with an initial set of `gateways`.
    pub fn new(
        config: DialerConfig,
        net: Arc<dyn Net>,
        tls: Arc<Tls>,
        gateways: Gateways,
        seed: RngSeed,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            net,
            tls,
            gateways: ArcSwap::from_pointee(gateways),
            changes: watch::Sender::new(()),
            routes: Arc::default(),
            records: Mutex::default(),
            rng: Mutex::new(seed.fork("federation gateways")),
            in_use: Arc::default(),
        })
    }

    /// Changes the known gateways. `change` runs again if another update came first.
    pub fn update(&self, change: impl Fn(&Gateways) -> Gateways) {
        let before = self.gateways.rcu(|now| change(now));
        let after = self.gateways.load_full();
        if after != before {
            tracing::info!(gateways = %after, "mesh gateways changed");
            self.changes.send_replace(());
        }
    }

    /// Opens a tunnel, with one timeout across all gateways.
    ///
    /// # Errors
    /// [`Refused::Io`] lists each gateway tried and its error. [`Refused::Tls`] means that certificate verification with the remote
    /// server failed, regardless of the gateway.
    pub async fn open(&self, target: &Target, lane: Lane) -> Result<Opened, Refused> {
        let known = self.gateways.load().to(&target.datacenter);
        if known.is_empty() {
            let why = format!(
                "no mesh gateway leads to datacenter {}: none is registered with consul-wan-federation=1, healthy and with a known address",
                target.datacenter
            );
            return Err(io::Error::other(why).into());
        }
        let best = known.iter().map(|c| c.tier).min().unwrap_or(Tier::Primary);
        let list =
            self.records.lock().order(Instant::now(), &target.datacenter, known, &mut *self.rng.lock());
        let by = Instant::now() + OPEN_TIMEOUT;
        let (mut failures, mut distrust) = (String::new(), None);
        for through in list {
            if Instant::now() >= by {
                break;
            }
            match self.through(&through.endpoint, target, lane).await {
                Ok(stream) => {
                    self.records.lock().worked(Instant::now(), &through.endpoint, &target.datacenter);
                    let held = self.in_use.hold(target, lane, &through);
                    let until = (through.tier > best).then(|| Instant::now() + FALLBACK_LIFETIME);
                    tracing::debug!(gateway = %through.endpoint, tier = through.tier.as_str(), ?target, ?lane, "tunnel opened");
                    return Ok(Opened { stream, through, until, held });
                }
                Err(error) => {
                    // Only I/O errors count against the gateway. TLS errors come from the server behind it.
                    if let Refused::Io(e) = &error {
                        let why = Str::from(e.to_string());
                        self.records.lock().failed(
                            Instant::now(),
                            &through.endpoint,
                            &target.datacenter,
                            why,
                        );
                    }
                    let tier = through.tier.as_str();
                    // Writing to a string cannot fail.
                    let _ok = write!(
                        failures,
                        "{}{} ({tier}): {error}",
                        if failures.is_empty() { "" } else { "; " },
                        through.endpoint
                    );
                    if let Refused::Tls(why) = error {
                        distrust.get_or_insert_with(|| {
                            format!(
                                "{} through {}: {why}",
                                target.server_name(&self.config.domain),
                                through.endpoint
                            )
                        });
                    }
                }
            }
        }
        Err(match distrust {
            Some(why) => Refused::Tls(why),
            None => io::Error::other(format!(
                "no mesh gateway leads to {}: {failures}",
                target.server_name(&self.config.domain)
            ))
            .into(),
        })
    }

    async fn through(
        &self,
        gateway: &Endpoint,
        target: &Target,
        lane: Lane,
    ) -> Result<Box<dyn Stream>, Refused> {
        let stream = self.connect(gateway).await?;
        let name = target.server_name(&self.config.domain);
        let handshake = async {
            let mut stream = self.tls.connect_tunnel(stream, &name, lane).await?;
            tunnel::taken(&mut stream).await?;
            Ok(stream)
        };
        match timeout(STEP_TIMEOUT, handshake).await {
            Ok(Err(Refused::Io(e)))
                if matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
            {
                let why = "the gateway closed the connection: it has no route for that server name, or the server is down";
                Err(io::Error::other(why).into())
            }
            Ok(done) => done,
            Err(_elapsed) => {
                Err(io::Error::other("connected to the gateway, but the server behind it timed out").into())
            }
        }
    }

    async fn connect(&self, gateway: &Endpoint) -> io::Result<Box<dyn Stream>> {
        let lookup = timeout(STEP_TIMEOUT, runtime::resolver::lookup(&gateway.host, gateway.port));
        let mut addresses =
            lookup.await.map_err(|_elapsed| io::Error::other("the DNS lookup timed out"))??;
        addresses.truncate(ADDRESSES_MAX);
        let mut last = io::Error::other("no such host");
        for to in addresses {
            match self.net.connect(self.config.source, to, STEP_TIMEOUT).await {
                Ok(stream) => return Ok(stream),
                Err(e) => last = e,
            }
        }
        Err(match last.kind() {
            io::ErrorKind::TimedOut => io::Error::other("timed out"),
            io::ErrorKind::ConnectionRefused => io::Error::other("connection refused"),
            _ => last,
        })
    }

    /// Records that the latest tunnel to `target` stopped responding without being closed.
    pub fn silent(&self, target: &Target, lane: Lane) {
        let newest =
            self.in_use.0.lock().1.values().rev().find(|(t, l, _)| t == target && *l == lane).cloned();
        if let Some((_, _, through)) = newest {
            tracing::warn!(gateway = %through.endpoint, datacenter = %target.datacenter, "a tunnel stopped responding, trying another mesh gateway");
            let why = Str::new_static("a tunnel through this gateway stopped responding");
            self.records.lock().failed(Instant::now(), &through.endpoint, &target.datacenter, why);
        }
    }

    /// The gateways to a datacenter, the preferred ones first.
    pub fn view(&self, datacenter: &str) -> Vec<GatewayView> {
        let key = types::names::fold(datacenter);
        let (records, open) = (self.records.lock(), self.in_use.0.lock());
        let all = self.gateways.load().to(datacenter).into_iter();
        all.map(|candidate| {
            let carried =
                open.1.values().filter(|(t, _, c)| t.datacenter == key && c.endpoint == candidate.endpoint);
            let carries = carried.map(|(t, ..)| t).collect::<BTreeSet<_>>().len();
            GatewayView { record: records.of(&candidate.endpoint, &key), carries, candidate }
        })
        .collect()
    }

    fn target(&self, to: SocketAddr) -> Option<Target> {
        match self.routes.find(to) {
            Some(Route::Tunnel(target)) => Some(target),
            _ => None,
        }
    }
}

impl Tunnels for Dialer {
    fn leads_to(&self, to: SocketAddr) -> bool {
        is_synthetic(to)
    }

    fn name_of(&self, to: SocketAddr) -> Option<String> {
        self.target(to).map(|Target { node, datacenter }| format!("{node}.{datacenter}"))
    }

    fn open(&self, to: SocketAddr) -> BoxFuture<'_, Result<Tunnel, Refused>> {
        Box::pin(async move {
            let target =
                self.target(to).ok_or_else(|| io::Error::other("the target server is no longer known"))?;
            let Opened { stream, until, held, .. } = self.open(&target, Lane::Requests).await?;
            Ok(Tunnel { stream, until, held: Some(Box::new(held)) })
        })
    }

    fn stalled(&self, to: SocketAddr) {
        if let Some(target) = self.target(to) {
            self.silent(&target, Lane::Requests);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_servers() {
        let target = |node: &str| Target { node: node.into(), datacenter: "dc2".into() };
        assert_eq!(target("node1").server_name("consul."), "node1.server.dc2.consul");
        assert_eq!(target("*").server_name("consul"), "server.dc2.consul");
    }
}
