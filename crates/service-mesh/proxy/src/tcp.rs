//! Forwards TCP connections and upgraded HTTP connections.

use crate::{
    authorizer,
    client::Client,
    common::unless_zero,
    drain::Drain,
    observer::{OpenTunnel, Refusal},
    relay::relay,
    shared::Shared,
    snapshot::{Chain, ChainStats},
    stats::TcpStats,
    stream::{Io, Stream, Transport},
    traffic::{End, Traffic, after},
    upstream::{Call, Failure, SLOW_CONNECT, Tunneled},
    when_woken::when_woken,
};
use passthrough::{Count, hello::fatal_alert};
use proxy_core::{
    format::{Facts, Record},
    reply::Reply,
};
use proxy_plan::{Handler, Tcp};
use std::{convert::Infallible, fmt::Display, future::pending, io, pin::pin, time::Duration};
use tokio::{io::AsyncWriteExt as _, sync::watch};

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
    let (upstream, tunneled) = match Box::pin(connect(client, plan, &stats, &mut record)).await {
        Ok((upstream, tunneled)) => (upstream, tunneled.filter(|_| passes_tls(client, &chain))),
        Err(why) => {
            record.duration = Some(shared.common.now() - start);
            client.log(&chain, &record);
            return Box::pin(refuse(client, &chain, stream, why)).await;
        }
    };
    let counters = shared
        .common
        .context
        .observer
        .as_ref()
        .and_then(|observer| observer.counters(record.cluster.as_ref()?));
    let tunnel = counters.map(OpenTunnel::new);
    log_tunnel(client, &record, "tunnel opens");
    let is_guarded =
        chain.plan().access.is_some() || chain.plan().tls.is_some() || chain.listener.plan.edge.is_some();
    let authorizers = plan.authorizers.clone();
    // A connection may outlive many updates, so retain its chain only if the access log needs it.
    let logged = chain.log().is_some().then_some(chain);
    // This closure rechecks the connection after a configuration update. The application's outbound connections stay open even if their
    // listener is removed or changes its protocol.
    let is_allowed = || {
        let snapshot = shared.snapshot.load();
        let Some(chain) = client.chain(&snapshot) else {
            return !is_guarded && !client.has_listener(&snapshot);
        };
        match &chain.plan().handler {
            Handler::Close => false,
            Handler::Http(_) => !is_guarded,
            Handler::Tcp(now) => {
                now.authorizers.iter().all(|one| authorizers.contains(one))
                    && client.is_allowed_by(chain.plan())
            }
        }
    };
    let traffic = Traffic::new([&stream, &upstream]);
    let from_client = |bytes| {
        traffic.receive(bytes);
        stats.received.add(bytes);
        if let Some(tunnel) = &tunnel {
            tunnel.receive(bytes);
        }
    };
    let to_client = |bytes| {
        traffic.send(bytes);
        stats.sent.add(bytes);
        if let Some(tunnel) = &tunnel {
            tunnel.send(bytes);
        }
    };
    let [idle, total] = [lifetime.idle, lifetime.total].map(|limit| unless_zero(limit.unwrap_or_default()));
    let denial = pin!(denied(&mut changes, is_allowed));
    let exit = pin!(traffic.idle_at_exit(shared, client.role));
    tokio::select! {
        biased;
        () = when_woken(denial) => {
            let caller = client.facts.identity().unwrap_or("its client");
            tracing::info!(listener = %client.facts.listener, "a connection was closed: {caller} is no longer allowed");
            record.details = "rbac_access_denied_matched_policy[none]";
        }
        end = forward(shared, stream, upstream, &traffic, idle, [&from_client, &to_client]) => match end {
            Ok(End::Closed) => {}
            Ok(End::Idle) => {
                stats.idle_timeouts.increment();
                record.details = "tcp_session_idle_timeout";
            }
            Err(_) => record.details = "connection_reset",
        },
        () = when_woken(exit) => record.details = "idle_at_exit",
        never = watch_handshake(shared, tunneled, &traffic) => match never {},
        () = after(total) => {
            stats.expirations.increment();
            record.flag("DT");
        }
    }
    (record.received, record.sent) = (traffic.received.get(), traffic.sent.get());
    log_tunnel(client, &record, "tunnel ended");
    if let Some(chain) = logged {
        record.duration = Some(shared.common.now() - start);
        client.log(&chain, &record);
    }
}

/// Whether a mesh or terminating gateway passes a connection's TLS through.
fn passes_tls(Client { facts, .. }: &Client, chain: &Chain) -> bool {
    chain.listener.plan.direction.is_none() && facts.looks_like_tls && facts.session.is_none()
}

/// Has an endpoint probed that is slow to answer a ClientHello. The client cannot choose another one behind this proxy.
async fn watch_handshake(shared: &Shared, tunneled: Option<Tunneled>, traffic: &Traffic) -> Infallible {
    if let Some(endpoint) = tunneled {
        Box::pin(tokio::time::sleep(SLOW_CONNECT)).await;
        if traffic.sent.get() == 0 {
            endpoint.probe(&shared.common);
        }
    }
    pending().await
}

fn log_tunnel(Client { facts, .. }: &Client, record: &Record, event: &str) {
    let peer = facts.remote.map(tracing::field::display);
    tracing::debug!(
        peer,
        name = facts.server_name.as_deref(),
        backend = record.host.as_deref(),
        details = record.details,
        "{event}"
    );
}

/// Closes a connection that has no upstream. On a TLS passthrough chain, a mesh or terminating gateway first sends a TLS alert.
async fn refuse(client: &Client, chain: &Chain, stream: Stream, why: Refusal) {
    let Client { shared, facts, .. } = client;
    shared.common.report_refusal(why);
    let log = |reason: &dyn Display| chain.listener.log_refusal(shared.common.now(), facts.remote, reason);
    match (why, &facts.server_name) {
        (Refusal::NotTls, _) => log(&"it does not begin with TLS"),
        (Refusal::NoName, _) => log(&"it has no SNI"),
        (Refusal::UnknownName, Some(name)) => log(&format_args!("there is no route for its SNI, {name:?}")),
        _ => {}
    }
    let alert = fatal_alert(why.alert());
    stream.close(if passes_tls(client, chain) { &alert } else { &[] }).await;
}

async fn authorize(client: &Client, plan: &Tcp, record: &Record) -> Result<(), Reply> {
    let common = &client.shared.common;
    let facts = Facts::new(&client.facts, record, &common.context.hostname);
    for plan in &plan.authorizers {
        Box::pin(authorizer::check(&client.shared, plan, &facts, None, &common.stats.global.verdicts))
            .await?;
    }
    Ok(())
}

async fn connect(
    client: &Client,
    plan: &Tcp,
    stats: &TcpStats,
    record: &mut Record,
) -> Result<(Stream, Option<Tunneled>), Refusal> {
    if let Err(denial) = authorize(client, plan, record).await {
        record.flag(denial.flag);
        record.details = denial.details;
        return Err(Refusal::Closed);
    }
    let (shared, name) = (&client.shared, plan.cluster.as_ref().or(client.facts.server_name.as_ref()));
    let cluster = name.and_then(|name| shared.cluster(name, None));
    // Do not let the SNI select a cluster that presents this proxy's certificate. Any client could then assume the proxy's identity.
    let Some(cluster) = cluster.filter(|cluster| plan.cluster.is_some() || cluster.passes_through()) else {
        stats.no_route.increment();
        record.flag("NC");
        return Err(match name {
            Some(_) => Refusal::UnknownName,
            None if client.facts.looks_like_tls => Refusal::NoName,
            None => Refusal::NotTls,
        });
    };
    record.cluster = Some(cluster.plan.name.clone());
    let mut call = Call::new(shared, cluster, shared.common.rng());
    call.destination = client.facts.local;
    let connected = call.connect().await;
    (record.attempts, record.host) = (1, call.host().map(|host| host.name.clone()));
    match connected {
        Ok(stream) => {
            record.local = stream.socket().local_address();
            Ok((stream, call.into_tunneled()))
        }
        Err(failure) => {
            if call.cluster.failures.admits(shared.common.now()) {
                tracing::info!(listener = %client.facts.listener, cluster = record.cluster.as_deref(), "a connection failed: {failure}");
            }
            record.flag(failure.reply().flag);
            record.failure = matches!(failure, Failure::Connect(_)).then(|| failure.to_string());
            Err(match failure {
                Failure::NoHealthyHost => Refusal::NoEndpoint,
                Failure::Overflow => Refusal::Limit,
                _ => Refusal::ConnectFailed,
            })
        }
    }
}

/// Resolves when a configuration update makes `is_allowed` return false.
pub(crate) async fn denied(changes: &mut watch::Receiver<Vec<Drain>>, is_allowed: impl Fn() -> bool) {
    while changes.changed().await.is_ok() {
        if !is_allowed() {
            return;
        }
    }
    pending::<()>().await;
}

/// Forwards both directions until they close or are idle for `idle`. Plain TCP sockets use `splice`.
///
/// On an error or drop, each side with incomplete data gets a reset, so that it cannot mistake a truncated stream for a complete one.
pub(crate) async fn forward(
    shared: &Shared,
    mut client: Stream,
    mut upstream: Stream,
    traffic: &Traffic,
    idle: Duration,
    counts: [&Count<'_>; 2],
) -> io::Result<End> {
    let [from_client, to_client] = counts;
    client.socket().reset_on_close(true);
    upstream.socket().reset_on_close(true);
    pass_unread(&mut client, &mut upstream, from_client).await?;
    pass_unread(&mut upstream, &mut client, to_client).await?;
    if let (Transport::Plain(near), Transport::Plain(far)) = (&client.transport, &upstream.transport)
        && let (Io::Tcp(from), Io::Tcp(to), Some(slot)) = (&near.io, &far.io, &far.slot)
    {
        let sent = |n| {
            from_client(n);
            slot.count(0, n);
        };
        let received = |n| {
            to_client(n);
            slot.count(n, 0);
        };
        let carried = Box::pin(passthrough::carry(from, to, &sent, &received, &shared.common.pipes, || {
            traffic.stalled()
        }));
        let end = traffic.supervise(carried, idle).await?;
        if end == End::Idle && traffic.is_delivered() {
            near.reset_on_close(false);
            far.reset_on_close(false);
        }
        return Ok(end);
    }
    let mut client = client.into_endpoint();
    let mut upstream = upstream.into_endpoint();
    let end = traffic
        .supervise(pin!(relay(&mut client, &mut upstream, counts, || traffic.stalled())), idle)
        .await?;
    if end == End::Idle && traffic.is_delivered() && client.is_flushed() && upstream.is_flushed() {
        client.close_now();
        upstream.close_now();
    }
    Ok(end)
}

/// Writes to `to` the plaintext that is already buffered in `from`.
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
