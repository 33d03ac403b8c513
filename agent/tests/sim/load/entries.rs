//! Checks that no agent ever shows a part of one write of several config entries, in either datacenter.

use super::Application;
use crate::{
    check::Mark,
    host::{PRIMARY, SECONDARY},
};
use praetor::Agent;
use rand::RngExt;
use rpc::Reader as _;
use serde_json::json;
use types::{
    Tenancy,
    command::{Command, EntryChange},
    entry::EntryKind,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

const TOGETHER: [&str; 3] = ["together-a", "together-b", "together-c"];
const KIND: EntryKind = EntryKind::ServiceResolver;

impl Application {
    /// Reads the entries, and then replaces or deletes all of them.
    pub(super) async fn change_entries(&mut self, agent: &Agent) {
        self.read_entries(agent).await;
        let (writer, deletes) = (self.name("e"), self.rng.random_bool(0.2));
        let change = |name: &str| {
            let entry = json!({ "Kind": KIND.as_str(), "Name": name, "Meta": { "writer": writer } });
            match deletes {
                true => EntryChange::Delete {
                    tenancy: Tenancy::default(),
                    kind: KIND,
                    name: name.into(),
                    cas: None,
                },
                false => {
                    EntryChange::Set { entry: api::entry::decode(&entry).expect("a valid entry"), cas: None }
                }
            }
        };
        let _ = self.submit(agent, Command::EntryChanges(TOGETHER.map(change).into())).await;
    }

    async fn read_entries(&mut self, agent: &Agent) {
        let is_far = self.world.shape.secondary_servers > 0 && self.rng.random();
        let options = self.options(if is_far { SECONDARY } else { PRIMARY });
        let options = QueryOptions { consistency: Consistency::Stale, ..options };
        let query = Query::ConfigEntries { tenancy: Tenancy::default(), kind: Some(KIND) };
        let response = agent.service().query(query, options).await;
        let Ok(QueryResult::ConfigEntries(rows)) = response.map(|response| response.result) else { return };
        let rows = rows.iter().filter(|entry| TOGETHER.contains(&entry.name.as_str()));
        match Vec::from_iter(rows.map(|entry| entry.meta.get("writer")))[..] {
            [] => {}
            [a, b, c] if a == b && b == c => {
                self.world.journal.mark(if is_far {
                    Mark::EntriesReplicatedTogether
                } else {
                    Mark::EntriesTogether
                });
            }
            ref writers => self.world.journal.fail(format!("one write of entries is torn: {writers:?}")),
        }
    }
}
