//! Applies autopilot's plan to the Raft configuration.

use super::{Duties, Halt};
use crate::{
    autopilot::{
        Action, MembershipView, awaits_voter, mistakes, plan_membership, server_id, unused_version_tag,
    },
    claims::{is_live, without_clones},
    membership::MembershipError,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use types::{
    Str, Tenancy,
    query::{Query, QueryResult},
};

/// Time until the next pass while the datacenter lacks a voter, and a new server is about to take its place.
pub(crate) const VACANCY_INTERVAL: Duration = Duration::from_millis(200);

impl<R> Duties<'_, R> {
    /// Runs one autopilot pass. The pass stops at the first Raft configuration change that fails, unless that change was adding a server.
    pub(crate) async fn autopilot(&mut self) -> Result<(), Halt> {
        let QueryResult::Autopilot(config, _) = self.read(Query::Autopilot).await? else { return Ok(()) };
        let (pool, servers) = (self.members.of_partition(&Tenancy::default()), self.membership.servers());
        let mut pool = without_clones(&pool, &servers).map_or(pool, Arc::new);
        for left in self.members.forgotten_servers() {
            let id = server_id(left.tag("id"));
            if servers.iter().any(|s| Some(s.id) == id) && pool.iter().all(|m| server_id(m.tag("id")) != id) {
                Arc::make_mut(&mut pool).push(left);
            }
        }
        let health = servers.iter().filter_map(|s| Some((s.id, self.membership.health(s.id)?))).collect();
        let mut metadata = BTreeMap::new();
        if !config.redundancy_zone_tag.is_empty() || !config.upgrade_version_tag.is_empty() {
            for server in pool.iter().filter(|m| m.server().is_some()) {
                let meta = self
                    .node_state(&server.tenancy(), &server.name)
                    .await?
                    .node
                    .and_then(|node| node.meta.clone());
                metadata.insert(server.name.clone(), meta.unwrap_or_default());
            }
        }
        let view = MembershipView {
            members: &pool,
            servers: &servers,
            health: &health,
            own_id: self.membership.own_id(),
            datacenter: &self.config.datacenter,
            config: &config,
            bootstrap_expect: self.config.bootstrap_expect,
            metadata: &metadata,
        };
        let mut mistakes = mistakes(&view);
        mistakes.extend(self.memory.with(|stability, now_ms| unused_version_tag(&view, stability, now_ms)));
        for text in mistakes.difference(&self.mistakes) {
            tracing::error!("{text}");
        }
        self.mistakes = mistakes;
        let actions = self.memory.with(|stability, now_ms| plan_membership(&view, stability, now_ms));
        let is_urgent =
            self.memory.with(|stability, now_ms| awaits_voter(&view, &actions, stability, now_ms));
        let not_added = std::mem::take(&mut self.not_added);
        for action in actions {
            let nodes = pool.iter().filter(|m| server_id(m.tag("id")) == Some(action.server()));
            let listed = nodes.max_by_key(|m| is_live(m)).map(|m| m.name.as_str());
            let configured = servers.iter().find(|s| s.id == action.server()).map(|s| s.name.as_str());
            let (name, id) = (listed.or(configured).unwrap_or(""), uuid::Uuid::from_u128(action.server()));
            let before = not_added.get(&action.server());
            if before.is_none() {
                tracing::info!(name, %id, "{action}");
            }
            let done = match action {
                Action::AddLearner(id, addr) => self.membership.add_learner(id, Str::new(name), addr).await,
                Action::Promote(id) => self.membership.promote(id).await,
                Action::Demote(id) => self.membership.demote(id).await,
                Action::Remove(id, _) => self.membership.remove(id).await,
                Action::Transfer(id) => self.membership.transfer(id).await,
            };
            match done {
                Ok(()) if before.is_some() => tracing::info!(name, %id, "{action}"),
                Ok(()) => {}
                Err(MembershipError::NotAdded(error)) => {
                    if before != Some(&error) {
                        tracing::warn!(error, name, %id, "failed to add a server, trying again");
                    }
                    self.not_added.insert(action.server(), error);
                }
                Err(MembershipError::NotLeader) => return Err(Halt::Lost),
                // Do not retry here: the next autopilot pass makes a new plan.
                Err(error) => {
                    tracing::warn!(%error, name, %id, "failed to change the Raft configuration: {action}");
                    return Ok(());
                }
            }
        }
        self.awaits_voter = is_urgent && self.not_added.is_empty();
        Ok(())
    }
}
