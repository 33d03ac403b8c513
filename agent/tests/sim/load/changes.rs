//! A workload that maintains client-side replicas by querying for incremental changes.

use super::Application;
use crate::{check::Mark, host::PRIMARY};
use praetor::Agent;
use rand::RngExt;
use rpc::Reader as _;
use types::{
    PeerName, Tenancy,
    changes::{Changes, ChangesQuery, Rows},
    query::{Query, QueryResult, ServiceLookup},
};

pub struct Replica {
    query: ChangesQuery,
    rows: QueryResult,
}

/// Returns two empty replicas of query results: one for the KV keys with a short TTL, and one for the healthy instances of a service.
pub fn replicas(application: usize) -> [Replica; 2] {
    let keys = Query::KvList { tenancy: Tenancy::default(), prefix: "short/".into() };
    let instances = Query::ServiceHealth {
        tenancy: Tenancy::default(),
        peer: PeerName::default(),
        service: format!("api-{}", application % 4).as_str().into(),
        lookup: ServiceLookup::Plain,
        tags: Vec::new(),
        passing_only: true,
    };
    [keys, instances]
        .map(|listing| Replica { query: ChangesQuery::new(listing), rows: QueryResult::Kv(None) })
}

impl Application {
    /// Updates a replica, and checks it against a full listing unless the data has changed in between.
    pub(super) async fn follow_changes(&mut self, agent: &Agent) {
        let (options, journal) = (self.options(PRIMARY), &self.world.journal);
        let Replica { query, rows } = &mut self.replicas[self.rng.random_range(0..2)];
        let request = Query::Changes(Box::new(query.clone()));
        let Ok(response) = agent.service().query(request, options.clone()).await else { return };
        let Changes { epoch, rows: update, .. } = query.interpret(response.result, response.meta.index);
        (query.since, query.epoch) = (response.meta.index, Some(epoch));
        let mark = match update {
            Rows::Full { rows: all, gap } => {
                *rows = all;
                gap.map(|_| Mark::ListedAgain)
            }
            Rows::Delta { changed, deleted } => {
                let mark = (!deleted.is_empty()).then_some(Mark::DeltaVerified);
                rows.apply_delta(changed, deleted).expect("the rows of the listing");
                mark
            }
            Rows::ListAgain(gap) => return journal.fail(format!("no rows despite relist: {gap}")),
        };
        let listing = agent.streams().query(query.listing.clone(), options).await;
        match (listing.ok().filter(|listing| listing.meta.index <= query.since), mark) {
            (Some(listing), _) if listing.result != *rows => {
                journal.fail(format!("the replica of {query:?} differs from its listing"));
            }
            (Some(_), Some(mark)) => journal.mark(mark),
            _ => {}
        }
    }
}
