//! Catalog lookups that need a server.

use crate::{
    agent_cache::Key,
    flights::Role,
    limits::{Class, Client},
    newest::Slot,
    server::Shared,
};
use dns::{DnsConfig, Lookup};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::time::timeout;
use types::{
    RequestError,
    query::{Consistency, QueryResponse, QueryResult},
};

/// Timeout of a catalog query. DNS clients give up earlier.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A result of this size is replaced by a newer one while its queries wait.
const SHARED_BYTES: usize = 1 << 20;

/// The result of a read, which merged queries share.
#[derive(Clone)]
pub(crate) struct Read {
    result: Result<Arc<Slot<QueryResult>>, RequestError>,
    bytes: usize,
    /// The address of the client for which the servers were asked.
    address: Option<IpAddr>,
}

/// Asks the servers. Returns `None` if the query is refused or times out.
pub(crate) async fn ask(
    shared: &Shared,
    lookup: &Lookup,
    config: &DnsConfig,
    client: Client,
) -> Option<Result<QueryResult, RequestError>> {
    let class = lookup.options.datacenter.clone().map_or(Class::Local, Class::Remote);
    let _slot = shared.wait_for(class, client)?;
    let read = timeout(LOOKUP_TIMEOUT, merged(shared, lookup, config, client)).await.ok()?;
    // Each query copies the rows and builds records from them.
    overload::current::turn_if_costly(read.bytes).await.ok()?;
    let result = read.result.map(|slot| slot.get());
    Some(result.map(Arc::unwrap_or_clone))
}

async fn merged(shared: &Shared, lookup: &Lookup, config: &DnsConfig, client: Client) -> Read {
    let key = Key::of(lookup);
    let own_read = || read(shared, lookup, config, client.address);
    let (mut read, mut role) = shared.reads.join(&key, own_read).await;
    if role == Role::Follower && lookup.options.consistency != Consistency::Stale {
        // That read may have begun before a write that this client has seen. The next one has not.
        (read, role) = shared.reads.join(&key, own_read).await;
    }
    if role == Role::Follower {
        if matches!(read.result, Err(RequestError::RateLimited(_))) && read.address != client.address {
            // The servers have refused another client.
            return own_read().await;
        }
        shared.counters.count_merged();
    }
    read
}

/// Reads from the servers on behalf of the client at `address`.
async fn read(shared: &Shared, lookup: &Lookup, config: &DnsConfig, address: Option<IpAddr>) -> Read {
    let result = shared.query.query(lookup.query.clone(), lookup.options.clone()).await;
    if config.use_cache
        && let Ok(response) = &result
    {
        shared.agent_cache.insert(lookup, response, shared.seed());
    }
    let bytes = result.as_ref().map_or(0, |response| rpc::response_bytes(&response.result));
    let result = result.map(|QueryResponse { meta, result }| match bytes >= SHARED_BYTES {
        true => shared.large_results.share(Key::of(lookup), meta.index, result),
        false => Slot::new(meta.index, result),
    });
    Read { result, bytes, address }
}
