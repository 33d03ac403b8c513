//! Answers DNS lookups of services that do not exist, from one stream of the names that do.
//!
//! That stream keeps names that have gone. Such a name gets a stream of its own, like any other.

use super::{Streams, asking::Read, is_stale_and_immediate, key::Key, stream::Answered};
use crate::{
    blocking::Found,
    ports::{Reader, Version},
};
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    PeerName, RequestError, ServiceName,
    query::{Query, QueryOptions, QueryResponse, QueryResult, ServiceLookup},
};

pub(super) struct DnsReader(pub(super) Streams);

/// A lookup that the names may decide.
struct Lookup<'a> {
    names: Key,
    service: &'a ServiceName,
    /// For a lookup in the default sameness group, the local one. The servers send names only while those two are the same.
    local: Option<Query>,
}

impl Lookup<'_> {
    fn is_absent(&self, names: &Answered) -> bool {
        matches!(&names.listing.all.result, QueryResult::Services(names) if !names.contains_key(&self.service.folded()))
    }
}

fn absence(names: &Answered) -> QueryResponse {
    let Found { index, filtered, rights, .. } = *names.listing.all;
    let nothing = Found { result: QueryResult::ServiceHealth(Vec::new()), index, filtered, rights, bytes: 0 };
    names.response(Arc::new(nothing)).into_owned()
}

impl DnsReader {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the names decide no other query")]
    fn lookup<'a>(&self, query: &'a Query, options: &QueryOptions) -> Option<Lookup<'a>> {
        if !is_stale_and_immediate(options) || options.datacenter.is_some() || !self.0.forwards(options) {
            return None;
        }
        let (tenancy, service, local) = match query {
            Query::ServiceHealth { tenancy, peer, service, lookup: ServiceLookup::Plain, .. }
                if peer.is_local() =>
            {
                (tenancy, service, None)
            }
            Query::GroupHealth(lookup)
                if lookup.group.is_empty() && lookup.lookup == ServiceLookup::Plain =>
            {
                (
                    &lookup.tenancy,
                    &lookup.service,
                    Some(lookup.at(lookup.tenancy.clone(), PeerName::default())),
                )
            }
            _ => return None,
        };
        Some(Lookup {
            names: self.0.key(&Query::ServiceNames { tenancy: tenancy.clone() }, options)?,
            service,
            local,
        })
    }

    async fn ask(&self, query: Query, options: QueryOptions) -> Result<QueryResponse, RequestError> {
        let streams = &self.0;
        let Some(lookup) = self.lookup(&query, &options) else { return streams.query(query, options).await };
        let own = streams.key(lookup.local.as_ref().unwrap_or(&query), &options);
        // The default group is asked after a lookup has found nothing. The second time, that starts the stream of names.
        let stream = if lookup.local.is_some() {
            let stream = streams.join(&lookup.names, false);
            streams.0.table.mark_asked(&lookup.names);
            stream
        } else {
            streams
                .0
                .table
                .get(&lookup.names)
                .filter(|_| own.as_ref().is_none_or(|own| streams.0.table.get(own).is_none()))
        };
        let Some(stream) = stream else { return streams.query(query, options).await };
        let query = match Read::new(&streams.0, &stream, &lookup.names.listing, &options).current(None).await
        {
            Ok(names) if lookup.is_absent(&names) => return Ok(absence(&names)),
            Ok(_) => lookup.local.unwrap_or(query),
            Err(Some(error)) if error.is_transient() => return Err(error),
            Err(_) => return streams.query(query, options).await,
        };
        let response = streams.query(query, options).await;
        // The name is known, so it may be followed even if this lookup has found nothing.
        own.iter().for_each(|own| streams.0.table.mark_asked(own));
        response
    }
}

impl Reader for DnsReader {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        Box::pin(self.ask(query, options))
    }

    fn forwards(&self, options: &QueryOptions) -> bool {
        self.0.forwards(options)
    }

    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        self.0.query_now(query, options).or_else(|| {
            let lookup = self.lookup(query, options)?;
            let names = self.0.fresh(&lookup.names, options)?;
            if lookup.is_absent(&names) {
                Some(Ok(absence(&names)))
            } else {
                self.0.query_now(&lookup.local?, options)
            }
        })
    }

    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        self.0.version_now(query, options).or_else(|| {
            let lookup = self.lookup(query, options)?;
            let names = self.0.fresh(&lookup.names, options)?;
            if lookup.is_absent(&names) {
                Some(names.listing.version)
            } else {
                self.0.version_now(&lookup.local?, options)
            }
        })
    }
}
