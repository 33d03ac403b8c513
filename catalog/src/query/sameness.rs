//! Lookups that fail over among the members of a sameness group.

use super::run_query;
use crate::{
    directory::topics::topics_of,
    store::Store,
    topic::{TableTopic, Topic},
};
use service_config::{Entries, View, sameness};
use smallvec::SmallVec;
use types::{
    PeerName, Str, Tenancy,
    entry::{ConfigEntry, EntryKind},
    query::{GroupLookup, Query, QueryResult},
    record::{CheckServiceNode, status},
};

/// Kinds of config entries that determine which sameness group members a lookup reads.
const MEMBER_KINDS: [EntryKind; 2] = [EntryKind::SamenessGroup, EntryKind::ExportedServices];

/// The tenancy and peer under which a group member's instances are stored.
pub(crate) type Member = (Tenancy, PeerName);

/// The topics that a sameness group lookup can depend on, whichever members the group has.
pub(crate) fn topics() -> SmallVec<Topic, 2> {
    let gateways = [EntryKind::TerminatingGateway, EntryKind::IngressGateway, EntryKind::ServiceDefaults];
    let kinds = MEMBER_KINDS.into_iter().chain(gateways).map(Topic::EveryConfigKind);
    kinds.chain([Topic::Addresses, TableTopic::Checks.into()]).collect()
}

impl Store {
    /// The distinct group members that offer a service to `tenancy`, in order. Other partitions must export the service.
    pub(crate) fn members(&self, tenancy: &Tenancy, group: &ConfigEntry, service: &str) -> Vec<Member> {
        let members = sameness::members(group).into_iter().map(|member| match member {
            sameness::Member::Partition(name) => (tenancy.named(&name, ""), PeerName::default()),
            sameness::Member::Peer(name) => (tenancy.clone(), PeerName::new(&name)),
        });
        let offers = |owner: &Tenancy| {
            owner == tenancy || self.is_exported_to_partition(owner, service, tenancy.partition())
        };
        members.filter(|(owner, _)| offers(owner)).collect()
    }

    pub(crate) fn sameness_group(&self, tenancy: &Tenancy, name: &str) -> Option<&ConfigEntry> {
        self.entries.entry(&tenancy.node_scope(), EntryKind::SamenessGroup, name).filter(|_| !name.is_empty())
    }

    /// Whether a lookup in `tenancy` that finds nothing goes on in other members of a sameness group.
    pub fn fails_over_by_default(&self, tenancy: &Tenancy) -> bool {
        View::new(&*self.entries, tenancy).default_group().is_some()
    }

    fn member_queries(&self, lookup: &GroupLookup) -> Vec<Query> {
        let (tenancy, view) = (&lookup.tenancy, View::new(&*self.entries, &lookup.tenancy));
        let members = |group: Option<&ConfigEntry>| group.map(|g| self.members(tenancy, g, &lookup.service));
        let members = if lookup.group.is_empty() {
            let local = (tenancy.clone(), PeerName::default());
            let others = members(view.default_group()).into_iter().flatten().filter(|m| *m != local);
            std::iter::once(local.clone()).chain(others).collect()
        } else {
            members(self.sameness_group(tenancy, &lookup.group)).unwrap_or_default()
        };
        members.into_iter().map(|(tenancy, peer)| lookup.at(tenancy, peer)).collect()
    }

    /// The topics that a blocking lookup must watch, given the current state.
    pub(crate) fn group_topics(&self, lookup: &GroupLookup) -> SmallVec<Topic, 2> {
        let rows = self.member_queries(lookup).into_iter().flat_map(|query| topics_of(&query, false));
        rows.chain(MEMBER_KINDS.map(Topic::EveryConfigKind)).collect()
    }

    pub(crate) fn read_group(&self, lookup: &GroupLookup, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
        let healthy =
            |row: &CheckServiceNode| row.checks.iter().all(|check| check.status != status::CRITICAL);
        let mut found = Vec::new();
        for query in self.member_queries(lookup) {
            let QueryResult::ServiceHealth(rows) = run_query(self, &query, node_meta).0 else { continue };
            if rows.iter().any(healthy) {
                found = rows;
                break;
            }
            if found.is_empty() {
                found = rows;
            }
        }
        (QueryResult::ServiceHealth(found), self.newest(&self.group_topics(lookup)))
    }
}
