//! Sends the writes of a busy client agent straight to the leader. Its reads stay on its own server, and so do the writes of other agents,
//! which would only cost the leader a connection each.

use super::Service;
use crate::{
    envelope::{Body, Envelope},
    message::{Request, Response},
};
use std::{net::SocketAddr, sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a confirmed leader is used. An election takes longer, so a new leader gets the writes as soon as through a follower.
const TRUSTED_FOR: Duration = Duration::from_millis(500);
/// The writes in each interval from which an agent is busy.
const BUSY_WRITES: u32 = 8;

impl Service {
    /// The leader, if it should get the first attempt at `envelope`.
    pub(super) fn leader_for(&self, envelope: &Envelope) -> Option<SocketAddr> {
        if !self.is_own(envelope.datacenter.as_deref()) {
            return None;
        }
        if let Some(server) = &self.server {
            // Another follower may be even further behind than this one.
            let is_passed_on = matches!(envelope.body, Body::Query { .. }) && server.consensus.is_stalled();
            return server
                .consensus
                .leadership()
                .leader
                .filter(|_| is_passed_on && self.relay(server).is_none());
        }
        if !matches!(envelope.body, Body::Submit { .. }) {
            return None;
        }
        let route = &self.leader_route;
        if route.writes.fetch_add(1, Relaxed) == BUSY_WRITES {
            route.busy.notify_one();
        }
        route.leader.lock().filter(|(_, until)| Instant::now() < *until).map(|(leader, _)| leader)
    }

    /// Finds the leader while this agent is busy. Never returns.
    pub(super) async fn track_leader(&self) {
        let route = &self.leader_route;
        loop {
            route.busy.notified().await;
            route.writes.store(0, Relaxed);
            sleep(CHECK_INTERVAL).await;
            while route.writes.swap(0, Relaxed) >= BUSY_WRITES {
                let until = Instant::now() + TRUSTED_FOR;
                let leader = timeout(TRUSTED_FOR, self.find_leader()).await.ok().flatten();
                *route.leader.lock() = leader.map(|leader| (leader, until));
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// The leader that this agent's server names, if that answers and agrees.
    async fn find_leader(&self) -> Option<SocketAddr> {
        let named_by = async |server| {
            let answer = self.pool.call(server, None, &Request::Status { datacenter: None }).await;
            if let Ok(Response::Status(status)) = answer { status.leader } else { None }
        };
        let own = self.servers.pick()?;
        let leader =
            named_by(own).await.filter(|leader| *leader != own && self.servers.all().contains(leader))?;
        named_by(leader).await.filter(|named| *named == leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Writer as _,
        service::world::{World, put},
    };
    use types::SecretToken;

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_agent_writes_to_the_leader_and_it_follows_an_election() {
        let world = World::start().await;
        let client = world.client([1, 2, 0]);
        let route_after_writes = async |pause| {
            for flags in 0..100 {
                client.submit(None, &SecretToken::default(), put("k", flags)).await.unwrap();
                sleep(Duration::from_millis(pause)).await;
            }
            client.leader_for(&Envelope::bare(None, Body::submit(put("k", 0), 0)))
        };
        assert_eq!(route_after_writes(100).await, None);
        assert_eq!(route_after_writes(10).await, Some(world.dc1(0).at));
        assert_eq!(client.leader_for(&Envelope::bare(None, Body::Status)), None);
        world.kill(world.dc1(0));
        world.elect("dc1", Some(2));
        sleep(Duration::from_millis(1)).await;
        assert_eq!(route_after_writes(10).await, Some(world.dc1(2).at));
        assert_eq!(client.servers.pick(), Some(world.dc1(1).at));
        assert_eq!(route_after_writes(100).await, None);
    }
}
