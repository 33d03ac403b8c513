//! The HTTP connections to one endpoint, and the cluster's limits on requests.

use super::{Cluster, Failure, Slot, host::Host, http1::Http1, http2::Http2};
use crate::common::{Common, unless_zero};
use proxy_plan::{Discovery, defaults};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Idle timeout of connections to the application. Common servers close idle connections after 2 s or more, so the proxy closes first and
/// never sends a request on a connection that the server is closing.
const APPLICATION_IDLE: Duration = Duration::from_secs(1);
/// Default idle timeout of upstream connections, other than HTTP/1 connections to the application. It is shorter than the remote proxy's
/// idle timeout, so that this side closes first.
const IDLE: Duration = Duration::from_secs(300);

/// The state that determines whether a connection may be reused.
pub(super) struct Age {
    epoch: (u64, u64),
    opened: Duration,
    pub(super) used: Duration,
    pub(super) requests: u32,
}

impl Age {
    pub(super) fn new(cluster: &Cluster, common: &Common) -> Self {
        let now = common.now();
        Self { epoch: cluster.epoch(common), opened: now, used: now, requests: 0 }
    }

    fn is_usable(
        &self,
        cluster: &Cluster,
        common: &Common,
        now: Duration,
        default_idle: Option<Duration>,
    ) -> bool {
        let limits = &cluster.plan.pool;
        let is_within = |since: Duration, limit: Option<Duration>| {
            now.saturating_sub(since) < unless_zero(limit.unwrap_or_default())
        };
        self.epoch == cluster.epoch(common)
            && limits.requests.is_none_or(|most| self.requests < most)
            && is_within(self.opened, limits.lifetime.total)
            && default_idle.is_none_or(|idle| is_within(self.used, limits.lifetime.idle.or(Some(idle))))
    }
}

#[derive(Default)]
pub(super) struct Pool {
    /// Idle HTTP/1 connections, most recently used last.
    idle: Vec<Http1>,
    multiplexed: Vec<(Arc<Http2>, Age)>,
}

fn is_reusable(connection: &Http1, cluster: &Cluster, common: &Common, now: Duration) -> bool {
    let idle = if matches!(cluster.plan.discovery, Discovery::Static(_)) { APPLICATION_IDLE } else { IDLE };
    connection.is_ready() && connection.age.is_usable(cluster, common, now, Some(idle))
}

impl Pool {
    pub(super) fn sweep(&mut self, cluster: &Cluster, common: &Common) {
        let now = common.now();
        self.idle.retain(|connection| is_reusable(connection, cluster, common, now));
        self.retire(cluster, common, now);
    }

    /// Drops the HTTP/2 connections that take no more requests. Each closes after its last stream.
    fn retire(&mut self, cluster: &Cluster, common: &Common, now: Duration) {
        self.multiplexed.retain_mut(|(connection, age)| {
            let is_idle = connection.streams.get() == 0;
            age.used = if is_idle { age.used } else { now };
            !connection.is_closed() && age.is_usable(cluster, common, now, is_idle.then_some(IDLE))
        });
    }

    fn take(&mut self, cluster: &Cluster, common: &Common, http2: bool, now: Duration) -> Option<Link> {
        if !http2 {
            let mut newest_first = std::iter::from_fn(|| self.idle.pop());
            return newest_first
                .find(|connection| is_reusable(connection, cluster, common, now))
                .map(Link::Http1);
        }
        self.retire(cluster, common, now);
        let limit = cluster.plan.pool.streams;
        let (connection, age) =
            self.multiplexed.iter_mut().find(|(connection, _)| connection.reserve(limit))?;
        (age.requests, age.used) = (age.requests.saturating_add(1), now);
        Some(Link::Http2(connection.clone()))
    }
}

pub(super) enum Link {
    Http1(Http1),
    Http2(Arc<Http2>),
}

/// The use of a connection by one request. An HTTP/1 connection is closed on drop, unless it was [released](Self::release).
pub(crate) struct Lease {
    cluster: Arc<Cluster>,
    host: Arc<Host>,
    pub(super) link: Option<Link>,
    is_counted: bool,
}

impl Lease {
    /// Takes a pooled connection, opens one, or waits for one. `fresh` bypasses idle HTTP/1 connections.
    pub(super) async fn new(
        common: &Arc<Common>,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        http2: bool,
        fresh: bool,
    ) -> Result<Self, Failure> {
        let (stats, limit) = (&cluster.stats, cluster.breakers().requests.unwrap_or(defaults::BREAKER));
        let link = {
            let mut pool = host.pool.lock();
            if fresh {
                // The caller found a pooled connection closed. Discard the remaining idle connections, which have been idle even longer.
                pool.idle.clear();
            }
            pool.take(cluster, common, http2, common.now())
        };
        let mut lease = Self { cluster: cluster.clone(), host: host.clone(), link, is_counted: false };
        match &lease.link {
            Some(Link::Http2(connection)) if !connection.is_settled() => {
                Box::pin(lease.wait(common, http2)).await?;
            }
            None => Box::pin(lease.wait(common, http2)).await?,
            Some(_) => {}
        }
        if !stats.active.raise_below(limit.into()) {
            stats.pending_overflows.increment();
            lease.release(common);
            return Err(Failure::Overflow);
        }
        lease.is_counted = true;
        stats.requests.increment();
        host.load.total.increment();
        host.load.active.raise();
        Ok(lease)
    }

    async fn wait(&mut self, common: &Arc<Common>, http2: bool) -> Result<(), Failure> {
        let Self { cluster, host, link, .. } = self;
        let limit = cluster.breakers().pending_requests.unwrap_or(defaults::BREAKER);
        let Some(_pending) = cluster.stats.pending.hold(limit.into()) else {
            cluster.stats.pending_overflows.increment();
            return Err(Failure::Overflow);
        };
        let mut is_first = false;
        loop {
            match link {
                Some(Link::Http1(_)) => return Ok(()),
                Some(Link::Http2(connection)) => {
                    connection.established().await?;
                    if is_first || connection.keep_stream().await {
                        return Ok(());
                    }
                    *link = None;
                }
                None => {}
            }
            let mut freed = pin!(host.load.freed.notified());
            freed.as_mut().enable();
            let slot = {
                let mut pool = host.pool.lock();
                *link = pool.take(cluster, common, http2, common.now());
                match link.is_none().then(|| host.slot(cluster, false)).flatten() {
                    Some(slot) if http2 => {
                        let connection = Http2::connect(common, cluster, host, slot);
                        pool.multiplexed
                            .push((connection.clone(), Age { requests: 1, ..Age::new(cluster, common) }));
                        (*link, is_first) = (Some(Link::Http2(connection)), true);
                        // Waiting requests can share the new HTTP/2 connection.
                        host.load.freed.notify_waiters();
                        None
                    }
                    slot => slot,
                }
            };
            match slot {
                Some(slot) => *link = Some(Link::Http1(connect_http1(common, cluster, host, slot).await?)),
                None if link.is_none() => freed.await,
                None => {}
            }
        }
    }

    /// Returns an HTTP/1 connection to the pool after a complete response. If the request is still being sent, the connection is returned
    /// when sending ends.
    pub(crate) fn release(mut self, common: &Arc<Common>) {
        let Some(Link::Http1(mut connection)) = self.link.take_if(|link| matches!(link, Link::Http1(_)))
        else {
            return;
        };
        if connection.is_ready() {
            put(&self.host, common, connection);
        } else if !connection.is_closed() {
            let (host, owner) = (self.host.clone(), common.clone());
            common.spawn("upstream connection", async move {
                if connection.ready().await {
                    put(&host, &owner, connection);
                }
            });
        }
    }
}

fn put(host: &Host, common: &Common, mut connection: Http1) {
    connection.age.used = common.now();
    host.pool.lock().idle.push(connection);
    host.load.freed.notify_one();
}

/// Opens an HTTP/1 connection in a task that outlives a cancelled request, so that outlier detection still gets the result. `slot` bounds
/// the number of such tasks.
async fn connect_http1(
    common: &Arc<Common>,
    cluster: &Arc<Cluster>,
    host: &Arc<Host>,
    slot: Slot,
) -> Result<Http1, Failure> {
    let (sender, receiver) = oneshot::channel();
    let (owner, cluster, host) = (common.clone(), cluster.clone(), host.clone());
    common.spawn("upstream connection", async move {
        match sender.send(Http1::connect(&owner, &cluster, &host, slot).await) {
            Ok(()) => {}
            Err(Ok(mut unused)) => {
                if unused.ready().await {
                    put(&host, &owner, unused);
                }
            }
            Err(Err(failure)) => cluster.observe_abandoned(&owner, &host, &failure),
        }
    });
    receiver.await.unwrap_or(Err(Failure::Reset))
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.is_counted {
            self.cluster.stats.active.lower();
            self.host.load.active.lower();
        }
        if let Some(Link::Http2(connection)) = &self.link {
            connection.streams.lower();
            self.host.load.freed.notify_one();
        }
    }
}
