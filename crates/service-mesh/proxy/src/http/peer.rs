//! The state of a client's HTTP connection: its current filter chain, and when it must close.

use super::{exchange::Exchange, tunnel::Tunnel};
use crate::{
    client::Client,
    drain::Drain,
    shared::Shared,
    snapshot::{Chain, Snapshot},
    stats::HttpStats,
};
use http::HeaderValue;
use parking_lot::Mutex;
use proxy_core::admit::Arrival;
use proxy_plan::{Direction, Edge, ForwardCert};
use rand::{SeedableRng as _, rngs::SmallRng};
use std::{
    future::{pending, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::{sync::watch, time::Sleep};

const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// The idle timeout during a drain.
/// It gives an active client time to send one more request, whose response tells it to close the connection.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for receiving a request head at a sidecar.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a busy connection rechecks its deadline, which other tasks can change.
const RECHECK: Duration = Duration::from_secs(60);

pub(super) struct Peer {
    pub(super) client: Client,
    pub(super) stats: Arc<HttpStats>,
    pub(super) edge: Option<Edge>,
    pub(super) direction: Option<Direction>,
    pub(super) activity: Mutex<Activity>,
    /// The cached filter chain, with the generation of the snapshot that it came from.
    chain: Mutex<(u64, Option<Chain>)>,
    /// The cached `x-forwarded-client-cert` element, in its short and full forms.
    certificates: [OnceLock<Option<HeaderValue>>; 2],
    rng: Mutex<SmallRng>,
    /// When the connection started closing.
    closing_since: OnceLock<Duration>,
    /// Whether response data may still be unsent after its exchange has ended.
    pub(super) is_blocked: AtomicBool,
    /// Whether the last operation on an HTTP/1 connection was a read that would block.
    pub(super) awaits_input: AtomicBool,
    /// The WebSocket tunnel, set once a request has upgraded this connection.
    pub(super) tunnel: Mutex<Option<Box<Tunnel>>>,
}

pub(super) struct Activity {
    /// Requests in progress.
    pub(super) open: usize,
    /// When the last request ended.
    pub(super) idle_since: Duration,
    /// The start time of an incomplete HTTP/1 request head.
    pub(super) head_since: Option<Duration>,
    /// The last HTTP/1 request.
    pub(super) current: Weak<Exchange>,
}

impl Peer {
    pub(super) fn new(client: Client, chain: Chain, stats: Arc<HttpStats>) -> Self {
        let (now, plan) = (client.shared.common.now(), &chain.listener.plan);
        // Only a gateway starts the header timeout when it accepts the connection. A sidecar's application may connect long before its
        // first request.
        let head_since = plan.edge.map(|_| now);
        Self {
            stats,
            edge: plan.edge,
            direction: plan.direction,
            activity: Mutex::new(Activity { open: 0, idle_since: now, head_since, current: Weak::new() }),
            chain: Mutex::new((u64::MAX, None)),
            certificates: Default::default(),
            rng: Mutex::new(client.shared.common.rng()),
            closing_since: OnceLock::new(),
            is_blocked: AtomicBool::new(false),
            awaits_input: AtomicBool::new(false),
            tunnel: Mutex::new(None),
            client,
        }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.client.shared
    }

    pub(super) fn rng(&self) -> SmallRng {
        SmallRng::from_rng(&mut *self.rng.lock())
    }

    /// Returns the filter chain for the next request, or `None` if the current configuration no longer serves this connection.
    pub(super) fn chain(&self, snapshot: &Snapshot) -> Option<Chain> {
        let mut known = self.chain.lock();
        if known.0 != snapshot.generation {
            let serves =
                |chain: &Chain| chain.plan().http().is_some() && self.client.is_allowed_by(chain.plan());
            *known = (snapshot.generation, self.client.chain(snapshot).filter(serves));
        }
        known.1.clone()
    }

    pub(super) fn arrival<'a>(&'a self, chain: &'a Chain) -> Option<Arrival<'a>> {
        let (http, connection) = (chain.plan().http()?, &self.client.facts);
        let full = http.forward_cert == ForwardCert::Append;
        let element = || HeaderValue::try_from(connection.forwarded_certificate(full)?).ok();
        let certificate = (http.forward_cert != ForwardCert::Remove)
            .then(|| self.certificates[usize::from(full)].get_or_init(element));
        Some(Arrival {
            http,
            connection,
            edge: self.edge.is_some(),
            certificate: certificate.and_then(Option::as_ref),
        })
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing_since.get().is_some()
    }

    /// Resolves when the client should reconnect: on a drain, or when the configuration no longer serves this connection.
    pub(super) async fn closing(&self, changes: &mut watch::Receiver<Vec<Drain>>) {
        loop {
            let is_drained = changes.borrow_and_update().iter().any(|how| how.covers(self.client.role));
            if is_drained || self.chain(&self.shared().snapshot.load()).is_none() {
                self.closing_since.get_or_init(|| self.shared().common.now());
                return;
            }
            if changes.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// Returns the time at which to close the connection if there is no further activity.
    fn deadline(&self, now: Duration) -> Duration {
        let activity = self.activity.lock();
        let closing = self.closing_since.get().filter(|_| !self.is_blocked.load(Relaxed));
        let (idle_end, recheck) = match closing {
            Some(since) => (activity.idle_since.max(*since) + DRAIN_IDLE_TIMEOUT, DRAIN_IDLE_TIMEOUT),
            None => (activity.idle_since + IDLE_TIMEOUT, RECHECK),
        };
        match (activity.open, activity.head_since) {
            (0, Some(since)) if closing.is_some() && since == activity.idle_since => idle_end,
            (0, Some(since)) => since.saturating_add(
                self.edge.map_or(HEAD_TIMEOUT, |edge| edge.headers_timeout.unwrap_or(IDLE_TIMEOUT)),
            ),
            (0, None) => idle_end,
            _ => {
                let current = activity.current.clone();
                // Release the activity lock first. The upgraded reference below may be the exchange's last, and dropping an exchange takes
                // that lock.
                drop(activity);
                current
                    .upgrade()
                    .map_or(Duration::MAX, |exchange| exchange.response_deadline(now))
                    .min(now + recheck)
            }
        }
    }

    /// Polls for the deadline. The timer is reset only if it would fire too late, so most requests do not touch it.
    pub(super) fn poll_expired(&self, cx: &mut Context<'_>, mut timer: Pin<&mut Sleep>) -> Poll<()> {
        let (shared, now) = (self.shared(), self.shared().common.now());
        let deadline = self.deadline(now);
        if deadline <= now {
            return Poll::Ready(());
        }
        let at = shared.common.instant(deadline);
        if at < timer.deadline() || timer.is_elapsed() {
            timer.as_mut().reset(at);
        }
        if timer.poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    pub(super) fn timer(&self) -> Sleep {
        self.shared().common.sleep_until(Duration::MAX)
    }

    pub(super) async fn expired(&self) {
        let mut timer = pin!(self.timer());
        poll_fn(|cx| self.poll_expired(cx, timer.as_mut())).await;
    }
}

/// Polls the [`Peer::closing`] future unless it has already resolved, and returns whether the connection is closing.
pub(super) fn poll_closing(
    peer: &Peer,
    cx: &mut Context<'_>,
    closing: Pin<&mut (dyn Future<Output = ()> + Send)>,
) -> bool {
    peer.is_closing() || closing.poll(cx).is_ready()
}
