//! Leader-only tasks: the `leader` crate's duties, the CA and federation.

use crate::{base::Base, connections::Connections, convert, requests::Requests, server::Server};
use authority::CaRotation;
use leader::{Leader, MemberEvent};
use membership::Members;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Starts the leader tasks. They are idle while this server is not the leader.
pub(crate) fn start(
    base: &Base,
    connections: &Connections,
    server: &Server,
    requests: &Requests,
    members: &Members,
    member_events: mpsc::Receiver<MemberEvent>,
) {
    let (config, clock) = (base.config.load(), &base.world.clock);
    let (service, consensus, tasks) = (&requests.service, &server.consensus, &base.tasks);
    let (own, members) = (Arc::new(service.as_server()), members.clone());
    Leader::start(
        convert::leader(&config),
        leader::Deps {
            submit: own.clone(),
            query: own.clone(),
            members: Arc::new(members),
            member_events,
            leadership: consensus.terms(&server.hub, tasks),
            membership: consensus.clone(),
            memory: server.pilot.clone(),
            renewals: requests.renewals.clone(),
            readiness: requests.readiness.clone(),
            steady: Arc::new(consensus.raft().clone()),
            clock: clock.clone(),
            seed: base.world.seed,
            tasks: tasks.clone(),
        },
    );
    if let Some(authority) = &requests.authority {
        let leadership = consensus.terms(&server.hub, tasks);
        CaRotation::start(authority.clone(), own.clone(), own.clone(), leadership, tasks);
    }
    federation::start(
        convert::federation(&config),
        federation::Deps {
            submit: own.clone(),
            query: own.clone(),
            datacenters: connections.datacenters.clone(),
            leadership: consensus.terms(&server.hub, tasks),
            clock: clock.clone(),
            seed: base.world.seed,
            tasks: tasks.clone(),
            status: server.replication.clone(),
        },
    );
}
