//! The sidecar's DNS proxy. Sends queries in the mesh's domain to the servers, and the rest to the pod's other name servers.

use super::{Sidecar, listen, pod};
use anyhow::{Context as _, Result, anyhow};
use hickory_proto::op::{Message, MessageType, ResponseCode};
use http::{Request, Response, uri::PathAndQuery};
use hyper::body::Incoming;
use k8s_core::sidecar::dns::{ADDRESS, is_in_domain, other_name_servers};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
    time::timeout,
};
use tonic::{
    Status,
    body::Body,
    client::{Grpc, GrpcService},
    codegen::BoxFuture,
};
use tonic_prost::ProstCodec;

/// The maximum number of in-flight UDP queries, counted separately for the mesh domain and for other names. Excess queries fail.
const QUERIES_MAX: usize = 256;
/// The query timeouts for the Consul servers and for each other name server. Resolvers usually give up after 5 s.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(4);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a TCP client may take to send a query or read a response.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_BYTES_MAX: usize = u16::MAX as usize;

/// The values of `hashicorp.consul.dns.Protocol`.
#[derive(Clone, Copy)]
enum Protocol {
    Tcp = 1,
    Udp = 2,
}

#[derive(prost::Message)]
struct QueryRequest {
    #[prost(bytes, tag = "1")]
    msg: Vec<u8>,
    #[prost(int32, tag = "2")]
    protocol: i32,
}

#[derive(prost::Message)]
struct QueryResponse {
    #[prost(bytes, tag = "1")]
    msg: Vec<u8>,
}

struct Resolver {
    sidecar: Arc<Sidecar>,
    domain: String,
    name_servers: Vec<SocketAddr>,
}

struct Query {
    packet: Vec<u8>,
    message: Message,
    protocol: Protocol,
    for_servers: bool,
}

impl Query {
    /// Builds a SERVFAIL response, which makes resolvers try their next name server.
    fn failure(&self) -> Vec<u8> {
        let header = &self.message.metadata;
        let mut response = Message::error_msg(header.id, header.op_code, ResponseCode::ServFail);
        response.add_queries(self.message.queries.iter().cloned());
        response.to_vec().unwrap_or_default()
    }
}

/// Starts the DNS proxy on UDP and TCP, if `dns_domain` is set.
pub(super) async fn start(sidecar: &Arc<Sidecar>) -> Result<()> {
    let Some(domain) = sidecar.pod.settings.dns_domain.clone() else { return Ok(()) };
    let name_servers = other_name_servers(&pod::read("/etc/resolv.conf")?);
    if name_servers.is_empty() {
        tracing::warn!("/etc/resolv.conf has no other name server: only names in {domain} resolve");
    }
    let resolver = Arc::new(Resolver { sidecar: sidecar.clone(), domain, name_servers });
    let (socket, listener) = tokio::try_join!(UdpSocket::bind(ADDRESS), TcpListener::bind(ADDRESS))
        .with_context(|| format!("listening for DNS on {ADDRESS}"))?;
    sidecar.pod.spawn("dns", resolver.clone().serve_udp(Arc::new(socket)));
    listen::spawn(&sidecar.pod, "dns", listener, move |stream| {
        let resolver = resolver.clone();
        Box::pin(async move { drop(resolver.serve_tcp(stream).await) })
    });
    Ok(())
}

impl Resolver {
    async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>) {
        // Limit mesh queries and other queries separately, so that a server outage cannot starve lookups of non-mesh names.
        let slots = [(); 2].map(|()| Arc::new(Semaphore::new(QUERIES_MAX)));
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            let Some(query) = self.parse(buffer[..length].to_vec(), Protocol::Udp) else { continue };
            let Ok(slot) = slots[usize::from(query.for_servers)].clone().try_acquire_owned() else {
                let _ = socket.send_to(&query.failure(), client).await;
                continue;
            };
            let (resolver, socket) = (self.clone(), socket.clone());
            self.sidecar.pod.spawn("dns", async move {
                let _ = socket.send_to(&resolver.resolve(&query).await, client).await;
                drop(slot);
            });
        }
    }

    /// Answers the DNS queries on one TCP connection. Any error closes the connection.
    async fn serve_tcp(&self, mut stream: TcpStream) -> io::Result<()> {
        while let Some(query) =
            self.parse(timeout(TCP_TIMEOUT, read_message(&mut stream)).await??, Protocol::Tcp)
        {
            let response = self.resolve(&query).await;
            timeout(TCP_TIMEOUT, write_message(&mut stream, &response)).await??;
        }
        Ok(())
    }

    /// Parses a DNS packet; `None` if it is not a query.
    fn parse(&self, packet: Vec<u8>, protocol: Protocol) -> Option<Query> {
        let message =
            Message::from_vec(&packet).ok().filter(|m| m.metadata.message_type == MessageType::Query)?;
        let for_servers = is_in_domain(message.queries.first()?.name().iter(), &self.domain);
        Some(Query { packet, message, protocol, for_servers })
    }

    async fn resolve(&self, query: &Query) -> Vec<u8> {
        let response = match query.for_servers {
            true => {
                timeout(SERVERS_TIMEOUT, self.query_servers(query)).await.unwrap_or_else(|e| Err(e.into()))
            }
            false => self.forward(query).await,
        };
        response.unwrap_or_else(|error| {
            tracing::debug!(for_servers = query.for_servers, "a DNS query failed: {error:#}");
            query.failure()
        })
    }

    async fn query_servers(&self, query: &Query) -> Result<Vec<u8>> {
        let settings = &self.sidecar.pod.settings;
        let mut request =
            tonic::Request::new(QueryRequest { msg: query.packet.clone(), protocol: query.protocol as i32 });
        request.metadata_mut().insert("x-consul-namespace", settings.namespace.parse()?);
        request.metadata_mut().insert("x-consul-partition", settings.partition.parse()?);
        let path = PathAndQuery::from_static("/hashicorp.consul.dns.DNSService/Query");
        let mut client =
            Grpc::new(Transport(self.sidecar.clone())).max_decoding_message_size(2 * MESSAGE_BYTES_MAX);
        Ok(client.unary(request, path, ProstCodec::<_, QueryResponse>::default()).await?.into_inner().msg)
    }

    async fn forward(&self, query: &Query) -> Result<Vec<u8>> {
        let mut failure = anyhow!("there is no other name server");
        for &server in &self.name_servers {
            match timeout(FORWARD_TIMEOUT, exchange(server, query)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => failure = anyhow!("{server}: {error}"),
                Err(_) => failure = anyhow!("{server}: timed out"),
            }
        }
        Err(failure)
    }
}

/// Queries a name server over the client's protocol, so that truncation works as it would without the proxy.
async fn exchange(server: SocketAddr, query: &Query) -> io::Result<Vec<u8>> {
    match query.protocol {
        Protocol::Tcp => {
            let mut stream = TcpStream::connect(server).await?;
            write_message(&mut stream, &query.packet).await?;
            read_message(&mut stream).await
        }
        Protocol::Udp => {
            let any: IpAddr =
                if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let socket = UdpSocket::bind((any, 0)).await?;
            socket.connect(server).await?;
            socket.send(&query.packet).await?;
            let mut response = Vec::with_capacity(query.message.max_payload().into());
            socket.recv_buf(&mut response).await?;
            Ok(response)
        }
    }
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

/// A tonic transport that sends calls over the sidecar's gRPC channel, with the pod's ACL token.
struct Transport(Arc<Sidecar>);

impl GrpcService<Body> for Transport {
    type ResponseBody = Incoming;
    type Error = Status;
    type Future = BoxFuture<Response<Incoming>, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let sidecar = self.0.clone();
        Box::pin(async move {
            let response = async { sidecar.channel.send(request, &sidecar.pod.consul.token().await?).await };
            response.await.map_err(|error| Status::unavailable(format!("{error:#}")))
        })
    }
}
