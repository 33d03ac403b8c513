//! Wires cluster peering into a server agent.

use crate::{base::Base, grpc_services, server::Server};
use authority::PeeringLeaf;
use membership::Members;
use peering_driver::{Config, Deps, Peerings};
use rpc::Service;
use std::{net::SocketAddr, sync::Arc};
use types::{SecretToken, Str, member::Member};

#[derive(Debug)]
struct Certificate(Arc<PeeringLeaf>);

impl tls::PeeringCertificate for Certificate {
    fn current(&self) -> Result<(Str, SecretToken), tls::PeeringCertificateError> {
        self.0.current()
    }
}

/// Accepts connections from cluster peers, and runs the peering streams while this server is the leader.
pub(crate) fn start(
    base: &Base,
    server: &Server,
    service: &Arc<Service>,
    members: &Members,
) -> Arc<Peerings> {
    let (config, world) = (base.config.load(), &base.world);
    if config.connect.peering_enabled {
        let leaf = Arc::new(PeeringLeaf::new(
            config.node.datacenter.clone(),
            server.hub.clone(),
            world.clock.clone(),
            world.seed,
        ));
        if config.connect.enabled {
            leaf.clone().start(Arc::new(service.as_server()), &base.tasks);
        }
        base.tls.accept_peers(Box::new(Certificate(leaf)));
    }
    let rpc = service.clone();
    Peerings::start(
        Config {
            datacenter: config.node.datacenter.0.clone(),
            locality: config.node.locality.clone(),
            enabled: config.connect.peering_enabled,
            connect_enabled: config.connect.enabled,
        },
        Deps {
            writer: Arc::new(service.as_server()),
            hub: server.hub.clone(),
            leadership: server.consensus.terms(&server.hub, &base.tasks),
            leader: Arc::new(move |request| {
                let rpc = rpc.clone();
                Box::pin(async move { rpc.peering(rpc.server_token(), request).await })
            }),
            servers: grpc_services::watch_servers(server, members.clone(), &base.tasks, peering_address),
            net: world.net.clone(),
            clock: world.clock.clone(),
            seed: world.seed,
            tasks: base.tasks.clone(),
            metrics: base.metrics.clone(),
        },
    )
}

/// The address at which peers dial a server.
fn peering_address(member: &Member) -> Option<Str> {
    let port = member.tag("grpc_tls_port").parse().ok()?;
    Some(SocketAddr::new(grpc_services::wan_address(member), port).to_string().into())
}
