//! `ConnectCAService`: the mesh's trusted roots, and leaf certificates for clients that keep their own private key.

use crate::{
    context::{Context, REQUEST_BYTES_MAX, Source, token},
    status::{status, unexpected},
};
use prost_types::Timestamp;
use proto::{
    Root, SignRequest, SignResponse, WatchRootsRequest, WatchRootsResponse,
    connect_ca_service_server::{ConnectCaService, ConnectCaServiceServer},
};
use rpc::{Authority as _, Follower, Pace, Reader as _};
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status};
use types::{
    RequestError,
    ca::{CaAnswer, CaRequest, CaRoot},
    entry::RequestArea,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

grpc::include_proto!("hashicorp.consul.connectca");

const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(30),
    gap: Duration::ZERO,
};
/// The start of the year 1 in Unix seconds, which Go clients read as "never".
const NEVER: i64 = -62_135_596_800;

pub(crate) fn service(context: Arc<Context>) -> ConnectCaServiceServer<impl ConnectCaService> {
    ConnectCaServiceServer::new(Ca(context)).max_decoding_message_size(REQUEST_BYTES_MAX)
}

struct Ca(Arc<Context>);

impl Ca {
    async fn has_no_root(&self) -> bool {
        let found = self.0.rpc.as_server().query(Query::CaRoots, QueryOptions::default()).await;
        found.is_ok_and(|found| matches!(found.result, QueryResult::CaRoots(ca) if ca.roots.is_empty()))
    }

    fn require_connect(&self) -> Result<(), Status> {
        if !self.0.connect_enabled {
            return Err(Status::failed_precondition("Connect must be enabled in order to use this endpoint"));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl ConnectCaService for Ca {
    type WatchRootsStream = grpc::ResponseStream<WatchRootsResponse>;

    async fn watch_roots(
        &self,
        request: Request<WatchRootsRequest>,
    ) -> Result<Response<Self::WatchRootsStream>, Status> {
        self.require_connect()?;
        // Use stale reads, so that the stream survives a leader election.
        let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
        self.0
            .stream(
                request,
                RequestArea::ConnectCa,
                Roots(Follower::new(Query::CaRoots, options, PACE, self.0.seed)),
            )
            .await
    }

    async fn sign(&self, request: Request<SignRequest>) -> Result<Response<SignResponse>, Status> {
        self.require_connect()?;
        self.0.admit_write(&request, RequestArea::ConnectCa).await?;
        let token = token(&request)?;
        let csr = request.into_inner().csr;
        if csr.is_empty() {
            return Err(Status::invalid_argument("CSR is required"));
        }
        // No ACL check is needed here: the leader checks the token against the identity in the CSR.
        let signed = self.0.rpc.authority(None, &token, CaRequest::Sign { csr: csr.into() }).await;
        // Return a retryable status if the CA has no root yet. A new secondary datacenter refuses every CSR until it has reached the
        // primary.
        if let Err(RequestError::Refused(reason)) = &signed
            && self.has_no_root().await
        {
            return Err(Status::unavailable(reason.as_str()));
        }
        let CaAnswer::Leaf(leaf) = signed.map_err(status)? else { return Err(unexpected()) };
        Ok(Response::new(SignResponse { cert_pem: leaf.cert_pem.into() }))
    }
}

struct Roots(Follower);

impl Source for Roots {
    type Message = WatchRootsResponse;

    async fn next(&mut self, context: &Context) -> Result<WatchRootsResponse, Status> {
        loop {
            let update = self.0.next(&context.rpc.as_server()).await.map_err(status)?;
            let QueryResult::CaRoots(ca) = update.result else { return Err(unexpected()) };
            // There is no root until the first leader has initialised the CA.
            if !ca.roots.is_empty() {
                return Ok(WatchRootsResponse {
                    active_root_id: ca.active_root_id.into(),
                    trust_domain: ca.trust_domain.into(),
                    roots: ca.roots.into_iter().map(message).collect(),
                });
            }
        }
    }
}

fn message(root: CaRoot) -> Root {
    let seconds = if root.rotated_out_at == 0 { NEVER } else { root.rotated_out_at };
    Root {
        id: root.id.into(),
        name: root.name.into(),
        serial_number: root.serial_number,
        signing_key_id: root.signing_key_id.into(),
        root_cert: root.root_cert.into(),
        intermediate_certs: root.intermediate_certs.into_iter().map(String::from).collect(),
        active: root.active,
        rotated_out_at: Some(Timestamp { seconds, nanos: 0 }),
    }
}
