//! Keeps a listening socket for each listener, and accepts its connections.

use crate::{
    connection, drain::Role, network::Bound, observer::Refusal, shared::Shared, snapshot::Listener,
    stream::Io,
};
use parking_lot::Mutex;
use platform::socket::Socket;
use proxy_plan::{Address, Str};
use runtime::Shutdown;
use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{oneshot, watch};

/// Delay after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum backlogged connections that a closing listener still accepts.
const LAST_CONNECTIONS: usize = 4096;

/// A listener that could not be bound.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot listen for {listener}: {why}")]
pub struct BindError {
    /// The listener's name.
    pub listener: Str,
    /// The reason.
    pub why: String,
}

struct Open {
    address: Address,
    dual_stack: bool,
    stop: Shutdown,
    /// The listening sockets. The references are weak, because the accept tasks own the sockets.
    sockets: Vec<Weak<Bound>>,
    /// One receiver per listening socket, which resolves when that socket has closed.
    closed: Vec<oneshot::Receiver<()>>,
}

#[derive(Default)]
pub(crate) struct Sockets {
    /// The open sockets, by address.
    open: Mutex<BTreeMap<Str, Open>>,
    /// The number of listeners that could not be bound.
    pub(crate) unbound: watch::Sender<usize>,
    /// The snapshot generation and drain count at the last [`Self::reconcile`]. The lock also serializes calls to that method.
    reconciled: tokio::sync::Mutex<(u64, usize)>,
}

impl Sockets {
    pub(crate) fn is_bound(&self, address: &str) -> bool {
        self.open.lock().contains_key(address)
    }

    pub(crate) fn unbound(&self) -> usize {
        *self.unbound.borrow()
    }

    pub(crate) fn duplicate(&self) -> io::Result<Vec<Socket>> {
        let open = self.open.lock();
        let sockets = open.values().flat_map(|open| &open.sockets).filter_map(Weak::upgrade);
        sockets.map(|bound| bound.duplicate()).collect()
    }

    /// Closes the sockets that no listener needs, and binds the missing ones.
    pub(crate) async fn reconcile(&self, shared: &Arc<Shared>) -> Vec<BindError> {
        let mut reconciled = self.reconciled.lock().await;
        let (snapshot, drains) = (shared.snapshot.load_full(), shared.changes.borrow().clone());
        if *reconciled == (snapshot.generation, drains.len()) && self.unbound() == 0 {
            return Vec::new();
        }
        let accepts =
            |one: &Listener| !drains.iter().any(|how| how.stop_accepting && how.covers(Role::of(&one.plan)));
        let is_obsolete = |address: &Str, open: &mut Open| {
            let listener = snapshot.by_address.get(address).filter(|listener| accepts(listener));
            listener
                .is_none_or(|one| one.plan.address != open.address || one.plan.dual_stack != open.dual_stack)
        };
        let obsolete: Vec<_> = self.open.lock().extract_if(.., is_obsolete).map(|(_, open)| open).collect();
        obsolete.iter().for_each(|open| open.stop.trigger());
        for closed in obsolete.into_iter().flat_map(|open| open.closed) {
            let _ = closed.await;
        }
        let mut errors = Vec::new();
        for listener in snapshot.listeners.values().filter(|listener| accepts(listener)) {
            let bound = match snapshot.by_address.get(&listener.address) {
                Some(owner) if !Arc::ptr_eq(owner, listener) => Err(io::ErrorKind::AddrInUse.into()),
                _ if self.is_bound(&listener.address) => continue,
                _ => open(shared, listener),
            };
            match bound {
                Ok(open) => drop(self.open.lock().insert(listener.address.clone(), open)),
                Err(e) => errors.push(BindError { listener: listener.plan.name.clone(), why: e.to_string() }),
            }
        }
        *reconciled = (snapshot.generation, drains.len());
        self.unbound.send_replace(errors.len());
        errors
    }
}

fn open(shared: &Arc<Shared>, listener: &Listener) -> io::Result<Open> {
    if listener.plan.original_destination {
        platform::Feature::TransparentProxy.require()?;
    }
    let _workers = shared.common.context.workers.enter();
    let context = &shared.common.context;
    let address = listener.plan.address.clone();
    let dual_stack = listener.plan.dual_stack;
    let mut sockets = vec![Arc::new(Bound::new(context, &address, false)?)];
    if let Address::Tcp(host, port) = &address
        && let Some(ip) = host.parse::<Ipv4Addr>().ok().filter(|_| dual_stack)
    {
        let host = if ip.is_loopback() { "::1" } else { "::" };
        match Bound::new(context, &Address::Tcp(host.into(), *port), true) {
            Ok(bound) => sockets.push(Arc::new(bound)),
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!("cannot listen on [{host}]:{port}: {e}");
            }
            Err(error) => tracing::debug!(%error, "the host has no IPv6"),
        }
    }
    let stop = Shutdown::new();
    let handles = sockets.iter().map(Arc::downgrade).collect();
    let closed = sockets.into_iter().map(|bound| {
        let (done, closed) = oneshot::channel();
        let task = accept(shared.clone(), listener.address.clone(), bound, stop.clone(), done);
        shared.common.spawn("listener", task);
        closed
    });
    Ok(Open { closed: closed.collect(), sockets: handles, address, dual_stack, stop })
}

async fn accept(
    shared: Arc<Shared>,
    address: Str,
    bound: Arc<Bound>,
    stop: Shutdown,
    done: oneshot::Sender<()>,
) {
    let serve = |(io, from): (Io, Option<SocketAddr>)| {
        let Some(listener) = shared.snapshot.load().by_address.get(&address).cloned() else { return };
        listener.stats.connections.increment();
        match shared.admit(Role::of(&listener.plan), from) {
            Ok(permit) => {
                shared
                    .common
                    .spawn("connection", connection::serve(shared.clone(), listener, io, from, permit));
            }
            Err(why) => {
                shared.common.report_refusal(why);
                let subject = if why == Refusal::SourceLimit { "its source address" } else { "the proxy" };
                listener.stats.overflows.increment();
                listener.log_refusal(
                    shared.common.now(),
                    from,
                    &format_args!("{subject} has too many connections"),
                );
            }
        }
    };
    let mut is_failing = false;
    loop {
        tokio::select! {
            () = stop.wait() => break,
            accepted = bound.accept(&shared.common.liveness) => match accepted {
                Ok(accepted) => {
                    is_failing = false;
                    serve(accepted);
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(%address, %error, "cannot accept a connection");
                    }
                    Box::pin(tokio::time::sleep(ACCEPT_PAUSE)).await;
                }
            },
        }
    }
    // Accept the backlogged connections, which closing the socket would reset.
    std::iter::from_fn(|| bound.accept_queued(&shared.common.liveness))
        .take(LAST_CONNECTIONS)
        .for_each(serve);
    drop((bound, done));
}
