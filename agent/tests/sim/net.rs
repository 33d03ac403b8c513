//! An in-memory network on tokio's clock: delay, loss, limited bandwidth, partitions that stall streams, and hosts that fail silently
//! or with a connection reset.

use parking_lot::Mutex;
use rand::{Rng, RngExt};
use runtime::{BoxFuture, Datagram, Listener, Stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

/// Buffer size in bytes for each direction of a simulated stream. The writer blocks when the buffer is full.
const WINDOW: usize = 64 << 10;
/// The delay that a lost segment adds to a stream.
const RETRANSMIT: Duration = Duration::from_millis(200);
/// Packet size in bytes for streams on a link with limited bandwidth.
const SEGMENT: usize = 1500;
const GOSSIP_PORT: u16 = 8301;

type Packet = (Vec<u8>, SocketAddr);

/// A host's state, as seen by the streams connected to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HostState {
    /// The host is running.
    Up,
    /// The host lost power. Its peers get neither data nor a reset.
    Silent,
    /// The process died, and the kernel resets its connections.
    Gone,
}

struct Host {
    epoch: u64,
    lacks_descriptors: bool,
    life: watch::Sender<HostState>,
    udp: BTreeMap<SocketAddr, mpsc::Sender<Packet>>,
    tcp: BTreeMap<SocketAddr, mpsc::Sender<(SimStream, SocketAddr)>>,
}

struct State {
    rng: Box<dyn Rng + Send>,
    hosts: BTreeMap<IpAddr, Host>,
    /// Cut links, with one entry for each fault that cuts the link.
    cut: Vec<(IpAddr, IpAddr)>,
    /// Pairs of hosts, of which the first can use no connection that it opens to the second.
    firewalled: BTreeSet<(IpAddr, IpAddr)>,
    /// Pairs of hosts, of which the first cannot reach the gossip port of the second.
    without_gossip: BTreeSet<(IpAddr, IpAddr)>,
    paused: BTreeSet<IpAddr>,
    /// The bandwidth limit of each throttled host, in bits per second per link.
    bandwidth: BTreeMap<IpAddr, u64>,
    /// When each rate-limited link finishes sending its queued data.
    busy_until: BTreeMap<(IpAddr, IpAddr), Instant>,
    loss: f64,
    delay_max_ms: u64,
    next_port: u16,
    tasks: JoinSet<()>,
}

impl State {
    fn drops_gossip(&self, from: IpAddr, to: SocketAddr) -> bool {
        to.port() == GOSSIP_PORT && self.without_gossip.contains(&(from, to.ip()))
    }

    fn are_running(&self, a: IpAddr, b: IpAddr) -> bool {
        !self.paused.contains(&a) && !self.paused.contains(&b)
    }
}

/// The simulated network.
pub struct Net {
    state: Mutex<State>,
    /// Notified when a blocked link may have reopened.
    healed: watch::Sender<u64>,
}

impl Net {
    pub fn new(rng: impl Rng + Send + 'static) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                rng: Box::new(rng),
                hosts: BTreeMap::new(),
                cut: Vec::new(),
                firewalled: BTreeSet::new(),
                without_gossip: BTreeSet::new(),
                paused: BTreeSet::new(),
                bandwidth: BTreeMap::new(),
                busy_until: BTreeMap::new(),
                loss: 0.0,
                delay_max_ms: 3,
                next_port: 40_000,
                tasks: JoinSet::new(),
            }),
            healed: watch::channel(0).0,
        })
    }

    /// Connects a host. `epoch` distinguishes this boot from earlier ones.
    pub fn plug(self: &Arc<Self>, ip: IpAddr, epoch: u64) -> Interface {
        let host = Host {
            epoch,
            lacks_descriptors: false,
            life: watch::channel(HostState::Up).0,
            udp: BTreeMap::new(),
            tcp: BTreeMap::new(),
        };
        if let Some(old) = self.state.lock().hosts.insert(ip, host) {
            // A rebooted host resets the streams of its previous boot.
            old.life.send_replace(HostState::Gone);
        }
        Interface { net: self.clone(), ip, epoch }
    }

    /// Disconnects a host.
    pub fn unplug(&self, ip: IpAddr, how: HostState) {
        let mut s = self.state.lock();
        if let Some(host) = s.hosts.get_mut(&ip) {
            host.life.send_replace(how);
            host.udp.clear();
            host.tcp.clear();
        }
    }

    pub fn weather(&self, loss: f64, delay_max_ms: u64) {
        let mut s = self.state.lock();
        s.loss = loss;
        s.delay_max_ms = delay_max_ms;
    }

    pub fn calm(&self) {
        self.weather(0.0, 3);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.healed.send_modify(|n| *n += 1);
    }

    /// Blocks these links. Each link is unidirectional.
    pub fn cut(&self, links: &[(IpAddr, IpAddr)]) {
        self.change(|s| s.cut.extend(links));
    }

    /// Restores the given links, undoing one call to [`Self::cut`].
    pub fn mend(&self, links: &[(IpAddr, IpAddr)]) {
        self.change(|s| {
            for link in links {
                if let Some(at) = s.cut.iter().position(|cut| cut == link) {
                    s.cut.swap_remove(at);
                }
            }
        });
    }

    /// Drops the packets of the connections that `caller` opens to `callee`, as a stateful firewall does.
    pub fn firewall(&self, caller: IpAddr, callee: IpAddr) {
        self.change(|s| s.firewalled.extend([(caller, callee)]));
    }

    /// Drops the datagrams and new connections from `from` to the gossip port of `to`.
    pub fn block_gossip(&self, from: IpAddr, to: IpAddr) {
        self.change(|s| s.without_gossip.extend([(from, to)]));
    }

    /// Undoes [`Self::firewall`] and [`Self::block_gossip`].
    pub fn open_ports(&self) {
        self.change(|s| {
            s.firewalled.clear();
            s.without_gossip.clear();
        });
    }

    /// Whether gossip can pass both ways between two hosts, if they run.
    /// Lost datagrams are no obstacle while streams work.
    pub fn passes_gossip(&self, a: IpAddr, b: IpAddr) -> bool {
        let s = self.state.lock();
        let is_open = |link| !s.cut.contains(&link) && !s.without_gossip.contains(&link);
        let lacks_streams =
            [a, b].iter().any(|ip| s.hosts.get(ip).is_some_and(|host| host.lacks_descriptors));
        is_open((a, b)) && is_open((b, a)) && s.are_running(a, b) && !(lacks_streams && s.loss > 0.0)
    }

    /// Pauses or resumes a host. A paused host's traffic is held.
    pub fn pause(&self, ip: IpAddr, is_paused: bool) {
        self.change(|s| {
            s.paused.remove(&ip);
            s.paused.extend(is_paused.then_some(ip));
        });
    }

    /// Limits the streams on each link of a host to `bits` per second.
    pub fn limit(&self, ip: IpAddr, bits: Option<u64>) {
        self.change(|s| {
            s.bandwidth.remove(&ip);
            s.bandwidth.extend(bits.map(|bits| (ip, bits)));
        });
    }

    pub fn is_limited(&self) -> bool {
        !self.state.lock().bandwidth.is_empty()
    }

    /// Simulates file descriptor exhaustion: the host can neither open nor accept connections.
    pub fn exhaust(&self, ip: IpAddr, lacks_descriptors: bool) {
        if let Some(host) = self.state.lock().hosts.get_mut(&ip) {
            host.lacks_descriptors = lacks_descriptors;
        }
    }

    /// Ends every fault of the network.
    pub fn heal(&self) {
        self.calm();
        self.open_ports();
        self.change(|s| {
            s.cut.clear();
            s.paused.clear();
            s.bandwidth.clear();
        });
    }

    fn bits(&self, from: IpAddr, to: IpAddr) -> Option<u64> {
        let s = self.state.lock();
        [from, to].iter().filter_map(|ip| s.bandwidth.get(ip)).min().copied()
    }

    /// Waits for the time that a bandwidth-limited link needs to send its queue and then `bytes`.
    async fn transmit(&self, from: IpAddr, to: IpAddr, bytes: usize) {
        let Some(bits) = self.bits(from, to) else { return };
        // Round the size up, so that the random lengths of signatures rarely change the timing and a seed stays reproducible.
        let takes = Duration::from_micros(bytes.next_multiple_of(SEGMENT / 3) as u64 * 8_000_000 / bits);
        let now = Instant::now();
        let sent = {
            let mut s = self.state.lock();
            let until = s.busy_until.entry((from, to)).or_insert(now);
            *until = now.max(*until) + takes;
            *until
        };
        sleep_until(sent).await;
    }

    /// Draws the random latency of one packet, and whether the packet is lost.
    fn travel(&self) -> (Duration, bool) {
        let mut s = self.state.lock();
        let (loss, max) = (s.loss, s.delay_max_ms);
        let delay = Duration::from_micros(s.rng.random_range(100..=max * 1000));
        (delay, s.rng.random_bool(loss))
    }

    fn is_up(&self, ip: IpAddr, epoch: u64) -> bool {
        let s = self.state.lock();
        s.hosts.get(&ip).is_some_and(|h| h.epoch == epoch && *h.life.borrow() == HostState::Up)
    }

    /// Waits until a stream that `a` opens to `b` can flow. It needs both directions: data one way, acknowledgements the other.
    async fn until_open(&self, a: IpAddr, b: IpAddr) {
        let is_cut = |s: &State| s.cut.contains(&(a, b)) || s.cut.contains(&(b, a));
        self.until(|s| !is_cut(s) && !s.firewalled.contains(&(a, b)) && s.are_running(a, b)).await;
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        let mut healed = self.healed.subscribe();
        while !holds(&self.state.lock()) {
            if healed.changed().await.is_err() {
                return;
            }
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut s = self.state.lock();
        while s.tasks.try_join_next().is_some() {}
        s.tasks.spawn(task);
    }

    fn life(&self, ip: IpAddr) -> Option<watch::Receiver<HostState>> {
        self.state.lock().hosts.get(&ip).map(|h| h.life.subscribe())
    }

    /// Forwards the bytes of one direction of a stream until the stream ends or either host goes down.
    async fn pump(
        self: Arc<Self>,
        (caller, callee): (IpAddr, IpAddr),
        (from, to): (IpAddr, IpAddr),
        mut read: ReadHalf<DuplexStream>,
        mut write: WriteHalf<DuplexStream>,
    ) {
        let (Some(a), Some(b)) = (self.life(from), self.life(to)) else { return };
        let ends = [a.clone(), b.clone()];
        // Nothing passes to or from a silent host, not even the end of the stream.
        let while_silent = async || {
            if ends.iter().any(|end| *end.borrow() != HostState::Up) {
                std::future::pending::<()>().await;
            }
        };
        let copy = async {
            let mut buf = vec![0; 16 << 10];
            loop {
                let max = if self.bits(from, to).is_some() { 4 * SEGMENT } else { buf.len() };
                let n = match read.read(&mut buf[..max]).await {
                    Ok(0) | Err(_) => break,
                    Ok(n) => n,
                };
                self.transmit(from, to, n).await;
                let (delay, lost) = self.travel();
                sleep(if lost { delay + RETRANSMIT } else { delay }).await;
                self.until_open(caller, callee).await;
                while_silent().await;
                if write.write_all(&buf[..n]).await.is_err() {
                    break;
                }
            }
            while_silent().await;
            // Signal EOF. The peer may already have closed.
            let _ = write.shutdown().await;
        };
        tokio::select! {
            biased;
            () = gone(a) => {}
            () = gone(b) => {}
            () = copy => {}
        }
    }
}

/// Resolves when the host's connections are reset.
async fn gone(mut life: watch::Receiver<HostState>) {
    // An error means that the host was replaced, which drops its sender.
    let _ = life.wait_for(|l| *l == HostState::Gone).await;
}

/// A host's network interface until its next crash. Tasks that outlive the crash cannot use it.
#[derive(Clone)]
pub struct Interface {
    net: Arc<Net>,
    ip: IpAddr,
    epoch: u64,
}

impl Interface {
    fn alive(&self) -> bool {
        self.net.is_up(self.ip, self.epoch)
    }

    fn descriptor(&self) -> io::Result<()> {
        let lacks = self.net.state.lock().hosts.get(&self.ip).is_some_and(|host| host.lacks_descriptors);
        if lacks { Err(platform::process::out_of_descriptors()) } else { Ok(()) }
    }
}

async fn nothing<T>(limit: Duration) -> io::Result<T> {
    sleep(limit).await;
    Err(io::ErrorKind::TimedOut.into())
}

impl runtime::Net for Interface {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (tx, rx) = mpsc::channel(128);
            let mut s = self.net.state.lock();
            let host = s.hosts.get_mut(&self.ip).ok_or(io::ErrorKind::NetworkDown)?;
            if host.tcp.insert(addr, tx).is_some() {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            Ok(Box::new(SimListener { card: self.clone(), addr, incoming: tokio::sync::Mutex::new(rx) })
                as Box<dyn Listener>)
        })
    }

    fn connect(
        &self,
        _local: Option<IpAddr>,
        to: SocketAddr,
        limit: Duration,
    ) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            self.descriptor()?;
            let (delay, lost) = self.net.travel();
            if !self.alive() || self.net.state.lock().drops_gossip(self.ip, to) {
                return nothing(limit).await;
            }
            sleep(if lost { delay + Duration::from_secs(1) } else { delay }.min(limit)).await;
            if timeout(limit, self.net.until_open(self.ip, to.ip())).await.is_err() || !self.alive() {
                return nothing(limit).await;
            }
            let found = {
                let mut s = self.net.state.lock();
                let port = s.next_port;
                s.next_port = port.checked_add(1).unwrap_or(40_000);
                let from = SocketAddr::new(self.ip, port);
                match s.hosts.get(&to.ip()) {
                    None => None,
                    Some(host) if *host.life.borrow() == HostState::Silent => None,
                    Some(host) => Some((host.tcp.get(&to).cloned(), from)),
                }
            };
            let Some((listener, from)) = found else { return nothing(limit).await };
            let Some(listener) = listener else { return Err(io::ErrorKind::ConnectionRefused.into()) };
            let (mine, my_wire) = tokio::io::duplex(WINDOW);
            let (theirs, their_wire) = tokio::io::duplex(WINDOW);
            let ((my_read, my_write), (their_read, their_write)) =
                (tokio::io::split(my_wire), tokio::io::split(their_wire));
            let call = (self.ip, to.ip());
            self.net.spawn(self.net.clone().pump(call, call, my_read, their_write));
            self.net.spawn(self.net.clone().pump(call, (to.ip(), self.ip), their_read, my_write));
            if listener.try_send((SimStream { io: theirs, peer: from }, from)).is_err() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(Box::new(SimStream { io: mine, peer: to }) as Box<dyn Stream>)
        })
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagram>>> {
        Box::pin(async move {
            let (tx, rx) = mpsc::channel(1024);
            let mut s = self.net.state.lock();
            let host = s.hosts.get_mut(&self.ip).ok_or(io::ErrorKind::NetworkDown)?;
            if host.udp.insert(addr, tx).is_some() {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let card = self.clone();
            Ok(Box::new(SimSocket { card, addr, incoming: tokio::sync::Mutex::new(rx) }) as Box<dyn Datagram>)
        })
    }
}

struct SimListener {
    card: Interface,
    addr: SocketAddr,
    incoming: tokio::sync::Mutex<mpsc::Receiver<(SimStream, SocketAddr)>>,
}

impl Listener for SimListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            self.card.descriptor()?;
            match self.incoming.lock().await.recv().await {
                Some((stream, from)) => Ok((Box::new(stream) as Box<dyn Stream>, from)),
                // The host is down, so wait until this task is cancelled.
                None => std::future::pending().await,
            }
        })
    }
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

struct SimSocket {
    card: Interface,
    addr: SocketAddr,
    incoming: tokio::sync::Mutex<mpsc::Receiver<Packet>>,
}

impl Datagram for SimSocket {
    fn send_to<'a>(&'a self, packet: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        let size = packet.len();
        let net = &self.card.net;
        let (delay, lost) = net.travel();
        if !lost && self.card.alive() {
            let (wire, packet, from) = (net.clone(), packet.to_vec(), self.addr);
            net.spawn(async move {
                sleep(delay).await;
                wire.until(|s| s.are_running(from.ip(), to.ip())).await;
                let s = wire.state.lock();
                if s.cut.contains(&(from.ip(), to.ip())) || s.drops_gossip(from.ip(), to) {
                    return;
                }
                if let Some(socket) = s.hosts.get(&to.ip()).and_then(|h| h.udp.get(&to)) {
                    // Drop the packet if the buffer is full, as a kernel does.
                    let _ = socket.try_send((packet, from));
                }
            });
        }
        Box::pin(async move { Ok(size) })
    }
    fn recv_from<'a>(&'a self, buf: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            match self.incoming.lock().await.recv().await {
                Some((packet, from)) => {
                    let n = packet.len().min(buf.len());
                    buf[..n].copy_from_slice(&packet[..n]);
                    Ok((n, from))
                }
                None => std::future::pending().await,
            }
        })
    }
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

struct SimStream {
    io: DuplexStream,
    peer: SocketAddr,
}

impl Stream for SimStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
