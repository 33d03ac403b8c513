//! Which stream answers a read.

use crate::Service;
use types::{
    DatacenterName, SecretToken,
    query::{Query, QueryOptions, ServiceLookup},
};

/// The longest text in the key of a stream. Reads with longer ones are passed on.
const TEXT_BYTES_MAX: usize = 1024;

/// A listing as one token sees it. The servers filter it, so an agent never holds rows for a caller that may not read them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    /// All rows of a service or key prefix.
    pub(super) listing: Query,
    /// `None` for the agent's own.
    pub(super) datacenter: Option<DatacenterName>,
    pub(super) token: SecretToken,
}

impl Key {
    /// `None` if no listing has what the read needs.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other queries have no changes")]
    pub(super) fn of(rpc: &Service, query: &Query, options: &QueryOptions) -> Option<Self> {
        // Only servers have the coordinates of nodes.
        if !query.has_changes() || !options.near.is_empty() {
            return None;
        }
        // Such a filter costs each read as much wherever it runs, and on a server the operator sees who sends it.
        if options.min_index == 0 && options.filter.as_deref().is_some_and(overload::Request::is_complex) {
            return None;
        }
        let (listing, tenancy, names) = match query {
            // Its listing needs a permission that this read does not.
            Query::ServiceNodes { lookup: ServiceLookup::Connect, .. } => return None,
            Query::ServiceHealth { tenancy, peer, service, lookup, .. }
            | Query::ServiceNodes { tenancy, peer, service, lookup, .. } => {
                let all = Query::ServiceHealth {
                    tenancy: tenancy.clone(),
                    peer: peer.clone(),
                    service: service.clone(),
                    lookup: *lookup,
                    tags: Vec::new(),
                    passing_only: false,
                };
                (all, tenancy, [service.as_str(), peer.as_str()])
            }
            Query::KvList { tenancy, prefix } => (query.clone(), tenancy, [prefix.as_str(), ""]),
            Query::KvKeys { tenancy, prefix, separator } => {
                (query.clone(), tenancy, [prefix.as_str(), separator.as_str()])
            }
            Query::ServiceNames { tenancy } => (query.clone(), tenancy, ["", ""]),
            _ => return None,
        };
        let datacenter = options.datacenter.as_ref().filter(|name| !rpc.is_own(Some(name)));
        let others = [
            tenancy.partition(),
            tenancy.namespace(),
            options.token.expose(),
            datacenter.map_or("", |name| name.as_str()),
        ];
        let is_short = names.iter().chain(&others).all(|text| text.len() <= TEXT_BYTES_MAX);
        is_short.then(|| Self { listing, datacenter: datacenter.cloned(), token: options.token.clone() })
    }

    pub(super) fn lists_keys(&self) -> bool {
        matches!(self.listing, Query::KvList { .. } | Query::KvKeys { .. })
    }
}
