//! One UDP and TCP port for several pools: each packet and stream goes to the pool whose ID it starts with.

use crate::{
    ExchangeError, StartError,
    driver::{Driver, STREAM_LIMIT},
};
use gossip::{OpenError, PoolId};
use parking_lot::RwLock;
use runtime::{Datagram, Listener, Net, Shutdown, Stream, Tasks};
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::AsyncReadExt as _,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use types::net::Cidr;

/// Maximum attempts to find an ephemeral port that is free for both TCP and UDP.
const PORT_TRIES: u32 = 16;
/// Backoff after a socket error, so that a broken socket does not cause a busy loop.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum accepted streams that have not sent their pool ID yet.
const UNROUTED_MAX: usize = 256;
/// Maximum inbound streams across all partition pools. The default pool has a separate limit.
const PARTITION_STREAMS_MAX: usize = 512;

/// A bound port that hosts gossip pools. Clones share the port, which closes when its tasks shut down.
#[derive(Clone)]
pub struct SharedPort(Arc<Port>);

struct Port {
    net: Arc<dyn Net>,
    local_addr: SocketAddr,
    /// The UDP socket. The reference is weak so that a handle that outlives the port's tasks does not keep the port bound.
    socket: Weak<dyn Datagram>,
    allowed_cidrs: Vec<Cidr>,
    pools: RwLock<BTreeMap<Option<PoolId>, Weak<Driver>>>,
    started: AtomicU64,
    partition_streams: Semaphore,
}

impl SharedPort {
    /// Binds UDP and TCP on `addr`; port 0 takes a free one. With `allowed_cidrs`, other sources are ignored.
    ///
    /// # Errors
    /// [`StartError::Bind`]
    pub async fn bind(
        addr: SocketAddr,
        allowed_cidrs: Vec<Cidr>,
        net: Arc<dyn Net>,
        tasks: &Tasks,
    ) -> Result<Self, StartError> {
        let (listener, socket, local_addr) = bind(&*net, addr).await?;
        let port = Self(Arc::new(Port {
            net,
            local_addr,
            socket: Arc::downgrade(&socket),
            allowed_cidrs,
            pools: RwLock::default(),
            started: AtomicU64::new(0),
            partition_streams: Semaphore::new(PARTITION_STREAMS_MAX),
        }));
        tasks.spawn_critical("gossip receive", port.clone().receive(socket, tasks.shutdown().clone()));
        tasks.spawn_critical("gossip accept", port.clone().accept(listener, tasks.clone()));
        Ok(port)
    }

    /// The local address of the UDP socket and the TCP listener.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr
    }

    pub(crate) fn net(&self) -> &dyn Net {
        &*self.0.net
    }

    /// The UDP socket, or `None` once the port is closed.
    pub(crate) fn socket(&self) -> Option<Arc<dyn Datagram>> {
        self.0.socket.upgrade()
    }

    /// A number that differs for each pool that is started on this port.
    pub(crate) fn next_serial(&self) -> u64 {
        self.0.started.fetch_add(1, Ordering::Relaxed)
    }

    /// Routes traffic to `driver` until its tasks are shut down. Returns `false` if a running pool already has the same ID.
    pub(crate) fn register(&self, driver: &Arc<Driver>) -> bool {
        let mut pools = self.0.pools.write();
        pools.retain(|_, pool| running(pool).is_some());
        let free = !pools.contains_key(&driver.id);
        if free {
            pools.insert(driver.id, Arc::downgrade(driver));
        }
        free
    }

    pub(crate) fn pool(&self, id: Option<PoolId>) -> Option<Arc<Driver>> {
        self.0.pools.read().get(&id).and_then(running)
    }

    /// Counts unroutable traffic in the first pool's counters.
    fn count(&self, count: impl FnOnce(&mut gossip::Counters)) {
        let first = self.0.pools.read().values().find_map(running);
        if let Some(pool) = first {
            pool.with_core(|core, _| count(core.counters_mut()));
        }
    }

    fn allows(&self, from: SocketAddr) -> bool {
        let cidrs = &self.0.allowed_cidrs;
        let allowed = cidrs.is_empty() || cidrs.iter().any(|c| c.contains(from.ip()));
        if !allowed {
            self.count(|c| c.dropped_source += 1);
        }
        allowed
    }

    async fn receive(self, socket: Arc<dyn Datagram>, shutdown: Shutdown) {
        let mut buf = vec![0; 2048];
        while let Some(received) = shutdown.race(socket.recv_from(&mut buf)).await {
            match received {
                Ok((n, from)) if self.allows(from) => {
                    let (id, packet) = PoolId::split(&buf[..n]);
                    match self.pool(id) {
                        Some(pool) => pool.with_core(|core, now| {
                            let unopened = |all: &gossip::Counters| all.dropped_no_key + all.dropped_mode;
                            let before = unopened(core.counters());
                            core.handle_datagram(now, from, packet);
                            if unopened(core.counters()) > before {
                                pool.strangers.lock().other_key = Some(from.ip());
                            }
                        }),
                        None => self.count(|c| c.dropped_malformed += 1),
                    }
                }
                Ok(_) => {}
                // Continue at once after an oversized datagram. Backing off here would let any sender delay this member's probes.
                Err(error) if platform::socket::is_truncated(&error) => {
                    self.count(|c| c.dropped_malformed += 1);
                }
                Err(error) => {
                    tracing::debug!(%error, "receiving failed");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    async fn accept(self, listener: Box<dyn Listener>, tasks: Tasks) {
        let unrouted = Arc::new(Semaphore::new(UNROUTED_MAX));
        let mut log = runtime::LogThrottle::default();
        while let Some(accepted) = tasks.shutdown().race(listener.accept()).await {
            let (mut stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    if log.allows() {
                        tracing::warn!(%error, "accepting a gossip stream failed");
                    }
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            if !self.allows(from) {
                continue;
            }
            let Ok(slot) = unrouted.clone().try_acquire_owned() else {
                self.count(|c| c.dropped_full += 1);
                continue;
            };
            let port = self.clone();
            tasks.spawn_cancellable("gossip stream", async move {
                // On shutdown or timeout, the partly served stream is dropped, which closes it.
                let served =
                    timeout_at(Instant::now() + STREAM_LIMIT, port.serve(&mut *stream, from, slot)).await;
                match served {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => tracing::warn!(%from, %error, "gossip stream refused"),
                    Err(_) => tracing::warn!(%from, "gossip stream took too long"),
                }
            });
        }
    }

    async fn serve(
        &self,
        stream: &mut dyn Stream,
        from: SocketAddr,
        unrouted: OwnedSemaphorePermit,
    ) -> Result<(), ExchangeError> {
        let (id, header) = match read_head(stream).await {
            // The leader and TCP checks test the port by connecting and closing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                tracing::debug!(%from, "gossip stream closed before its first message");
                return Ok(());
            }
            head => head.map_err(ExchangeError::Read)?,
        };
        drop(unrouted);
        // An unknown pool is expected while servers are still starting it, or while a client searches for its pool.
        let Some(pool) = self.pool(id) else {
            tracing::debug!("gossip stream for a pool that this agent is not in");
            return Ok(());
        };
        let shared = id.map(|_| self.0.partition_streams.try_acquire()).transpose();
        let (Ok(_own), Ok(_shared)) = (pool.streams_in.try_acquire(), shared) else {
            pool.with_core(|core, _| core.counters_mut().dropped_full += 1);
            return Ok(());
        };
        let served = pool.serve(stream, header).await;
        if let Err(ExchangeError::Open(OpenError::NoKey | OpenError::Unexpected | OpenError::Plain)) = served
        {
            pool.strangers.lock().other_key = Some(from.ip());
        }
        served
    }
}

fn running(pool: &Weak<Driver>) -> Option<Arc<Driver>> {
    pool.upgrade().filter(|driver| !driver.shutdown().is_triggered())
}

/// Reads the pool ID, if there is one, and the header of the first record.
async fn read_head(stream: &mut dyn Stream) -> io::Result<(Option<PoolId>, [u8; 4])> {
    let mut header = [0; 4];
    stream.read_exact(&mut header).await?;
    if !PoolId::starts(&header) {
        return Ok((None, header));
    }
    let mut id = [0; PoolId::BYTES];
    id[..header.len()].copy_from_slice(&header);
    stream.read_exact(&mut id[header.len()..]).await?;
    stream.read_exact(&mut header).await?;
    Ok((PoolId::split(&id).0, header))
}

/// Binds UDP and TCP on the same port.
async fn bind(
    net: &dyn Net,
    addr: SocketAddr,
) -> Result<(Box<dyn Listener>, Arc<dyn Datagram>, SocketAddr), StartError> {
    let failed = |proto: &'static str, addr: SocketAddr| {
        move |source: io::Error| StartError::Bind { proto, addr, source }
    };
    let mut tries = 0;
    loop {
        tries += 1;
        let listener = net.listen(addr).await.map_err(failed("TCP", addr))?;
        let bound = listener.local_addr().map_err(failed("TCP", addr))?;
        match net.bind_udp(bound).await {
            Ok(socket) => return Ok((listener, Arc::from(socket), bound)),
            // The ephemeral port is free for TCP but taken for UDP, so try another port.
            Err(e) if addr.port() == 0 && tries < PORT_TRIES && e.kind() == io::ErrorKind::AddrInUse => {}
            Err(e) => return Err(failed("UDP", bound)(e)),
        }
    }
}
