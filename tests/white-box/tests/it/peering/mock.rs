//! A mock dialer that violates the peering protocol.

use super::{agent, datacenter, generate_token, register, wait_imported, wait_state};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use grpc::{Client, Keepalive, ReceiveError, Receiver, Sender};
use harness::cluster::WAIT_TIMEOUT;
use peering::{
    Protocol, code,
    message::{
        EXCHANGE_SECRET, ExchangeRequest, ExchangeResponse, Kind, Message, Open, Payload, Request, SERVICE,
        STREAM_RESOURCES,
    },
    resource::{encode_bundle, encode_service},
    token::Token,
};
use prost::Message as _;
use runtime::{Net as _, TokioNet};
use std::sync::Arc;
use tokio::{net::TcpStream, time::timeout};
use types::record::{CheckServiceNode, Node, NodeService};

async fn call<T: prost::Message + 'static>(
    client: &mut Client,
    method: &str,
    first: T,
) -> Result<(Sender<T>, Receiver), ReceiveError> {
    let (sender, body) = grpc::channel();
    sender.send(first).await.expect("room in the queue");
    Ok((sender, client.call(&format!("http://server/{SERVICE}/{method}"), body).await?))
}

fn code_of<T>(result: Result<T, ReceiveError>) -> Option<i32> {
    if let Err(ReceiveError::Status(code, _)) = result { Some(code as i32) } else { None }
}

fn open(peer_id: &str, secret: &str) -> Message {
    Payload::Open(Open { peer_id: peer_id.into(), stream_secret: secret.into(), remote: None }).into()
}

/// Sends a resource, and returns the message of its NACK, or nothing for an ACK.
async fn offer(
    (sender, receiver): &mut (Sender<Message>, Receiver),
    kind: Kind,
    id: &str,
    value: Bytes,
) -> Result<String> {
    let message = Protocol::new(&Default::default()).send(kind, &id.into(), value);
    sender.send(message).await.map_err(|e| anyhow!("{e:?}"))?;
    loop {
        let bytes = timeout(*WAIT_TIMEOUT, receiver.next(usize::MAX)).await?.map_err(|e| anyhow!("{e:?}"))?;
        match Message::decode(bytes.context("the stream ended")?)?.payload {
            Some(Payload::Request(request)) if !request.nonce.is_empty() => {
                return Ok(request.error.map(|error| error.message).unwrap_or_default());
            }
            Some(Payload::Response(response)) => bail!("{} was sent without a subscription", response.id),
            _ => {}
        }
    }
}

fn web(port: i64) -> Bytes {
    let node = Arc::new(Node { name: "host".into(), address: "192.0.2.1".into(), ..Node::default() });
    let service = Arc::new(NodeService { id: "web".into(), port, ..NodeService::default() });
    let check = Arc::new(types::record::HealthCheck { status: "passing".into(), ..Default::default() });
    encode_service("web", &[CheckServiceNode { node, service, checks: vec![check] }])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_misbehaving_peer_is_refused() -> Result<()> {
    let (cluster, port) = datacenter(1)?;
    let token = Token::decode(&generate_token(&cluster, "mock")?).map_err(|e| anyhow!("{e}"))?;
    register(&cluster, "web", "critical")?;
    let (id, secret) = (token.peer_id.as_str(), token.secret.expose());
    let keepalive = Keepalive { interval: *WAIT_TIMEOUT, timeout: *WAIT_TIMEOUT };
    let client = Client::new(TcpStream::connect((agent(&cluster).ip, port)).await?, keepalive).await;
    let client = &mut client.map_err(|e| anyhow!("{e:?}"))?;

    for (first, expected) in [
        (open(id, ""), code::PERMISSION_DENIED),
        (open(id, secret), code::PERMISSION_DENIED),
        (open("other", secret), code::INVALID_ARGUMENT),
        (open(id, &"x".repeat(5000)), code::RESOURCE_EXHAUSTED),
        (Payload::Heartbeat(()).into(), code::INVALID_ARGUMENT),
    ] {
        let refused = code_of(call(client, STREAM_RESOURCES, first.clone()).await);
        ensure!(refused == Some(expected), "{first:?}: {refused:?}");
    }
    let exchange = |secret: &str| ExchangeRequest { peer_id: id.into(), establishment_secret: secret.into() };
    ensure!(code_of(call(client, EXCHANGE_SECRET, exchange("wrong")).await) == Some(code::PERMISSION_DENIED));
    let (_, mut response) =
        call(client, EXCHANGE_SECRET, exchange(secret)).await.map_err(|e| anyhow!("{e:?}"))?;
    let response =
        ExchangeResponse::decode(response.next(usize::MAX).await.ok().flatten().context("no secret")?)?;
    ensure!(code_of(call(client, EXCHANGE_SECRET, exchange(secret)).await) == Some(code::PERMISSION_DENIED));
    let stream = call(client, STREAM_RESOURCES, open(id, &response.stream_secret)).await;
    let mut stream = stream.map_err(|e| anyhow!("{e:?}"))?;

    // Imported catalog rows do not replace local rows with the same names.
    ensure!(offer(&mut stream, Kind::Service, "web", web(80)).await?.is_empty());
    wait_imported(&cluster, "mock", "web", &["passing"])?;
    let local = agent(&cluster).get("/v1/health/service/web").context("no answer")?;
    ensure!(
        local[0]["Node"]["Address"] == "10.0.0.1" && local[0]["Checks"][0]["Status"] == "critical",
        "{local}"
    );

    let shown = || agent(&cluster).call("GET", "/v1/peering/mock", "").body;
    let nack = offer(&mut stream, Kind::Service, "web", web(70_000)).await?;
    ensure!(
        nack.contains("port 70000 is out of range") && shown().contains("port 70000"),
        "{nack}: {}",
        shown()
    );
    wait_imported(&cluster, "mock", "web", &[])?;
    ensure!(
        offer(&mut stream, Kind::Service, "web", web(81)).await?.is_empty()
            && !shown().contains("port 70000")
    );

    let (_, own_domain) = token.server_name.split_once(".peering.").context("server name")?;
    let bundle = encode_bundle(own_domain, [token.roots[0].as_str()], "default");
    let nack = offer(&mut stream, Kind::TrustBundle, "roots", bundle).await?;
    ensure!(nack.contains("belongs to this cluster"), "{nack}");

    let (sender, mut receiver) = stream;
    let private = Request { url: "type.googleapis.com/acl.Tokens".into(), ..Request::default() };
    sender.send(Payload::Request(private).into()).await.map_err(|e| anyhow!("{e:?}"))?;
    let end = loop {
        match timeout(*WAIT_TIMEOUT, receiver.next(usize::MAX)).await? {
            Ok(Some(_heartbeat)) => {}
            end => break end,
        }
    };
    ensure!(code_of(end) == Some(code::INVALID_ARGUMENT));
    wait_state(&cluster, "mock", "FAILING")?;
    wait_imported(&cluster, "mock", "web", &["passing"])?;
    ensure!(
        !cluster.logs().contains(&response.stream_secret) && cluster.panics().is_empty(),
        "{}",
        cluster.logs()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_peering_server_name_reaches_only_the_peering_service() -> Result<()> {
    let ((cluster, plain_port), (other, _)) = (datacenter(1)?, datacenter(1)?);
    let decode = |cluster| Token::decode(&generate_token(cluster, "mock")?).map_err(|e| anyhow!("{e}"));
    let (token, foreign) = (decode(&cluster)?, decode(&other)?);
    let address = token.addresses[0].parse()?;
    let connect = async |roots| {
        let stream = TokioNet.connect(None, address, *WAIT_TIMEOUT).await?;
        tls::connect_peer(stream, &token.server_name, roots).await
    };
    let refusal = connect(&foreign.roots).await.err().context("another CA was accepted")?;
    ensure!(refusal.to_string().contains("not signed by the peer's CA"), "{refusal}");

    let keepalive = Keepalive { interval: *WAIT_TIMEOUT, timeout: *WAIT_TIMEOUT };
    let health = async |client: &mut Client| {
        let (sender, body) = grpc::channel();
        sender.send(()).await.expect("room in the queue");
        drop(sender);
        code_of(client.call("https://server/grpc.health.v1.Health/Check", body).await)
    };
    let local = Client::new(TcpStream::connect((agent(&cluster).ip, plain_port)).await?, keepalive).await;
    ensure!(health(&mut local.map_err(|e| anyhow!("{e:?}"))?).await.is_none());
    let peer = Client::new(connect(&token.roots).await?, keepalive).await;
    let peer = &mut peer.map_err(|e| anyhow!("{e:?}"))?;
    ensure!(health(peer).await == Some(code::UNIMPLEMENTED));
    let refused = code_of(call(peer, STREAM_RESOURCES, open(&token.peer_id, "wrong")).await);
    ensure!(refused == Some(code::PERMISSION_DENIED), "{refused:?}");
    Ok(())
}
