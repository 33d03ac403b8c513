//! Network coordinate updates: each agent sends its coordinate to the servers, which write the updates in batches.

use crate::base::Base;
use membership::{GossipPools, Members};
use parking_lot::Mutex;
use rpc::{Datacenters, Service, Writer as _, message::DeskRequest};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use types::{
    SecretToken, Str,
    command::Command,
    coordinate::{CoordinateRow, DatacenterCoordinates},
    member::{Member, MemberStatus},
};

/// Target rate of updates per second, across all agents of a datacenter.
const RATE_TARGET: f64 = 64.0;
/// Minimum interval between two network coordinate updates from the same agent.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// How long a server buffers updates before writing them.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum rows per Raft command.
const BATCH: usize = 128;
/// Maximum buffered rows. Excess updates are dropped, since agents resend them periodically.
const PENDING_MAX: usize = 5 * BATCH;

/// Network coordinate updates that have been received but not yet written to Raft.
#[derive(Default)]
pub struct Gathered(Mutex<BTreeMap<(Str, Str, Str), CoordinateRow>>);

impl Gathered {
    /// Buffers a row, replacing any earlier row of the same node.
    pub(crate) fn add(&self, row: CoordinateRow) {
        let key = (Str::new(row.tenancy.partition()), row.node.folded(), row.segment.clone());
        let mut rows = self.0.lock();
        if rows.len() < PENDING_MAX || rows.contains_key(&key) {
            rows.insert(key, row);
        } else {
            tracing::debug!(node = %row.node, "too many coordinate updates, one is dropped");
        }
    }

    fn take(&self) -> Vec<CoordinateRow> {
        std::mem::take(&mut *self.0.lock()).into_values().collect()
    }
}

/// WAN coordinates of the servers by datacenter: the local one first, then by distance.
pub(crate) fn wan(gossip: &GossipPools, datacenters: &Datacenters) -> Vec<DatacenterCoordinates> {
    let mut by_datacenter: BTreeMap<Str, Vec<_>> = BTreeMap::new();
    if let Some(pool) = &gossip.wan {
        let members = pool.members();
        let dc_of: BTreeMap<&Str, Str> = members
            .iter()
            .filter(|m| m.status == MemberStatus::Alive)
            .filter_map(|m| Some((&m.name, Member::server(m)?.datacenter.folded())))
            .collect();
        for (name, coordinate) in pool.coordinates() {
            let Some(dc) = dc_of.get(&name) else { continue };
            let suffix = format!(".{dc}");
            let node = name.strip_suffix(suffix.as_str()).unwrap_or(&name);
            by_datacenter.entry(dc.clone()).or_default().push((Str::new(node), coordinate));
        }
    }
    let order = datacenters.by_distance();
    order
        .into_iter()
        .map(|dc| {
            let servers = by_datacenter.remove(&dc.folded()).unwrap_or_default();
            DatacenterCoordinates { datacenter: dc.0, servers }
        })
        .collect()
}

fn interval(members: usize) -> Duration {
    INTERVAL_MIN.max(Duration::from_secs_f64(members as f64 / RATE_TARGET))
}

/// Starts sending coordinate updates and, on a server, batching them.
pub(crate) fn start(base: &Arc<Base>, gossip: &GossipPools, gathered: Arc<Gathered>, service: &Arc<Service>) {
    let members = gossip.members.clone();
    if members.pool().coordinate().is_none() {
        return;
    }
    let mut jitter = base.world.seed.fork("coordinate updates");
    let (task_base, task_service, stop) = (base.clone(), service.clone(), base.tasks.shutdown().clone());
    base.tasks.spawn("coordinate updates", async move {
        let mut first = true;
        loop {
            let every = interval(members.all().len());
            let random = every.mul_f64(rand::RngExt::random_range(&mut jitter, 0.0..1.0));
            // Send the first update early, with jitter.
            let wait = if std::mem::take(&mut first) { random / 2 } else { every + random };
            if !stop.sleep(wait).await {
                return;
            }
            send(&task_base, &members, &task_service).await;
        }
    });
    if base.config.load().server {
        let (service, stop) = (service.clone(), base.tasks.shutdown().clone());
        base.tasks.spawn("coordinate batches", async move {
            while stop.sleep(FLUSH_INTERVAL).await {
                write(&gathered, &service).await;
            }
        });
    }
}

async fn send(base: &Base, members: &Members, service: &Service) {
    let Some(coordinate) = members.pool().coordinate() else { return };
    let own = base.config.load().node.clone();
    let row = CoordinateRow { node: own.name, tenancy: own.tenancy, coordinate, ..CoordinateRow::default() };
    let token = base.tokens.agent();
    if let Err(error) = service.desk(None, &token, DeskRequest::Coordinate(row)).await {
        tracing::debug!(%error, "failed to send the coordinate update");
    }
}

async fn write(gathered: &Gathered, service: &Arc<Service>) {
    for batch in gathered.take().chunks(BATCH) {
        let command = Command::CoordinateUpdates(batch.to_vec());
        if let Err(error) = service.as_server().submit(None, &SecretToken::default(), command).await {
            tracing::debug!(%error, rows = batch.len(), "failed to write coordinate updates; agents will resend them");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_shared_and_the_buffer_is_bounded() {
        assert_eq!(interval(3), Duration::from_secs(15));
        assert_eq!(interval(6400), Duration::from_secs(100));
        let gathered = Gathered::default();
        for i in 0..2000 {
            let row = |n: &str| CoordinateRow { node: n.into(), ..CoordinateRow::default() };
            gathered.add(row(&format!("n{i}")));
            gathered.add(row("N0"));
        }
        assert_eq!(gathered.take().len(), PENDING_MAX);
        assert!(gathered.take().is_empty());
    }
}
