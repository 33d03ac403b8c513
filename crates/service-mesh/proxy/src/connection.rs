//! Connection setup: protocol inspection, filter chain selection, TLS and access rules.

use crate::{
    client::Client,
    drain::Role,
    network,
    observer::Refusal,
    shared::{Permit, Shared},
    snapshot::{Chain, Listener},
    stream::{Io, Socket, Stream},
    tls,
};
use passthrough::hello::Peek;
use proxy_core::{
    connection::{Connection, looks_like_http},
    format::{Facts, LogLine, Record},
};
use proxy_plan::{self as plan, ClientAuth, Handler, Ports, Str, sni};
use rustls::server::Acceptor;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{io::AsyncReadExt as _, time::timeout};
use tokio_rustls::LazyConfigAcceptor;

/// Maximum length of a request line that the built-in proxy inspects to detect HTTP.
const INSPECTED_BYTES_MAX: usize = 16 << 10;
const TLS_HANDSHAKE: u8 = 22;

pub(crate) async fn serve(
    shared: Arc<Shared>,
    listener: Arc<Listener>,
    io: Io,
    remote: Option<SocketAddr>,
    _permit: Permit,
) {
    let stats = listener.stats.clone();
    let _open = stats.open.hold(u64::MAX);
    let Some((client, chain, socket)) = Box::pin(select(shared, listener, io, remote)).await else { return };
    let (open, edge) = (chain.state().open.clone(), chain.listener.plan.edge);
    let limit = chain.plan().max_connections.or(edge.and_then(|edge| edge.connections));
    let Some(_counted) = open.hold(limit.map_or(u64::MAX, u64::from)) else {
        chain.listener.log_refusal(
            client.shared.common.now(),
            remote,
            &"the listener has too many connections",
        );
        return stats.overflows.increment();
    };
    let mut client = Box::new(client);
    let stream = match chain.plan().tls.as_deref() {
        None => Stream::plain(socket),
        Some(plan) => {
            let limit = edge.map_or(client.shared.common.context.limits.handshake_timeout, |edge| {
                edge.headers_timeout.unwrap_or(Duration::MAX)
            });
            let result = Box::pin(timeout(limit, handshake(&mut client, &chain, plan, socket))).await;
            match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(stream) => {
                    stats.handshakes.increment();
                    stream
                }
                Err(error) => {
                    stats.handshake_errors.increment();
                    return log_failure(&client.shared, &chain.listener, remote, "the TLS handshake", &error);
                }
            }
        }
    };
    // Select the filter chain again, because the configuration may have changed during the handshake.
    drop(chain);
    let changes = client.shared.changes.subscribe();
    let Some(chain) = client.chain(&client.shared.snapshot.load()) else { return };
    if !authorize(&client, &chain) {
        return stream.close(b"").await;
    }
    match chain.plan().handler {
        Handler::Close => {
            chain.listener.log_refusal(client.shared.common.now(), remote, &"its destination is closed");
            client.shared.common.report_refusal(Refusal::Closed);
        }
        Handler::Tcp(_) => Box::pin(crate::tcp::serve(&client, chain, stream, changes)).await,
        Handler::Http(_) => Box::pin(crate::http::serve(*client, chain, stream, changes)).await,
    }
}

fn log_failure(
    shared: &Shared,
    listener: &Listener,
    client: Option<SocketAddr>,
    step: &str,
    error: &io::Error,
) {
    // TCP health checks connect and close immediately, which is not an error.
    if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
        return tracing::debug!(listener = %listener.plan.name, "{step} failed: {error}");
    }
    listener.log_refusal(shared.common.now(), client, &format_args!("{step} failed: {error}"));
}

async fn select(
    shared: Arc<Shared>,
    listener: Arc<Listener>,
    io: Io,
    remote: Option<SocketAddr>,
) -> Option<(Client, Chain, Socket)> {
    let (plan, start_ms) = (&listener.plan, shared.common.context.clock.unix_ms());
    let local = network::destination(&io, plan.original_destination);
    let mut facts = Connection {
        id: shared.common.next_id(),
        listener: plan.name.clone(),
        remote,
        local,
        ..Connection::default()
    };
    let mut socket = Socket::new(io, None);
    let inspects =
        |ports: &Option<Ports>| ports.as_ref().is_some_and(|ports| ports.contains(local.map(|at| at.port())));
    let (tls, http) = (inspects(&plan.inspect_tls), inspects(&plan.inspect_http));
    if tls || http {
        let result = timeout(
            shared.common.context.limits.handshake_timeout,
            inspect(&mut socket, &mut facts, tls, http),
        )
        .await;
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            listener.stats.inspection_errors.increment();
            shared.common.report_refusal(match error.kind() {
                io::ErrorKind::TimedOut => Refusal::HelloTimeout,
                io::ErrorKind::InvalidData => Refusal::MalformedHello,
                _ => Refusal::ClosedBeforeHello,
            });
            log_failure(&shared, &listener, remote, "reading its first bytes", &error);
            return None;
        }
    }
    let Some(chain) = listener.select(&facts) else {
        listener.stats.unmatched.increment();
        let why = format!(
            "no destination matches its address and its SNI, {:?}",
            facts.server_name.as_deref().unwrap_or_default()
        );
        listener.log_refusal(shared.common.now(), remote, &why);
        if let Some(log) = &plan.access_log {
            let record = Record {
                start_ms,
                flags: vec!["NR"],
                details: "filter_chain_not_found",
                ..Record::default()
            };
            let line = LogLine::new(&log.format).write(&Facts::new(
                &facts,
                &record,
                &shared.common.context.hostname,
            ));
            shared.common.logs.push(&log.sink, &line, &shared.common.stats.global);
        }
        return None;
    };
    Some((Client { shared, facts, address: listener.address.clone(), role: Role::of(plan) }, chain, socket))
}

/// Peeks at a connection's first bytes to detect its protocol.
async fn inspect(
    socket: &mut Socket,
    facts: &mut Connection,
    mut tls: bool,
    mut http: bool,
) -> io::Result<()> {
    let (mut seen, mut hello) = (Vec::new(), Peek::new());
    while tls || http {
        let from = seen.len();
        seen.reserve(8 << 10);
        if socket.read_buf(&mut seen).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if tls {
            let new = &seen[from..];
            match hello.push(&new[..new.len().min(hello.room())]) {
                Ok(None) => {}
                Ok(Some(hello)) => {
                    (tls, facts.looks_like_tls, facts.server_name) =
                        (false, true, hello.server_name.map(sni::resolve).map(Str::from));
                }
                Err(passthrough::hello::HelloError::NotTls) => tls = false,
                // Fail the connection: with an unparsable SNI, it must not match any filter chain.
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
        }
        if http
            && let Some(known) =
                looks_like_http(&seen).or((seen.len() >= INSPECTED_BYTES_MAX).then_some(false))
        {
            (http, facts.looks_like_http) = (false, known);
        }
    }
    seen.extend_from_slice(&socket.unread);
    socket.unread = seen.into();
    Ok(())
}

async fn first_byte(socket: &mut Socket) -> io::Result<u8> {
    if socket.unread.is_empty() {
        let mut first = Vec::with_capacity(4 << 10);
        socket.read_buf(&mut first).await?;
        socket.unread = first.into();
    }
    socket.unread.first().copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

async fn handshake(
    client: &mut Client,
    chain: &Chain,
    plan: &plan::ServerTls,
    mut socket: Socket,
) -> io::Result<Stream> {
    // Reject plaintext before rustls sees it. rustls would send a TLS alert, which a plaintext client would mistake for a response.
    if first_byte(&mut socket).await? != TLS_HANDSHAKE {
        return Err(io::Error::other(
            "the client sent plaintext; a transparent proxy does that without an intention",
        ));
    }
    let is_mesh = matches!(plan.clients, ClientAuth::Mesh(_) | ClientAuth::Peer(..));
    socket.may_omit_close_notify = !is_mesh;
    let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
    let secrets = &client.shared.common.secrets;
    let server = chain.state().tls.get(secrets, || tls::Server::new(plan, secrets));
    let server = server.map_err(|why| io::Error::other(why.to_string()))?;
    let config = server.config_for(&start.client_hello());
    let stream = start.into_stream(config).await?;
    let (facts, tls) = (&mut client.facts, stream.get_ref().1);
    facts.looks_like_tls = true;
    facts.server_name = facts
        .server_name
        .take()
        .or_else(|| tls.server_name().map(|name| sni::resolve(name.to_ascii_lowercase()).into()));
    facts.session = Some(Box::new(server.session(plan, tls)));
    if is_mesh && facts.identity().is_none() {
        return Err(io::Error::other("the certificate has no identity in its CA's trust domain"));
    }
    Ok(Stream::tls(stream))
}

fn authorize(client: &Client, chain: &Chain) -> bool {
    let Some(guard) = &chain.plan().access else { return true };
    let (global, allowed) = (&client.shared.common.stats.global, client.is_allowed_by(chain.plan()));
    let decisions =
        if chain.listener.plan.edge.is_some() { &global.listener_access } else { &global.intentions };
    decisions.count(false, allowed);
    guard.dry_run.iter().for_each(|rules| decisions.count(true, rules.allows(client.facts.caller(), None)));
    if !allowed {
        if let Some(caller) = client.facts.identity() {
            tracing::info!(listener = %client.facts.listener, "a connection was refused: {caller} is not allowed");
        }
        let (start_ms, details) =
            (client.shared.common.context.clock.unix_ms(), "rbac_access_denied_matched_policy[none]");
        client.log(chain, &Record { start_ms, details, duration: Some(Duration::ZERO), ..Record::default() });
    }
    allowed
}
