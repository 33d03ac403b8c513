//! Dependencies, rate limiting and authentication shared by the server-only services.

use crate::status::status;
use acl::Caller;
use rpc::{Service, limits};
use runtime::Shutdown;
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tonic::{Request, Response, Status};
use types::{RequestError, SecretToken, Str, entry::RequestArea};

/// Largest request to a public gRPC service other than xDS, in bytes.
pub(crate) const REQUEST_BYTES_MAX: usize = 128 << 10;
/// How often the token of an idle stream is checked again.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A server that clients may connect to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerInfo {
    /// Node ID.
    pub id: Str,
    /// Advertised LAN address.
    pub lan_address: IpAddr,
    /// Advertised WAN address.
    pub wan_address: IpAddr,
    /// The Consul version whose API the server implements.
    pub version: Str,
}

/// The dependencies and settings of the server-only services.
pub struct Context {
    /// The RPC service, which handles reads and writes.
    pub rpc: Arc<Service>,
    /// The live servers of this datacenter.
    pub servers: watch::Receiver<Vec<ServerInfo>>,
    /// This datacenter.
    pub datacenter: Str,
    /// `acl.enabled`.
    pub acls_enabled: bool,
    /// `connect.enabled`.
    pub connect_enabled: bool,
    /// Source of jitter.
    pub seed: u64,
    /// The shutdown signal, which ends all response streams.
    pub shutdown: Shutdown,
}

impl Context {
    /// Counts a read against the limits of its client and `limits.request_limits.read_rate`.
    pub(crate) async fn admit_read<T: Sync>(
        &self,
        request: &Request<T>,
        area: RequestArea,
    ) -> Result<(), Status> {
        admit_client(self.rpc.client_limits(), request, area, false).await?;
        self.rpc.admit(false, Instant::now()).map_err(status)
    }

    /// Counts a write against the limits of its client and `limits.request_limits.write_rate`.
    pub(crate) async fn admit_write<T: Sync>(
        &self,
        request: &Request<T>,
        area: RequestArea,
    ) -> Result<(), Status> {
        admit_client(self.rpc.client_limits(), request, area, true).await?;
        self.rpc.admit(true, Instant::now()).map_err(status)
    }

    /// Resolves a call's ACL token. A call without one is anonymous: the server's default token is never used for remote clients.
    pub(crate) async fn identify(&self, token: &SecretToken) -> Result<Caller, Status> {
        self.rpc.identify(token).await.map_err(status)
    }

    /// Requires a valid, non-anonymous token, regardless of its permissions.
    pub(crate) async fn authenticate(&self, token: &SecretToken) -> Result<(), Status> {
        if self.identify(token).await?.is_anonymous() {
            return Err(Status::unauthenticated(
                "An ACL token must be provided (via the `x-consul-token` metadata field) to call this endpoint",
            ));
        }
        Ok(())
    }

    /// Streams each distinct value of `source` for as long as the request's token is valid.
    pub(crate) async fn stream<R: Sync, S: Source>(
        self: &Arc<Self>,
        request: Request<R>,
        area: RequestArea,
        mut source: S,
    ) -> Result<Response<grpc::ResponseStream<S::Message>>, Status> {
        self.admit_read(&request, area).await?;
        let (context, token) = (self.clone(), token(&request)?);
        context.authenticate(&token).await?;
        Ok(grpc::streaming(|sender| async move {
            let mut last = None;
            loop {
                let message = tokio::select! {
                    message = source.next(&context) => message?,
                    status = context.stream_end(&token) => return Err(status),
                };
                context.authenticate(&token).await?;
                if last.as_ref() != Some(&message) {
                    last = Some(message.clone());
                    sender
                        .send(message)
                        .await
                        .map_err(|_closed| Status::unavailable("the client does not read"))?;
                }
            }
        }))
    }

    /// Waits until the token is no longer valid or the agent shuts down.
    async fn stream_end(&self, token: &SecretToken) -> Status {
        while tokio::time::timeout(TOKEN_CHECK_INTERVAL, self.shutdown.wait()).await.is_err() {
            if let Err(status) = self.authenticate(token).await {
                return status;
            }
        }
        status(RequestError::ShuttingDown)
    }
}

/// Counts a call against the rate limits of its source address and token. A rejection is returned only after a delay.
pub(crate) async fn admit_client<T: Sync>(
    limits: Option<&Arc<limits::ClientLimits>>,
    request: &Request<T>,
    area: RequestArea,
    writes: bool,
) -> Result<(), Status> {
    let Some(limits) = limits.filter(|limits| limits.is_active()) else { return Ok(()) };
    // The listener stores the connection's remote address in the request extensions.
    let address = request.extensions().get::<IpAddr>().copied();
    let source = address.map_or(limits::Source::Local, limits::Source::Connection);
    let token = token(request).unwrap_or_default();
    let admitted = limits.admit(limits::Call { source, area, writes }, Some(&token), Instant::now());
    if admitted.is_err() {
        limits.hold().await;
    }
    admitted.map_err(status)
}

/// Produces the successive messages of a server-streaming gRPC response.
pub(crate) trait Source: Send + 'static {
    type Message: prost::Message + Clone + PartialEq + 'static;

    /// Returns the next value to stream. The first call returns immediately, and later calls wait for a possible change.
    fn next(&mut self, context: &Context) -> impl Future<Output = Result<Self::Message, Status>> + Send;
}

/// A metadata value; empty if it is absent.
pub(crate) fn metadata<'a, T>(request: &'a Request<T>, key: &str) -> Result<&'a str, Status> {
    let Some(value) = request.metadata().get(key) else { return Ok("") };
    value.to_str().map_err(|_invalid| Status::invalid_argument(format!("{key} must be printable ASCII")))
}

pub(crate) fn token<T>(request: &Request<T>) -> Result<SecretToken, Status> {
    metadata(request, "x-consul-token").map(SecretToken::new)
}
