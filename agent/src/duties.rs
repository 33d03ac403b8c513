//! Leader-only tasks: the `leader` crate's duties, the CA and federation.

use crate::{base::Base, connections::Connections, convert, requests::Requests, server::Server};
use authority::CaRotation;
use leader::{Leader, MemberEvent};
use membership::Members;
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// How long the leader waits for the gossip port of another server.
const GOSSIP_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens a connection and closes it.
fn reaches_gossip(base: &Base) -> Box<leader::ReachesGossip> {
    let (net, source) = (base.world.net.clone(), base.source());
    Box::new(move |addr| {
        let net = net.clone();
        Box::pin(async move {
            match net.connect(source, addr, GOSSIP_PROBE_TIMEOUT).await {
                Err(error) if platform::process::is_out_of_descriptors(&error) => None,
                connected => Some(connected.is_ok()),
            }
        })
    })
}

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
            reaches_gossip: reaches_gossip(base),
            isolations: base.metrics.counter("leader.gossip_isolated", &[]),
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
    requests.migrating.start(base, server, service);
    let hub = server.hub.clone();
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
        Arc::new(move || hub.load().expected_primary()),
    );
}
