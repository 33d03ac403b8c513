//! Outbound gRPC calls of the dialing side.

use crate::{
    context::{Context, receive_failure},
    link::Stream,
};
use bytes::Bytes;
use grpc::{Client, Keepalive};
use peering::{
    Failure, addresses, code,
    limits::{MESSAGE_BYTES_MAX, OPEN_BYTES_MAX},
    message::{EXCHANGE_SECRET, ExchangeRequest, ExchangeResponse, Open, Payload, SERVICE, STREAM_RESOURCES},
    token::SECRET_LEN_MAX,
};
use prost::Message as _;
use std::{io, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::{SecretToken, Str, peering::Peering};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout per address, from the DNS lookup to the first response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The dialer's HTTP/2 keepalive. Consul's servers drop a client that pings more often than every 15 s.
const KEEPALIVE: Keepalive =
    Keepalive { interval: Duration::from_secs(30), timeout: Duration::from_secs(10) };
/// How long the dialer retries exchanging the peering token's secret. The limit applies twice: first to dialing only through local mesh
/// gateways, then to dialing all addresses.
const EXCHANGE_WINDOW: Duration = Duration::from_secs(3);
const EXCHANGE_PAUSE: Duration = Duration::from_millis(150);
/// Timeout for exchanging a token's secret for a stream secret. Two exchanges must fit within the timeout of a request to the leader.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(13);

async fn connect(context: &Context, peering: &Peering, address: &str) -> Result<Client, Failure> {
    let unreachable = |e: io::Error| Failure::Network(format!("cannot connect to {address}: {e}"));
    let (host, port) =
        addresses::split(address).ok_or_else(|| unreachable(io::ErrorKind::InvalidInput.into()))?;
    let sockets = runtime::resolver::lookup(host, port).await.map_err(unreachable)?;
    let mut connected = Err(io::ErrorKind::NotFound.into());
    for socket in sockets {
        connected = context.deps.net.connect(None, socket, CONNECT_TIMEOUT).await;
        if connected.is_ok() {
            break;
        }
    }
    let session =
        tls::connect_peer(connected.map_err(unreachable)?, &peering.peer_server_name, &peering.peer_ca_pems);
    let session = session.await.map_err(|refused| match refused {
        tls::Refused::Tls(why) => {
            Failure::Tls(format!("TLS handshake with {address} failed: {}", peering::excerpt(&why)))
        }
        tls::Refused::Io(e) => unreachable(e),
    })?;
    Client::new(session, KEEPALIVE).await.map_err(receive_failure)
}

fn uri(peering: &Peering, method: &str) -> String {
    format!("https://{}/{SERVICE}/{method}", peering.peer_server_name)
}

/// Tries the addresses in order until one succeeds or denies access. Returns the index of the successful address, or else the most
/// informative failure.
async fn first_of<'a, T, F>(
    addresses: &'a [Str],
    attempt: impl Fn(&'a str) -> F,
) -> Result<(usize, T), Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let rank = |failure: &Failure| match failure {
        Failure::Network(_) => 0,
        Failure::Tls(_) => 1,
        _ if failure.is_follower() => 2,
        _ => 3,
    };
    let mut best = Failure::Network("the peer has no address".into());
    for (position, address) in addresses.iter().enumerate() {
        let timed_out = |_| Err(Failure::Network(format!("no response from {address}")));
        match timeout(ATTEMPT_TIMEOUT, attempt(address)).await.unwrap_or_else(timed_out) {
            Ok(value) => return Ok((position, value)),
            Err(denied @ Failure::Peer(code::PERMISSION_DENIED, _)) => return Err(denied),
            Err(failure) if rank(&failure) >= rank(&best) => best = failure,
            Err(_) => {}
        }
    }
    Err(best)
}

/// A stream that the peer has accepted.
pub(crate) struct Opened {
    /// The gRPC client that owns the connection.
    pub client: Client,
    pub stream: Stream,
    /// The acceptor's first message. Its arrival confirms the stream, because `Open` has no explicit acknowledgement.
    pub first_message: Bytes,
    /// Index of the address that succeeded.
    pub position: usize,
}

/// Opens a stream at the first address that leads to the peer's leader.
pub(crate) async fn open_stream(
    context: &Context,
    peering: &Peering,
    secret: &SecretToken,
    addresses: &[Str],
) -> Result<Opened, Failure> {
    let attempt = |address| async move {
        let mut client = connect(context, peering, address).await?;
        let open = Open {
            peer_id: peering.peer_id.to_string(),
            stream_secret: secret.expose().into(),
            remote: Some((&context.remote(&peering.partition)).into()),
        };
        // Queue `Open` before starting the call, because the acceptor sends no response headers until it has read that message.
        let (sender, body) = grpc::channel();
        sender.send(Payload::Open(open).into()).await.map_err(|_closed| Failure::Closed)?;
        let mut receiver =
            client.call(&uri(peering, STREAM_RESOURCES), body).await.map_err(receive_failure)?;
        let first_message =
            receiver.next(MESSAGE_BYTES_MAX).await.map_err(receive_failure)?.ok_or(Failure::Closed)?;
        let stream =
            Stream { sender, receiver, secret: secret.clone(), message_bytes_max: MESSAGE_BYTES_MAX };
        Ok((client, stream, first_message))
    };
    let (position, (client, stream, first_message)) = first_of(addresses, attempt).await?;
    Ok(Opened { client, stream, first_message, position })
}

/// Exchanges a peering token's secret for a stream secret. Local gateways are tried first, with retries while they learn the route to the
/// peer.
pub(crate) async fn exchange(
    context: &Context,
    peering: &Peering,
    secret: &SecretToken,
) -> Result<SecretToken, Failure> {
    let gateways = addresses::local_gateways(&context.store());
    let all = [gateways.as_slice(), peering.dial_addresses()].concat();
    let began = Instant::now();
    let gateways_until = if gateways.is_empty() { began } else { began + EXCHANGE_WINDOW };
    let rounds = async {
        loop {
            let tries_all = Instant::now() >= gateways_until;
            let addresses = if tries_all { &all } else { &gateways };
            match first_of(addresses, |address| exchange_at(context, peering, secret, address)).await {
                Ok((_, secret)) => return Ok(secret),
                Err(denied @ Failure::Peer(code::PERMISSION_DENIED, _)) => return Err(denied),
                Err(failure) if tries_all && Instant::now() >= gateways_until + EXCHANGE_WINDOW => {
                    return Err(failure);
                }
                Err(_) => sleep(EXCHANGE_PAUSE).await,
            }
        }
    };
    timeout(EXCHANGE_TIMEOUT, rounds)
        .await
        .unwrap_or_else(|_| Err(Failure::Network("no response from the peer".into())))
}

async fn exchange_at(
    context: &Context,
    peering: &Peering,
    secret: &SecretToken,
    address: &str,
) -> Result<SecretToken, Failure> {
    let mut client = connect(context, peering, address).await?;
    let (sender, body) = grpc::channel();
    let request = ExchangeRequest {
        peer_id: peering.peer_id.to_string(),
        establishment_secret: secret.expose().into(),
    };
    sender.send(request).await.map_err(|_closed| Failure::Closed)?;
    drop(sender);
    let mut receiver = client.call(&uri(peering, EXCHANGE_SECRET), body).await.map_err(receive_failure)?;
    let response = receiver.next(OPEN_BYTES_MAX).await.map_err(receive_failure)?.ok_or(Failure::Closed)?;
    match ExchangeResponse::decode(response) {
        Ok(ExchangeResponse { stream_secret }) if (1..=SECRET_LEN_MAX).contains(&stream_secret.len()) => {
            Ok(SecretToken::new(stream_secret))
        }
        _ => Err(Failure::Protocol("the peer returned no valid stream secret".into())),
    }
}
