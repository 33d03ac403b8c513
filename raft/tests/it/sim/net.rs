//! The simulated network.

use bytes::Bytes;
use parking_lot::Mutex;
use raft::{Peer, RaftHandle, ServerId, Transport, TransportError};
use rand::{Rng, RngExt};
use runtime::{BoxFuture, Tasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::sleep};

pub struct Net(Mutex<State>);

struct State {
    rng: Box<dyn Rng + Send>,
    up: BTreeMap<ServerId, (u64, RaftHandle, Tasks)>,
    cut: BTreeSet<(ServerId, ServerId)>,
    loss: f64,
    delay_max_ms: u64,
    /// A one-off delay for a request: its receiver, the minimum size that it must have, and the delay.
    late: Option<(ServerId, usize, Duration)>,
    slow: Option<SlowLink>,
}

/// The way to one server, with limited bandwidth.
#[derive(Clone, Copy)]
pub struct SlowLink {
    pub to: ServerId,
    pub bytes_per_second: f64,
    /// The probability that a request fails after it was sent.
    pub loss: f64,
}

impl Net {
    pub fn new(rng: impl Rng + Send + 'static) -> Arc<Self> {
        let state = State {
            rng: Box::new(rng),
            up: BTreeMap::new(),
            cut: BTreeSet::new(),
            loss: 0.0,
            delay_max_ms: 3,
            late: None,
            slow: None,
        };
        Arc::new(Self(Mutex::new(state)))
    }
    pub fn plug(&self, id: ServerId, epoch: u64, handle: RaftHandle, tasks: Tasks) {
        self.0.lock().up.insert(id, (epoch, handle, tasks));
    }
    pub fn unplug(&self, id: ServerId) {
        self.0.lock().up.remove(&id);
    }
    pub fn weather(&self, loss: f64, delay_max_ms: u64) {
        let mut s = self.0.lock();
        s.loss = loss;
        s.delay_max_ms = delay_max_ms;
    }
    pub fn cut(&self, a: ServerId, b: ServerId) {
        self.0.lock().cut.insert((a, b));
    }
    /// Delays the next request to `to` that has at least `bytes`.
    pub fn delay_next(&self, to: ServerId, bytes: usize, delay: Duration) {
        self.0.lock().late = Some((to, bytes, delay));
    }
    pub fn slow_down(&self, link: SlowLink) {
        self.0.lock().slow = Some(link);
    }
    /// Waits while a slow link carries `bytes`, and returns whether they arrive.
    async fn transmit(&self, to: ServerId, bytes: usize) -> bool {
        let Some(link) = self.0.lock().slow.filter(|link| link.to == to) else { return true };
        sleep(Duration::from_secs_f64(bytes as f64 / link.bytes_per_second)).await;
        !self.0.lock().rng.random_bool(link.loss)
    }
    pub fn heal(&self) {
        let mut s = self.0.lock();
        s.slow = None;
        s.cut.clear();
        s.loss = 0.0;
        s.delay_max_ms = 3;
    }
    /// Delay of one message, or `None` if it is lost.
    fn travel(&self) -> Option<Duration> {
        let mut s = self.0.lock();
        let (loss, max) = (s.loss, s.delay_max_ms);
        let delay = Duration::from_micros(s.rng.random_range(100..=max * 1000));
        (!s.rng.random_bool(loss)).then_some(delay)
    }
    fn reach(&self, from: ServerId, to: ServerId) -> Option<(u64, RaftHandle, Tasks)> {
        let s = self.0.lock();
        if s.cut.contains(&(from, to)) { None } else { s.up.get(&to).cloned() }
    }
    fn is_up(&self, id: ServerId, epoch: u64) -> bool {
        self.0.lock().up.get(&id).is_some_and(|(e, ..)| *e == epoch)
    }
}

/// A server's network interface, which stops working after a power failure.
pub struct Interface {
    pub net: Arc<Net>,
    pub me: ServerId,
    pub epoch: u64,
}

impl Transport for Interface {
    fn call(
        &self,
        _: &Peer,
        to: ServerId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let bytes = request.len();
        let exchange = async move {
            let lost = async || {
                sleep(limit).await;
                Err(TransportError::Timeout)
            };
            let Some(there) = self.net.travel() else { return lost().await };
            let late = self.net.0.lock().late.take_if(|(id, bytes, _)| *id == to && request.len() >= *bytes);
            sleep(late.map_or(there, |(.., delay)| delay)).await;
            if !self.net.is_up(self.me, self.epoch) {
                return lost().await;
            }
            let Some((epoch, handle, tasks)) = self.net.reach(self.me, to) else {
                return Err(TransportError::Unreachable("no route".into()));
            };
            let (tx, rx) = oneshot::channel();
            // Serve in a task of the receiver, so that it continues if the sender times out.
            tasks.spawn("serve", async move { drop(tx.send(handle.handle(request).await)) });
            let Ok(answer) = rx.await else { return lost().await };
            let Some(back) = self.net.travel() else { return lost().await };
            sleep(back).await;
            if !self.net.is_up(to, epoch) || self.net.reach(to, self.me).is_none() {
                return lost().await;
            }
            Ok(answer)
        };
        Box::pin(async move {
            // The limit does not count the time in which a request advances.
            if !self.net.transmit(to, bytes).await {
                return Err(TransportError::Unreachable("connection reset".into()));
            }
            tokio::time::timeout(limit, exchange).await.unwrap_or(Err(TransportError::Timeout))
        })
    }
}
