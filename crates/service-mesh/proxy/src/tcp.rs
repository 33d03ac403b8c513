//! Forwards TCP connections and upgraded HTTP connections.

use crate::{
    client::Client,
    common::unless_zero,
    relay::relay,
    shared::{Drain, Shared},
    snapshot::{Chain, ChainStats},
    stats::{Counter, TcpStats},
    stream::{Io, Stream, Transport},
    upstream::{Call, Failure},
};
use gateway::Count;
use proxy_core::format::Record;
use proxy_plan::{Handler, Tcp};
use std::{future::pending, io, time::Duration};
use tokio::{io::AsyncWriteExt as _, sync::watch, time::sleep};

pub(crate) async fn serve(
    client: &Client,
    chain: Chain,
    stream: Stream,
    mut changes: watch::Receiver<Vec<Drain>>,
) {
    let (Handler::Tcp(plan), ChainStats::Tcp(stats)) = (&chain.plan().handler, &chain.state().stats) else {
        return;
    };
    let (shared, stats, lifetime) = (&client.shared, stats.clone(), plan.lifetime);
    let (start, mut record) = (
        shared.common.now(),
        Record { start_ms: shared.common.context.clock.unix_ms(), ..Record::default() },
    );
    stats.connections.increment();
    let upstream = Box::pin(connect(client, plan, &stats, &mut record)).await;
    let is_guarded =
        chain.plan().access.is_some() || chain.plan().tls.is_some() || chain.listener.plan.edge.is_some();
    // A connection may outlive many plans, and keeps one only for its log.
    let logged = chain.log().is_some().then_some(chain);
    if let Some(upstream) = upstream {
        // The application's own connections outlive their listener, and a change of its protocol.
        let is_allowed = || {
            let snapshot = shared.snapshot.load();
            let Some(chain) = client.chain(&snapshot) else {
                return !is_guarded && !client.has_listener(&snapshot);
            };
            match chain.plan().handler {
                Handler::Close => false,
                Handler::Http(_) => !is_guarded,
                Handler::Tcp(_) => client.is_allowed_by(chain.plan()),
            }
        };
        let (received, sent) = (Counter::default(), Counter::default());
        let from_client = |n| [&received, &stats.received].iter().for_each(|bytes| bytes.add(n));
        let to_client = |n| [&sent, &stats.sent].iter().for_each(|bytes| bytes.add(n));
        let [idle, total] =
            [lifetime.idle, lifetime.total].map(|limit| unless_zero(limit.unwrap_or_default()));
        tokio::select! {
            biased;
            () = denied(&mut changes, is_allowed) => {
                let caller = client.facts.identity().unwrap_or("its client");
                tracing::info!(listener = %client.facts.listener, "a connection was closed: {caller} is no longer allowed");
                record.details = "rbac_access_denied_matched_policy[none]";
            }
            // How a connection ends concerns only its ends.
            _ = forward(shared, stream, upstream, [&from_client, &to_client]) => {}
            () = silence(idle, || received.get() + sent.get()) => {
                stats.idle_timeouts.increment();
                record.details = "tcp_session_idle_timeout";
            }
            () = after(total) => {
                stats.expirations.increment();
                record.flag("DT");
            }
        }
        (record.received, record.sent) = (received.get(), sent.get());
    }
    if let Some(chain) = logged {
        record.duration = Some(shared.common.now() - start);
        client.log(&chain, &record);
    }
}

async fn connect(client: &Client, plan: &Tcp, stats: &TcpStats, record: &mut Record) -> Option<Stream> {
    let (shared, name) = (&client.shared, plan.cluster.as_ref().or(client.facts.server_name.as_ref()));
    let cluster = name.and_then(|name| shared.cluster(name, None));
    // A client must not borrow the proxy's certificate by naming a cluster that presents it.
    let Some(cluster) = cluster.filter(|cluster| plan.cluster.is_some() || cluster.passes_through()) else {
        stats.no_route.increment();
        record.flag("NC");
        return None;
    };
    record.cluster = Some(cluster.plan.name.clone());
    let mut call = Call::new(shared, cluster, shared.common.rng());
    call.destination = client.facts.local;
    let connected = call.connect().await;
    (record.attempts, record.host) = (1, call.host().map(|host| host.name.clone()));
    match connected {
        Ok(stream) => {
            record.local = stream.socket().local_address();
            Some(stream)
        }
        Err(failure) => {
            tracing::info!(listener = %client.facts.listener, cluster = record.cluster.as_deref(), "a connection failed: {failure}");
            record.flag(failure.reply().flag);
            record.failure = matches!(failure, Failure::Connect(_)).then(|| failure.to_string());
            None
        }
    }
}

/// Resolves when a change of plans makes `is_allowed` false.
pub(crate) async fn denied(changes: &mut watch::Receiver<Vec<Drain>>, is_allowed: impl Fn() -> bool) {
    while changes.changed().await.is_ok() {
        if !is_allowed() {
            return;
        }
    }
    pending::<()>().await;
}

async fn after(limit: Duration) {
    if limit == Duration::MAX { pending().await } else { Box::pin(sleep(limit)).await }
}

/// Resolves when `progress` has not changed for `limit`, at most a quarter late.
async fn silence(limit: Duration, progress: impl Fn() -> u64) {
    let (mut seen, mut quarters) = (progress(), 0);
    while quarters < 4 {
        after(if limit == Duration::MAX { limit } else { limit / 4 }).await;
        quarters = if std::mem::replace(&mut seen, progress()) == seen { quarters + 1 } else { 0 };
    }
}

/// Forwards both directions until they are closed. Between plain TCP sockets, the kernel moves the bytes.
pub(crate) async fn forward(
    shared: &Shared,
    mut client: Stream,
    mut upstream: Stream,
    counts: [&Count<'_>; 2],
) -> io::Result<()> {
    let [from_client, to_client] = counts;
    pass_unread(&mut client, &mut upstream, from_client).await?;
    pass_unread(&mut upstream, &mut client, to_client).await?;
    if let (Transport::Plain(near), Transport::Plain(far)) = (&client.transport, &upstream.transport)
        && let (Io::Tcp(near), Io::Tcp(to), Some(slot)) = (&near.io, &far.io, &far.slot)
    {
        let sent = |n| {
            from_client(n);
            slot.count(0, n);
        };
        let received = |n| {
            to_client(n);
            slot.count(n, 0);
        };
        return Box::pin(gateway::carry(near, to, &sent, &received, &shared.common.pipes)).await;
    }
    relay(&mut client.into_endpoint(), &mut upstream.into_endpoint(), counts).await
}

/// Passes on the plaintext that was read ahead.
async fn pass_unread(from: &mut Stream, to: &mut Stream, count: &Count<'_>) -> io::Result<()> {
    let mut unread = std::mem::take(&mut from.unread).to_vec();
    if let Transport::Plain(socket) = &mut from.transport {
        unread.extend_from_slice(&std::mem::take(&mut socket.unread));
    }
    if !unread.is_empty() {
        count(unread.len());
        to.write_all(&unread).await?;
        to.flush().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_progress() {
        let start = Instant::now();
        silence(Duration::from_secs(8), || start.elapsed().as_secs().min(20)).await;
        assert_eq!(start.elapsed().as_secs(), 28);
    }
}
