//! `ServerDiscoveryService`: streams the live servers, so that clients can fail over without DNS.

use crate::{
    context::{Context, REQUEST_BYTES_MAX, ServerInfo, Source},
    status::status,
};
use proto::{
    Server, WatchServersRequest, WatchServersResponse,
    server_discovery_service_server::{ServerDiscoveryService, ServerDiscoveryServiceServer},
};
use std::sync::Arc;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use types::{RequestError, entry::RequestArea};

grpc::include_proto!("hashicorp.consul.serverdiscovery");

pub(crate) fn service(context: Arc<Context>) -> ServerDiscoveryServiceServer<impl ServerDiscoveryService> {
    ServerDiscoveryServiceServer::new(Discovery(context)).max_decoding_message_size(REQUEST_BYTES_MAX)
}

struct Discovery(Arc<Context>);

#[tonic::async_trait]
impl ServerDiscoveryService for Discovery {
    type WatchServersStream = grpc::ResponseStream<WatchServersResponse>;

    async fn watch_servers(
        &self,
        request: Request<WatchServersRequest>,
    ) -> Result<Response<Self::WatchServersStream>, Status> {
        let mut servers = Servers { list: self.0.servers.clone(), wan: request.get_ref().wan };
        servers.list.mark_changed();
        self.0.stream(request, RequestArea::ServerDiscovery, servers).await
    }
}

struct Servers {
    list: watch::Receiver<Vec<ServerInfo>>,
    wan: bool,
}

impl Source for Servers {
    type Message = WatchServersResponse;

    async fn next(&mut self, _: &Context) -> Result<WatchServersResponse, Status> {
        loop {
            self.list.changed().await.map_err(|_closed| status(RequestError::ShuttingDown))?;
            let list = self.list.borrow_and_update();
            // Never send an empty list (possible before bootstrap), because clients would drop their current server.
            if !list.is_empty() {
                return Ok(WatchServersResponse {
                    servers: list.iter().map(|s| message(s, self.wan)).collect(),
                });
            }
        }
    }
}

fn message(server: &ServerInfo, wan: bool) -> Server {
    let address = if wan { server.wan_address } else { server.lan_address };
    Server { id: server.id.to_string(), address: address.to_string(), version: server.version.to_string() }
}
