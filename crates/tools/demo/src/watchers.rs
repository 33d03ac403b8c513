//! Sends steady traffic to the bookshop, and notices when that fails or the primary's leader changes.

use crate::{
    bookshop,
    client::{Clients, Failure, Http},
    layout::{self, APPLICATION_PORT, Process, SHOP_GATEWAY},
};
use futures_util::{StreamExt as _, stream, stream::FuturesUnordered};
use runtime::Tasks;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep},
};

const QUEUE: usize = 16;
const LEADER_INTERVAL: Duration = Duration::from_millis(250);
const VISIT_INTERVAL: Duration = Duration::from_millis(50);
const VISITS_MAX: usize = 64;
/// The number of complete pages in a row that ends an outage.
const RECOVERY: u32 = 20;

/// Starts the watchers. Returns their reports.
pub(crate) fn start(leader: Leader, clients: &Clients, tasks: &Tasks) -> mpsc::Receiver<String> {
    let (events, receiver) = mpsc::channel(QUEUE);
    let gateway = clients.at(SHOP_GATEWAY.at(APPLICATION_PORT)).clone();
    tasks.spawn_cancellable("leader", leader.watch(events.clone()));
    tasks.spawn_cancellable("traffic", send_traffic(gateway, events));
    receiver
}

/// Finds the leader among the primary's servers.
#[derive(Clone)]
pub(crate) struct Leader(Vec<(Process, Http)>);

impl Leader {
    pub(crate) fn new(clients: &Clients) -> Self {
        let servers = layout::processes().into_iter().filter(Process::is_primary_server);
        Self(servers.map(|server| (server.clone(), clients.api(&server).clone())).collect())
    }

    /// The name of the server that says that it leads. Its followers would name it for a while after its death.
    pub(crate) async fn find(&self) -> Option<String> {
        let mut answers: FuturesUnordered<_> =
            self.0.iter().map(|(server, api)| name_if_leader(server, api)).collect();
        loop {
            if let Some(name) = answers.next().await? {
                return Some(name);
            }
        }
    }

    async fn watch(self, events: mpsc::Sender<String>) {
        let mut known = self.find().await;
        loop {
            sleep(LEADER_INTERVAL).await;
            let leader = self.find().await;
            if leader != known {
                let event = format!("{} leads dc1", leader.as_deref().unwrap_or("No server"));
                let _stopping = events.send(event).await;
                known = leader;
            }
        }
    }
}

async fn name_if_leader(server: &Process, api: &Http) -> Option<String> {
    let leader = api.json("/v1/status/leader").await.ok()?;
    leader.as_str()?.starts_with(&format!("{}:", server.host.ip())).then(|| server.name.clone())
}

async fn send_traffic(gateway: Http, events: mpsc::Sender<String>) {
    let mut ticks = interval(VISIT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let visits = stream::poll_fn(|cx| ticks.poll_tick(cx).map(Some)).map(|_| bookshop::visit(&gateway));
    let mut visits = pin!(visits.buffer_unordered(VISITS_MAX));
    let mut outage = Outage::default();
    while let Some(visit) = visits.next().await {
        if let Some(event) = outage.record(visit.err()) {
            let _stopping = events.send(event).await;
        }
    }
}

/// Turns the results of visits into one report at the start of an outage, and one at its end.
#[derive(Default)]
struct Outage {
    failed: u64,
    successes_in_a_row: u32,
}

impl Outage {
    fn record(&mut self, failure: Option<Failure>) -> Option<String> {
        if let Some(Failure(reason)) = failure {
            *self = Self { failed: self.failed + 1, successes_in_a_row: 0 };
            return (self.failed == 1).then(|| format!("The bookshop has a problem: {}", reason.trim_end()));
        }
        self.successes_in_a_row = self.successes_in_a_row.saturating_add(1);
        (self.failed > 0 && self.successes_in_a_row == RECOVERY).then(|| {
            format!("The bookshop has recovered. Pages affected: {}", std::mem::take(&mut self.failed))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intermittent_outage_is_reported_at_its_start_and_its_end() {
        let mut outage = Outage::default();
        let results = (0..200).map(|n| [30, 31, 45, 100].contains(&n).then(|| Failure(format!("visit {n}"))));
        assert_eq!(
            results.filter_map(|failure| outage.record(failure)).collect::<Vec<_>>(),
            [
                "The bookshop has a problem: visit 30",
                "The bookshop has recovered. Pages affected: 3",
                "The bookshop has a problem: visit 100",
                "The bookshop has recovered. Pages affected: 1",
            ]
        );
    }
}
