//! Listeners and the connections through them.

use crate::{
    identity::{Identity, uri},
    model::{Caller, Group, LOCAL_ROOTS, Listener, Model, Outgoing, Place},
    relay::{Endpoint, Socket, relay},
};
use parking_lot::Mutex;
use rand::{Rng as _, RngCore as _, SeedableRng as _, rngs::SmallRng};
use runtime::{BoxFuture, RngSeed, Shutdown, Tasks};
use rustls::server::Acceptor;
use rustls_pki_types::ServerName;
use std::{
    collections::BTreeMap, io, net::IpAddr, os::unix::fs::PermissionsExt as _, sync::Arc, time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

/// Connections at a time, all listeners together.
const CONNECTIONS_MAX: u32 = 8192;
/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Instances of a group that are tried for one connection.
const ATTEMPTS: usize = 3;
/// Pause after the system refused another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

enum Bound {
    Port(TcpListener),
    Socket(UnixListener),
}

impl Bound {
    async fn new(at: &Place, mode: Option<u32>) -> io::Result<Self> {
        match at {
            Place::Port(host, port) => Ok(Self::Port(TcpListener::bind((host.as_str(), *port)).await?)),
            Place::Socket(path) => {
                // One that an earlier process left behind answers nobody.
                if UnixStream::connect(path)
                    .await
                    .is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused)
                {
                    tokio::fs::remove_file(path).await?;
                }
                let socket = UnixListener::bind(path)?;
                if let Some(mode) = mode {
                    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
                }
                Ok(Self::Socket(socket))
            }
        }
    }

    /// The next connection, and its client's address.
    async fn accept(&self) -> io::Result<(Socket, Option<IpAddr>)> {
        match self {
            Self::Port(listener) => {
                let (stream, from) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Box::new(stream), Some(from.ip())))
            }
            Self::Socket(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }
}

/// What new connections go by.
struct Now {
    model: Model,
    identity: Option<Arc<Identity>>,
}

/// The proxy.
#[derive(Clone)]
pub(crate) struct Proxy(Arc<Inner>);

struct Inner {
    now: watch::Sender<Arc<Now>>,
    open: Mutex<BTreeMap<String, Shutdown>>,
    tasks: Tasks,
    places: Arc<Semaphore>,
    rng: Mutex<SmallRng>,
}

impl Proxy {
    pub(crate) fn new(tasks: Tasks, seed: RngSeed) -> Self {
        let now = Now { model: Model::default(), identity: None };
        Self(Arc::new(Inner {
            now: watch::Sender::new(Arc::new(now)),
            open: Mutex::default(),
            tasks,
            places: Arc::new(Semaphore::new(CONNECTIONS_MAX as usize)),
            rng: Mutex::new(SmallRng::seed_from_u64(seed.fork("proxy").next_u64())),
        }))
    }

    /// Goes by another configuration from now on. Open connections stay, unless it denies their client. Answers what cannot be
    /// listened on, which the next call tries again.
    pub(crate) async fn apply(&self, model: Model) -> Vec<String> {
        let before = self.0.now.borrow().clone();
        let same = before.model.identity == model.identity;
        let identity = match &model.identity {
            _ if same => before.identity.clone(),
            None => None,
            Some(pems) => match Identity::new(pems) {
                Ok(identity) => Some(Arc::new(identity)),
                Err(why) => {
                    tracing::error!("the certificate cannot be used, the old one goes on: {why}");
                    before.identity.clone()
                }
            },
        };
        let wanted: Vec<(String, Place, Option<u32>)> =
            model.listeners.iter().map(|(name, l)| (name.clone(), l.at.clone(), l.mode)).collect();
        self.0.now.send_replace(Arc::new(Now { model, identity }));
        self.0.open.lock().retain(|name, stop| {
            let keep = wanted.iter().any(|(wanted, ..)| wanted == name);
            if !keep {
                stop.trigger();
            }
            keep
        });
        let mut failed = Vec::new();
        for (name, at, mode) in wanted {
            if self.0.open.lock().contains_key(&name) {
                continue;
            }
            match Bound::new(&at, mode).await {
                Ok(bound) => self.listen(name, bound),
                Err(e) => failed.push(format!("cannot listen for {name}: {e}")),
            }
        }
        failed
    }

    /// Takes no more connections, and waits for those that there are.
    pub(crate) async fn end(&self, patience: Duration) {
        self.0.open.lock().values().for_each(Shutdown::trigger);
        // Whoever is not done by then is cut off.
        let _ = timeout(patience, self.0.places.acquire_many(CONNECTIONS_MAX)).await;
    }

    fn listen(&self, name: String, bound: Bound) {
        let stop = self.0.tasks.shutdown().child();
        self.0.open.lock().insert(name.clone(), stop.clone());
        let this = self.clone();
        self.0.tasks.spawn("listener", async move {
            tokio::select! {
                () = stop.wait() => {}
                () = this.accept(&name, &bound) => {}
            }
        });
    }

    async fn accept(&self, name: &str, bound: &Bound) {
        // Each connection has one of these.
        let open = Arc::new(());
        loop {
            // Without a place callers wait in the kernel's queue.
            let Ok(place) = self.0.places.clone().acquire_owned().await else { return };
            match bound.accept().await {
                Ok((stream, from)) => {
                    let mut updates = self.0.now.subscribe();
                    let now = updates.borrow_and_update().clone();
                    let (this, own) = (self.clone(), open.clone());
                    let most = now.model.listeners.get(name).and_then(|l| l.most);
                    // This one, and the listener's own.
                    if most.is_some_and(|most| Arc::strong_count(&open) - 1 > most) {
                        tracing::debug!(listener = name, "too many connections: one is closed");
                        continue;
                    }
                    let (name, stop) = (name.to_owned(), self.0.tasks.shutdown().clone());
                    self.0.tasks.spawn("connection", async move {
                        let carried = async {
                            let Some(listener) = now.model.listeners.get(&name) else { return };
                            let met = Box::pin(meet(&now, listener, stream, from, &this.0.rng)).await;
                            // A connection may outlive many configurations, and keeps none of them.
                            drop(now);
                            match met {
                                Ok((mut inside, mut outside, caller)) => tokio::select! {
                                    biased;
                                    uri = denied(&mut updates, &name, caller) => {
                                        tracing::info!(listener = name, "a connection was closed: {uri} is no longer allowed");
                                    }
                                    // How a connection ends is its owners' affair.
                                    _ = relay(&mut inside, &mut outside) => {}
                                },
                                Err(why) => {
                                    tracing::info!(listener = name, "a connection was refused: {why}");
                                }
                            }
                        };
                        tokio::select! {
                            () = stop.wait() => {}
                            () = carried => {}
                        }
                        drop((place, own));
                    });
                }
                Err(e) => {
                    tracing::warn!(listener = name, error = %e, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Waits for a configuration that denies the client of an open connection, and returns its identity. The application's own
/// connections have no `caller` and are never denied.
async fn denied(updates: &mut watch::Receiver<Arc<Now>>, listener: &str, caller: Option<Caller>) -> String {
    if let Some(caller) = caller {
        while updates.changed().await.is_ok() {
            let now = updates.borrow_and_update().clone();
            if !now.model.listeners.get(listener).is_some_and(|listener| listener.allows(&caller)) {
                return caller.uri;
            }
        }
    }
    std::future::pending().await
}

/// Lets a caller in, and finds the other side for it.
async fn meet(
    now: &Now,
    listener: &Listener,
    stream: Socket,
    from: Option<IpAddr>,
    rng: &Mutex<SmallRng>,
) -> Result<(Endpoint, Endpoint, Option<Caller>), String> {
    let (inside, caller) = match &listener.rules {
        None => (Endpoint::plain(stream), None),
        Some(_) => {
            let identity = now.identity.as_ref().ok_or("there is no certificate yet")?;
            let session = timeout(HANDSHAKE, admit(identity, listener, stream, from)).await;
            let (inside, caller) = session.map_err(|_elapsed| "no handshake in time")??;
            (inside, Some(caller))
        }
    };
    Ok((inside, connect(now, &listener.to, rng).await?, caller))
}

/// Authenticates and authorizes a client from the mesh. Its SNI selects the roots and rules of a peer, or else the local ones.
async fn admit(
    identity: &Identity,
    listener: &Listener,
    stream: Socket,
    from: Option<IpAddr>,
) -> Result<(Endpoint, Caller), String> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await.map_err(|e| e.to_string())?;
    let sni = start.client_hello().server_name().map(str::to_owned);
    let roots = listener.chain_of(sni.as_deref()).map_or(LOCAL_ROOTS, |peer| &peer.roots);
    let config = identity.server(roots, listener.params)?;
    let session = start.into_stream(config).await.map_err(|e| e.to_string())?;
    let uri = uri(session.get_ref().1.peer_certificates()).ok_or("the caller has no identity")?;
    let caller = Caller { uri, address: from, sni, roots: roots.to_owned() };
    if !listener.allows(&caller) {
        return Err(format!("{} may not come in", caller.uri));
    }
    Ok((Endpoint::tls(session.into_inner()), caller))
}

/// Connects to an instance of the first group that has one which answers.
async fn connect(now: &Now, groups: &[Group], rng: &Mutex<SmallRng>) -> Result<Endpoint, String> {
    let mut last = "nobody is there".to_owned();
    for group in groups {
        let mut left = group.instances.clone();
        for _ in 0..ATTEMPTS {
            let Some((place, _)) = draw(&mut left, |sum| rng.lock().random_range(0..sum)) else { break };
            let attempt = match &group.tls {
                None => Box::pin(async { plain(&place).await.map(Endpoint::plain) }) as BoxFuture<'_, _>,
                Some(wanted) => Box::pin(secure(now, &place, wanted)),
            };
            match timeout(group.patience, attempt).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(e)) => last = format!("{}: {place:?}: {e}", group.name),
                Err(_elapsed) => last = format!("{}: {place:?} does not answer", group.name),
            }
        }
    }
    Err(last)
}

/// Takes an instance out, heavier ones more often; `random` is below its argument.
fn draw(left: &mut Vec<(Place, u32)>, random: impl FnOnce(u32) -> u32) -> Option<(Place, u32)> {
    let sum: u32 = left.iter().fold(0, |sum, (_, weight)| sum.saturating_add(*weight));
    if sum == 0 {
        return None;
    }
    let mut at = random(sum);
    let found = left.iter().position(|(_, weight)| match at.checked_sub(*weight) {
        Some(rest) => {
            at = rest;
            false
        }
        None => true,
    });
    found.map(|i| left.swap_remove(i))
}

fn plain(place: &Place) -> BoxFuture<'_, io::Result<Socket>> {
    Box::pin(async move {
        Ok(match place {
            Place::Port(host, port) => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                stream.set_nodelay(true)?;
                Box::new(stream) as Socket
            }
            Place::Socket(path) => Box::new(UnixStream::connect(path).await?),
        })
    })
}

async fn secure(now: &Now, place: &Place, wanted: &Outgoing) -> io::Result<Endpoint> {
    let identity = now.identity.as_ref().ok_or_else(|| io::Error::other("there is no certificate yet"))?;
    let config = identity.client(wanted).map_err(io::Error::other)?;
    let name = ServerName::try_from(wanted.server_name.clone()).map_err(io::Error::other)?;
    let stream = plain(place).await?;
    Ok(Endpoint::tls(TlsConnector::from(config).connect(name, stream).await?.into_inner()))
}

#[cfg(test)]
mod connection_tests;
#[cfg(test)]
mod peer_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavier_instances_are_drawn_more_often() {
        let all = || vec![(Place::Port("a".into(), 1), 1), (Place::Port("b".into(), 1), 3)];
        let drawn = |n: u32| draw(&mut all(), |sum| n % sum).map(|(_, weight)| weight);
        assert_eq!([0, 1, 2, 3].map(drawn), [Some(1), Some(3), Some(3), Some(3)]);
        let mut left = all();
        assert!(draw(&mut left, |_| 0).is_some() && draw(&mut left, |_| 0).is_some());
        assert_eq!(draw(&mut left, |_| 0), None);
    }
}
