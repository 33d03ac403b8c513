//! The aggregated discovery service (ADS) as a gRPC service.
//!
//! It is not generated, because tonic's decoder keeps a buffer the size of a stream's largest request, and Envoy's first request lists
//! all of its extensions.

use crate::{server::Shared, stream, wire::Message};
use grpc::ReceiveError;
use prost::Message as _;
use proxy_plan::xds::DeltaDiscoveryRequest;
use std::{
    convert::Infallible,
    future::{Ready, ready},
    sync::Arc,
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Bytes, Service, StdError,
        http::{Request, Response},
    },
    server::NamedService,
};
use types::SecretToken;

/// The gRPC path of incremental ADS, the only method that this service implements.
const DELTA_PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// The aggregated discovery service, for a [`grpc::Router`].
#[derive(Clone)]
pub struct Ads(pub(crate) Arc<Shared>);

impl NamedService for Ads {
    const NAME: &'static str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
}

impl<B> Service<Request<B>> for Ads
where
    B: tonic::codegen::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (head, body) = request.into_parts();
        if head.uri.path() != DELTA_PATH {
            return ready(Ok(Status::unimplemented("").into_http()));
        }
        let token = head.headers.get("x-consul-token").and_then(|token| token.to_str().ok());
        let token = SecretToken::new(token.unwrap_or_default());
        let requests = grpc::Receiver::new(Body::new(body));
        ready(Ok(grpc::respond(|sender| stream::serve(self.0.clone(), token, requests, sender))))
    }
}

/// The next request, or `None` once the proxy has closed the stream. Cancel safe: a partial message stays in the receiver.
pub(crate) async fn next_request(requests: &mut grpc::Receiver) -> Result<Option<Box<Message>>, Status> {
    let bytes = requests.next(grpc::MESSAGE_MAX).await.map_err(|error| match error {
        ReceiveError::Status(code, message) => Status::new(code, message),
        ReceiveError::TooLarge(size) => Status::resource_exhausted(format!(
            "the request has {size} bytes, and the limit is {}",
            grpc::MESSAGE_MAX
        )),
        ReceiveError::Transport(why) => Status::internal(why),
    })?;
    let request = bytes.map(DeltaDiscoveryRequest::decode).transpose();
    let request =
        request.map_err(|e| Status::invalid_argument(format!("the request cannot be read: {e}")))?;
    Ok(request.map(|request| Box::new(request.into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[tokio::test]
    async fn a_request_is_decoded_or_refused_with_a_status() {
        let read = async |request: Vec<u8>| {
            // prost encodes a `Vec<u8>` message as field 1, which in a discovery request is `node`.
            let (sender, body) = grpc::channel();
            sender.send(request).await.unwrap();
            drop(sender);
            let mut requests = grpc::Receiver::new(body);
            let first = next_request(&mut requests).await.map_err(|status| status.code())?;
            assert!(next_request(&mut requests).await.unwrap().is_none());
            Ok(first.unwrap().node.unwrap().id)
        };
        assert_eq!(read(b"\x0a\x03web".to_vec()).await, Ok("web".into()));
        assert_eq!(read(b"\x0a\x09web".to_vec()).await, Err(Code::InvalidArgument));
        assert_eq!(read(vec![0; grpc::MESSAGE_MAX]).await, Err(Code::ResourceExhausted));
    }
}
