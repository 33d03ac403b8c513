//! Connects the public gRPC services to the agent, and keeps the list of servers that they announce.

use crate::{base::Base, server::Server};
use dns_server::DnsServer;
use grpc::Router;
use grpc_api::{Context, ServerInfo};
use membership::{Members, formats::WAN_ADDRESS_TAG};
use peering_driver::Peerings;
use raft::ServerId;
use rand::Rng as _;
use rpc::Service;
use runtime::Tasks;
use std::{net::IpAddr, sync::Arc};
use tokio::sync::watch;
use types::member::{Member, MemberStatus};

/// The agent components that back the public services.
pub(crate) struct Backends<'a> {
    pub(crate) service: &'a Arc<Service>,
    pub(crate) streams: &'a rpc::Streams,
    pub(crate) members: &'a Members,
    /// `None` on a client agent.
    pub(crate) server: Option<&'a Server>,
    /// `None` on a client agent.
    pub(crate) peerings: Option<&'a Arc<Peerings>>,
    pub(crate) dns: DnsServer,
}

pub(crate) fn add(router: Router, base: &Base, backends: Backends<'_>) -> Router {
    let Backends { service, members, server, peerings, dns, .. } = backends;
    let router = grpc_api::with_dns(router, dns);
    let Some(server) = server else { return router };
    let config = base.config.load();
    let router = match peerings {
        Some(peerings) => peerings.route(router),
        None => router,
    };
    let context = Context {
        rpc: service.clone(),
        servers: watch_servers(server, members.clone(), &base.tasks, describe),
        datacenter: config.node.datacenter.0.clone(),
        acls_enabled: config.acl.enabled,
        connect_enabled: config.connect.enabled,
        seed: base.world.seed.fork("grpc").next_u64(),
        shutdown: base.tasks.shutdown().clone(),
    };
    grpc_api::with_server_services(router, context)
}

/// Recomputes the server list once per gossip or Raft change, regardless of how many streams watch the list.
pub(crate) fn watch_servers<T: PartialEq + Send + Sync + 'static>(
    server: &Server,
    members: Members,
    tasks: &Tasks,
    describe: fn(&Member) -> Option<T>,
) -> watch::Receiver<Vec<T>> {
    let (sender, receiver) = watch::channel(Vec::new());
    let (mut raft, shutdown) = (server.consensus.raft().status(), tasks.shutdown().clone());
    let mut lan_changes = members.changes();
    tasks.spawn("server-list", async move {
        loop {
            let peers: Vec<_> =
                raft.borrow_and_update().membership.servers.iter().map(|peer| peer.id).collect();
            let live: Vec<T> = members
                .local()
                .iter()
                .filter(|member| is_live_server(&peers, member))
                .filter_map(describe)
                .collect();
            if *sender.borrow() != live {
                sender.send_replace(live);
            }
            tokio::select! {
                () = shutdown.wait() => return,
                Ok(()) = raft.changed() => {}
                Ok(()) = lan_changes.changed() => {}
            }
        }
    });
    receiver
}

/// Whether `member` is a Raft peer that gossip considers alive.
///
/// The catalog is not used: anyone who can register the `consul` service could otherwise make clients send their tokens to them.
fn is_live_server(peers: &[ServerId], member: &Member) -> bool {
    member.status == MemberStatus::Alive
        && member.server().is_some_and(|server| server.id.parse().is_ok_and(|id| peers.contains(&id)))
}

fn describe(member: &Member) -> Option<ServerInfo> {
    let server = member.server()?;
    Some(ServerInfo {
        lan_address: member.addr.ip(),
        wan_address: wan_address(member),
        version: server.build.split(':').next().unwrap_or_default().into(),
        id: server.id,
    })
}

pub(crate) fn wan_address(member: &Member) -> IpAddr {
    member.tag(WAN_ADDRESS_TAG).parse().unwrap_or(member.addr.ip())
}
