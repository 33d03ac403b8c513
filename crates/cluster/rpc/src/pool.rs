//! Connections to other servers, opened when needed.

use crate::{
    calls::{CallError, IdleTimeout},
    conn::Conn,
    envelope::{Body, Envelope},
    keepalive,
    link::Framing,
    message::{Answer, AutoConfigRequest, AutoConfigured, Enrolled, Request, Response},
    transfer::WHOLE_BYTES_MAX,
    tunnel::Tunnels,
};
use bytes::Bytes;
use runtime::{BoxFuture, Net, Tasks};
use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tls::{Refusals, Refused, Tls};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, oneshot, watch},
    time::Instant,
};
use types::{RequestError, Str};

/// How many servers one agent keeps connections to.
const PEERS_MAX: usize = 256;
/// How long a server may take for an answer that needs nothing but itself.
const CHECK_LIMIT: Duration = Duration::from_secs(1);

/// How long opening a connection may take with all that belongs to it.
const OPEN_LIMIT: Duration = Duration::from_secs(10);
/// The same for consensus, which must find a server soon after it is back: the first packet to one that is gone is lost, and the
/// system repeats it ever later.
const RAFT_OPEN_LIMIT: Duration = Duration::from_secs(2);

/// Raft traffic has its own connection, so that a large answer never delays a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Channel {
    Requests,
    Raft,
    /// Large Raft requests. Heartbeats then wait neither for their retransmissions nor for a server that takes no fragments.
    RaftBulk,
}

type Slot = Arc<Mutex<Option<Arc<Conn>>>>;

/// Told when a raft connection to a server ends.
pub type OnDisconnect = Arc<dyn Fn(SocketAddr) + Send + Sync>;

/// The connections of one agent. Cloning shares them.
#[derive(Clone)]
pub struct Pool {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
    local: Option<IpAddr>,
    tasks: Tasks,
    refusals: Arc<Refusals<SocketAddr>>,
    tls_failures: watch::Sender<()>,
    slots: Arc<parking_lot::Mutex<HashMap<(SocketAddr, Channel), Slot>>>,
    on_disconnect: Arc<parking_lot::RwLock<Option<OnDisconnect>>>,
    tunnels: Option<Arc<dyn Tunnels>>,
}

impl Pool {
    /// A pool that connects from `local` when it is a concrete address, with TLS when that asks for it.
    pub fn new(net: Arc<dyn Net>, tls: Arc<Tls>, local: Option<IpAddr>, tasks: Tasks) -> Self {
        Self {
            net,
            tls,
            local,
            tasks,
            refusals: Arc::default(),
            tls_failures: watch::Sender::default(),
            slots: Arc::default(),
            on_disconnect: Arc::default(),
            tunnels: None,
        }
    }

    /// The same pool with ways to servers that cannot be connected to.
    pub fn with_tunnels(self, tunnels: Arc<dyn Tunnels>) -> Self {
        Self { tunnels: Some(tunnels), ..self }
    }

    /// The signal that closes all connections of this pool.
    pub(crate) fn shutdown(&self) -> &runtime::Shutdown {
        self.tasks.shutdown()
    }

    /// Notified when TLS prevents a connection to a server.
    pub fn tls_failures(&self) -> watch::Receiver<()> {
        self.tls_failures.subscribe()
    }

    /// Sets who is told when a raft connection ends.
    pub fn on_disconnect(&self, f: OnDisconnect) {
        *self.on_disconnect.write() = Some(f);
    }

    /// Raft's connections run on the control runtime, whoever asks for them first.
    fn tasks_of(&self, channel: Channel) -> Tasks {
        if channel == Channel::Requests { self.tasks.clone() } else { self.tasks.control() }
    }

    async fn conn(
        &self,
        to: SocketAddr,
        datacenter: Option<&str>,
        channel: Channel,
    ) -> Result<Arc<Conn>, RequestError> {
        let slot = {
            let mut slots = self.slots.lock();
            if slots.len() >= PEERS_MAX && !slots.contains_key(&(to, channel)) {
                // Servers come and go; drop what nobody holds open.
                slots.retain(|_, s| s.try_lock().is_ok_and(|c| c.as_ref().is_some_and(|c| !c.is_closed())));
                if slots.len() >= PEERS_MAX {
                    return Err(RequestError::Overloaded);
                }
            }
            slots.entry((to, channel)).or_default().clone()
        };
        let slot = slot.lock_owned().await;
        if let Some(c) = slot.as_ref().filter(|c| c.is_fresh()) {
            return Ok(c.clone());
        }
        // In a task: over a far line a connection takes several round trips, more than a single request may wait. Whoever asks
        // next finds it, or waits for it here.
        let (tx, opened) = oneshot::channel();
        let (this, datacenter) = (self.clone(), datacenter.map(str::to_owned));
        self.tasks_of(channel).spawn("rpc connect", async move {
            let result = this.open(slot, to, datacenter.as_deref(), channel).await;
            // Nobody may wait any more.
            let _ = tx.send(result);
        });
        opened.await.unwrap_or(Err(RequestError::ShuttingDown))
    }

    /// Opens a connection and leaves it in its slot.
    async fn open(
        &self,
        mut slot: OwnedMutexGuard<Option<Arc<Conn>>>,
        to: SocketAddr,
        datacenter: Option<&str>,
        channel: Channel,
    ) -> Result<Arc<Conn>, RequestError> {
        let told = self.on_disconnect.clone();
        let on_close = move || {
            if channel == Channel::Raft
                && let Some(f) = told.read().clone()
            {
                f(to);
            }
        };
        let tunnel = match self.tunnels.as_ref().filter(|t| t.leads_to(to)) {
            Some(tunnels) => tunnels.open(to).await,
            None => {
                let connecting = Conn::connect(&*self.net, &self.tls, self.local, to, datacenter);
                let limit = if channel == Channel::Requests { OPEN_LIMIT } else { RAFT_OPEN_LIMIT };
                tokio::time::timeout(limit, connecting)
                    .await
                    .unwrap_or_else(|elapsed| Err(std::io::Error::from(elapsed).into()))
            }
        };
        let started = match tunnel {
            Ok(tunnel) => Conn::start(tunnel, Framing::Offered, &self.tasks_of(channel), on_close).await,
            Err(e) => Err(e),
        };
        let conn = started.map_err(|e| {
            let server = self.shown(to);
            if let Refused::Tls(why) = &e {
                self.tls_failures.send_replace(());
                if self.refusals.is_news(to, why) {
                    tracing::warn!("no rpc connection to {server}: {why}");
                }
            }
            RequestError::Transport {
                text: Str::from(format!("failed to connect to {server}: {e}")),
                sent: false,
            }
        })?;
        if channel == Channel::Requests {
            conn.state_format();
        }
        self.refusals.forget(&to);
        self.keep_alive(&conn, to, channel);
        *slot = Some(conn.clone());
        Ok(conn)
    }

    /// Names a server in a message: by its address, unless that is synthetic.
    pub(crate) fn shown(&self, to: SocketAddr) -> String {
        match self.tunnels.as_ref().filter(|t| t.leads_to(to)) {
            Some(tunnels) => {
                tunnels.name_of(to).unwrap_or_else(|| "a server of another datacenter".to_owned())
            }
            None => to.to_string(),
        }
    }

    /// Closes `conn` when its server stops responding.
    fn keep_alive(&self, conn: &Arc<Conn>, to: SocketAddr, channel: Channel) {
        if faults::on(faults::Fault::WatchOnSilentServer) {
            return;
        }
        let (stop, watched) = (conn.stop_signal(), keepalive::watch(Arc::downgrade(conn)));
        let tunnels = self.tunnels.clone().filter(|t| t.leads_to(to));
        let server = self.shown(to);
        self.tasks_of(channel).spawn("rpc keepalive", async move {
            let fell_silent = tokio::select! {
                biased;
                fell_silent = watched => fell_silent,
                () = stop.wait() => false,
            };
            if fell_silent {
                tracing::warn!(%server, "closed an rpc connection: the server does not respond");
                if let Some(tunnels) = tunnels {
                    tunnels.stalled(to);
                }
            }
        });
    }

    /// Asks the server at `to`, of `datacenter` (`None` = the own one). The caller sets the deadline; dropping the future cancels the request there.
    ///
    /// # Errors
    /// Those of the server, or [`RequestError::Transport`].
    pub async fn call(&self, to: SocketAddr, datacenter: Option<&str>, request: &Request) -> Answer {
        self.conn(to, datacenter, Channel::Requests).await?.call(request).await
    }

    /// The same, but fails once the call has made no progress for too long.
    pub(crate) async fn call_within(
        &self,
        to: SocketAddr,
        datacenter: Option<&str>,
        request: &Request,
        timeout: IdleTimeout,
    ) -> Result<Response, CallError> {
        let conn = self.conn_within(to, datacenter, Channel::Requests, timeout).await?;
        conn.call_within(request, Some(timeout)).await
    }

    /// The open connection, which needs no timer.
    fn established(&self, to: SocketAddr, channel: Channel) -> Option<Arc<Conn>> {
        let slots = self.slots.lock();
        slots.get(&(to, channel))?.try_lock().ok()?.clone().filter(|conn| conn.is_fresh())
    }

    async fn conn_within(
        &self,
        to: SocketAddr,
        datacenter: Option<&str>,
        channel: Channel,
        timeout: IdleTimeout,
    ) -> Result<Arc<Conn>, CallError> {
        if let Some(conn) = self.established(to, channel) {
            return Ok(conn);
        }
        let conn = tokio::time::timeout_at(timeout.deadline(), self.conn(to, datacenter, channel)).await;
        Ok(conn.map_err(|_elapsed| CallError::Timeout)??)
    }

    /// What clients that ask this agent for a certificate are told; `None` where they must not ask.
    pub(crate) fn enrollment(&self) -> Option<tls::Enrollment> {
        self.tls.enrollment()
    }

    /// Asks the server at `to` for a certificate, over a connection of its own that shows none. The caller sets the deadline.
    ///
    /// # Errors
    /// Those of the server, or [`RequestError::Transport`].
    pub fn enroll<'a>(
        &'a self,
        to: SocketAddr,
        token: &'a types::SecretToken,
        csr: Str,
    ) -> BoxFuture<'a, Result<Enrolled, RequestError>> {
        Box::pin(async move {
            let request = Request::from(Envelope::new(None, token, Body::Enroll { csr }));
            if let Response::Enrolled(enrolled) = self.call_as_newcomer(to, &request).await? {
                Ok(enrolled)
            } else {
                Err(RequestError::Malformed("certificate expected".into()))
            }
        })
    }

    /// Sends an `auto_config` request to the server at `to`, once that is verified. The caller sets the deadline.
    ///
    /// # Errors
    /// Those of the server, or [`RequestError::Transport`].
    pub fn auto_config(
        &self,
        to: SocketAddr,
        request: AutoConfigRequest,
    ) -> BoxFuture<'_, Result<AutoConfigured, RequestError>> {
        Box::pin(async move {
            let answer = self.call_as_newcomer(to, &Request::AutoConfig(Box::new(request))).await?;
            if let Response::AutoConfig(configured) = answer {
                Ok(*configured)
            } else {
                Err(RequestError::Malformed("settings expected".into()))
            }
        })
    }

    async fn call_as_newcomer(&self, to: SocketAddr, request: &Request) -> Answer {
        let opened = match Conn::connect_to_enroll(&*self.net, &self.tls, self.local, to).await {
            Ok(tunnel) => Conn::start(tunnel, Framing::Whole, &self.tasks, || {}).await,
            Err(e) => Err(e),
        };
        let conn = opened.map_err(|e| RequestError::Transport {
            text: Str::from(format!("failed to connect to {to}: {e}")),
            sent: false,
        })?;
        conn.call(request).await
    }

    /// Sends an opaque raft request. `limit` is the longest time in which neither it nor its response advances.
    ///
    /// # Errors
    /// [`CallError::Timeout`], or [`RequestError::Transport`].
    pub fn call_raft(
        &self,
        to: SocketAddr,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let timeout = IdleTimeout { since: Instant::now(), limit };
            let channel = if request.len() > WHOLE_BYTES_MAX { Channel::RaftBulk } else { Channel::Raft };
            self.conn_within(to, None, channel, timeout).await?.call_raft(request, timeout).await
        })
    }

    /// A request to `to` that began at `since` was not answered in time. If nothing else was heard on its connection, a question
    /// that is answered at once tells whether what carries it is gone without a word; then the connection is closed. A server
    /// that only takes its time keeps it.
    pub fn stalled(&self, to: SocketAddr, since: Instant) {
        let Some(slot) = self.slots.lock().get(&(to, Channel::Requests)).cloned() else { return };
        let Some(conn) = slot.try_lock().ok().and_then(|slot| slot.clone()) else { return };
        if !conn.is_silent_since(since) || !conn.begin_check() {
            return;
        }
        let tunnels = self.tunnels.clone().filter(|t| t.leads_to(to));
        self.tasks.spawn("rpc check", async move {
            let answer = tokio::time::timeout(CHECK_LIMIT, conn.call(&Request::Datacenters)).await;
            conn.end_check();
            if answer.is_err() && conn.is_silent_since(since) {
                conn.close();
                if let Some(tunnels) = tunnels {
                    tunnels.stalled(to);
                }
            }
        });
    }

    /// Closes the connections to a server that is gone.
    pub fn forget(&self, to: SocketAddr) {
        for channel in [Channel::Requests, Channel::Raft, Channel::RaftBulk] {
            if let Some(slot) = self.slots.lock().remove(&(to, channel))
                && let Ok(slot) = slot.try_lock()
                && let Some(conn) = slot.as_ref()
            {
                conn.close();
            }
        }
    }
}
