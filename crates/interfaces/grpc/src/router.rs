//! Dispatches calls to tonic services by service name.

use crate::{clients::ClientLimit, codec::correct_size_error, streaming};
use http::{Request, Response};
use http2_server::Incoming;
use overload::{Governor, current};
use runtime::BoxFuture;
use std::{
    collections::BTreeMap, convert::Infallible, future::poll_fn, net::IpAddr, num::NonZeroU32, sync::Arc,
};
use tonic::{Code, Status, body::Body, codegen::Service, server::NamedService};
use types::{SecretToken, Str};

type Handler = dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

type Services = BTreeMap<&'static str, Arc<Handler>>;

/// Routes requests to the gRPC services of one listener. Cheap to clone.
#[derive(Clone, Default)]
pub struct Router {
    services: Arc<Services>,
    /// The services that peered clusters may call.
    for_peers: Arc<Services>,
    /// The remote address of the connection, which services find in the extensions of a request.
    remote: Option<IpAddr>,
    /// Also whether tokens tell callers apart.
    governor: Option<(Arc<Governor>, bool)>,
    pub(crate) clients: Option<Arc<ClientLimit>>,
}

impl Router {
    /// Adds a generated tonic server.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        let handler: Arc<Handler> = Arc::new(move |request| {
            let mut service = service.clone();
            Box::pin(async move {
                let Ok(()) = poll_fn(|cx| service.poll_ready(cx)).await;
                let Ok(response) = service.call(request).await;
                response
            })
        });
        Arc::make_mut(&mut self.services).insert(S::NAME, handler);
        self
    }

    /// Adds a service that peered clusters may also call. Peers present no client certificate, so the service must authenticate each call.
    #[must_use]
    pub fn with_peer_service<S>(self, service: S) -> Self
    where
        S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        let mut router = self.with(service);
        let added = router.services.get(S::NAME).map(|handler| (S::NAME, handler.clone()));
        Arc::make_mut(&mut router.for_peers).extend(added);
        router
    }

    /// Runs each call as a request of `governor`, except those of peered clusters, which have limits of their own.
    #[must_use]
    pub fn governed(self, governor: Arc<Governor>, acls_enabled: bool) -> Self {
        Self { governor: Some((governor, acls_enabled)), ..self }
    }

    /// Limits the connections of each client address, over all listeners that serve a clone of this router. 0 is unlimited.
    #[must_use]
    pub fn limited(self, connections_per_client: u32) -> Self {
        Self { clients: NonZeroU32::new(connections_per_client).map(ClientLimit::new), ..self }
    }

    /// Handles a request. For a streaming call, also returns the task that produces its messages.
    pub(crate) async fn respond(
        &self,
        request: Request<Incoming>,
    ) -> (Response<Body>, Option<BoxFuture<'static, ()>>) {
        let Some((governor, described)) = self.describe(&request) else {
            let mut response = self.call(request).await;
            let task = streaming::attach(&mut response);
            return (response, task);
        };
        let call = async {
            match current::turn_if_costly(0).await {
                Ok(()) => self.call(request).await,
                Err(shed) => Status::resource_exhausted(shed.to_string()).into_http(),
            }
        };
        let mut response = governor.serve(described.clone(), call).await;
        // The cost of opening a stream says nothing about that of its messages.
        let stream = overload::Request { blocks: true, kind: governor.hash(described.kind), ..described };
        let task = streaming::attach(&mut response).map(|task| Box::pin(governor.serve(stream, task)) as _);
        (response, task)
    }

    fn describe(&self, request: &Request<Incoming>) -> Option<(&Arc<Governor>, overload::Request)> {
        let (governor, acls_enabled) = self.governor.as_ref()?;
        let service = request.uri().path().split('/').nth(1).unwrap_or_default();
        if self.for_peers.contains_key(service) {
            return None;
        }
        let route = self.services.get_key_value(service).map_or("grpc", |(name, _)| name);
        let mut described =
            overload::Request::new(self.remote.map(|ip| ip.to_canonical()), Str::new_static(route));
        let token = request.headers().get("x-consul-token").filter(|_| *acls_enabled);
        described.token = SecretToken::new(token.and_then(|token| token.to_str().ok()).unwrap_or_default());
        described.kind = governor.hash((self.remote, request.uri().path(), &described.token));
        Some((governor, described))
    }

    /// Runs the TLS handshake of this router's connection.
    pub(crate) async fn handshake<F: Future>(&self, work: F) -> F::Output {
        match &self.governor {
            Some((governor, _)) => governor.handshake(self.remote, work).await,
            None => work.await,
        }
    }

    pub(crate) fn for_connection(&self, remote: Option<IpAddr>) -> Self {
        Self { remote, ..self.clone() }
    }

    pub(crate) fn restricted_to_peers(self) -> Self {
        Self { services: self.for_peers.clone(), ..self }
    }

    /// Handles a request for `/SERVICE/METHOD`.
    async fn call(&self, mut request: Request<Incoming>) -> Response<Body> {
        if let Some(remote) = self.remote {
            request.extensions_mut().insert(remote);
        }
        let uri = request.uri().clone();
        let unknown = || Status::unimplemented(format!("unknown method {}", uri.path())).into_http();
        let Some(handler) = uri.path().split('/').nth(1).and_then(|name| self.services.get(name)) else {
            return unknown();
        };
        let response = handler(request).await;
        match Status::from_header_map(response.headers()) {
            // Generated servers reject an unknown method with an empty status message, so supply a message.
            Some(status) if status.code() == Code::Unimplemented && status.message().is_empty() => unknown(),
            Some(status) => {
                current::respond(0, status.code() == Code::ResourceExhausted);
                correct_size_error(status).into_http()
            }
            None => response,
        }
    }
}
