//! Follows the services and key prefixes that an agent's callers ask for, and answers them from that. The crate's README has the design.

mod asking;
mod key;
mod listing;
mod names;
mod rounds;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use crate::{
    Service,
    blocking::{Found, is_empty},
    name_of_query,
    ports::{Contact, Reader, SharedResponse, Version, Writer},
    weight::response_bytes,
};
use key::Key;
use overload::current;
use runtime::{BoxFuture, Tasks};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use stream::{Answered, Stream};
pub use table::StreamLevels;
use table::Table;
use tokio::time::Instant;
use types::{
    RequestError, SecretToken,
    command::{Command, CommandResponse},
    query::{Consistency, Query, QueryOptions, QueryResponse},
};

/// The shortest wait of a blocking query that goes on without its stream. Zero would select the default.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// A [`Reader`] and [`Writer`] that keeps a copy of each listing that it is asked for again, if the servers have to be asked for it.
#[derive(Clone)]
pub struct Streams(Arc<Inner>, Precision);

/// What a reader needs of a response beside its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Precision {
    /// Its caller sees the index, and whether ACLs have hidden rows.
    Exact,
    /// The index need only rise with each change, and rows may be said to be hidden although none are.
    Rows,
}

impl Precision {
    fn admits(self, stream: &Stream, options: &QueryOptions) -> bool {
        let is_exact = |Found { result, filtered, .. }: &Found| {
            // A stream cannot say whether the read would have selected a hidden row, and an empty prefix has the index of all keys.
            (!filtered || options.token.is_empty())
                && !(options.min_index == 0 && stream.key.lists_keys() && is_empty(result))
        };
        self == Self::Rows
            || stream.state.lock().listing.as_ref().is_none_or(|listing| is_exact(&listing.all))
    }
}

struct Inner {
    service: Arc<Service>,
    reader: Arc<dyn Reader>,
    writer: Arc<dyn Writer>,
    tasks: Tasks,
    is_enabled: bool,
    table: Table,
    /// Counts this agent's finished writes that change only keys.
    key_writes: AtomicU64,
    /// Counts its other writes.
    other_writes: AtomicU64,
}

impl Streams {
    /// `reader` and `writer` lead to `service`. Unless `is_enabled`, every request is passed on to them.
    pub fn new(
        service: Arc<Service>,
        (reader, writer): (Arc<dyn Reader>, Arc<dyn Writer>),
        tasks: Tasks,
        is_enabled: bool,
    ) -> Self {
        let table = Table::new(service.governor().budget());
        let (key_writes, other_writes) = Default::default();
        Self(
            Arc::new(Inner { service, reader, writer, tasks, is_enabled, table, key_writes, other_writes }),
            Precision::Exact,
        )
    }

    /// The same reader for those who use only the rows. It may say that ACLs have hidden some although none would have been selected.
    #[must_use]
    pub fn for_rows(&self) -> Self {
        Self(self.0.clone(), Precision::Rows)
    }

    /// Like [`Self::for_rows`], but it also knows the names that do not exist. The index of such an answer means nothing.
    pub fn for_dns(&self) -> Arc<dyn Reader> {
        Arc::new(names::DnsReader(self.for_rows()))
    }

    /// What is followed now.
    pub fn levels(&self) -> StreamLevels {
        self.0.table.levels()
    }

    /// The stream that could answer a read.
    fn key(&self, query: &Query, options: &QueryOptions) -> Option<Key> {
        let Inner { service, is_enabled, .. } = &*self.0;
        (*is_enabled && service.forwards(options)).then(|| Key::of(service, query, options)).flatten()
    }

    /// The stream of `key`. It is started if `is_repeated` or if it was asked for before.
    fn join(&self, key: &Key, is_repeated: bool) -> Option<Arc<Stream>> {
        let (stream, is_new) = self.0.table.join(key, is_repeated)?;
        if is_new {
            self.0
                .tasks
                .spawn_cancellable("stream", rounds::Rounds::new(self.0.clone(), stream.clone()).run());
        }
        Some(stream)
    }

    /// The copy of a listing, if it may answer a read with these options without asking.
    fn fresh(&self, key: &Key, options: &QueryOptions) -> Option<Answered> {
        self.0
            .table
            .get(key)
            .filter(|stream| self.1.admits(stream, options))?
            .fresh(&self.0, options.max_stale)
    }

    fn fresh_for(&self, query: &Query, options: &QueryOptions) -> Option<Answered> {
        let key = is_stale_and_immediate(options).then(|| self.key(query, options))??;
        current::name(|| name_of_query(query));
        self.fresh(&key, options)
    }

    async fn read(
        &self,
        key: Box<Key>,
        query: &Query,
        options: &QueryOptions,
    ) -> Result<SharedResponse, RequestError> {
        current::name(|| name_of_query(query));
        let (begun, blocks) = (Instant::now(), options.min_index > 0);
        let is_exact = |stream: &Stream| self.1.admits(stream, options);
        let mut min_index = options.min_index;
        if let Some(stream) = self.join(&key, blocks).filter(|stream| is_exact(stream))
            && let Some(response) = asking::Read::new(&self.0, &stream, query, options).run().await
        {
            let response = response?;
            // The index of a listing also rises without a change, which its stream does not see. It must not seem to go back.
            if response.meta.index >= min_index && (blocks || is_exact(&stream)) {
                return Ok(response);
            }
            min_index = 0;
        }
        let mut options = QueryOptions { min_index, ..options.clone() };
        if blocks {
            let wait = self.0.service.config.wait(options.max_wait);
            options.max_wait = Some(wait.saturating_sub(begun.elapsed()).max(WAIT_MIN));
        }
        let QueryResponse { meta, result } = self.0.reader.query(query.clone(), options).await?;
        // A flood of names that do not exist must not start streams.
        if !is_empty(&result) {
            self.0.table.mark_asked(&key);
        }
        let (bytes, index, filtered) = (response_bytes(&result), meta.index, meta.filtered_by_acls);
        Ok(SharedResponse {
            meta,
            version: None,
            found: Arc::new(Found { result, index, filtered, rights: 0, bytes }),
        })
    }
}

fn is_stale_and_immediate(options: &QueryOptions) -> bool {
    options.consistency == Consistency::Stale && options.min_index == 0
}

impl Inner {
    /// A number that moves whenever a write of this agent may have changed the listing of `key`.
    fn writes_to(&self, key: &Key) -> u64 {
        self.other_writes.load(SeqCst) + if key.lists_keys() { self.key_writes.load(SeqCst) } else { 0 }
    }
}

impl Reader for Streams {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let Some(key) = self.key(&query, &options).map(Box::new) else {
            return self.0.reader.query(query, options);
        };
        Box::pin(async move {
            let shared = self.read(key, &query, &options).await?;
            current::turn_if_costly(shared.bytes()).await?;
            Ok(shared.into_owned())
        })
    }

    fn forwards(&self, options: &QueryOptions) -> bool {
        self.0.service.forwards(options)
    }

    fn will_follow(&self, query: &Query, options: &QueryOptions) {
        if let Some(key) = self.key(query, options).filter(|_| options.min_index == 0) {
            self.0.table.mark_asked(&key);
        }
    }

    fn query_shared<'a>(
        &'a self,
        query: &'a Query,
        options: &'a QueryOptions,
    ) -> Option<BoxFuture<'a, Result<SharedResponse, RequestError>>> {
        match self.key(query, options) {
            Some(key) => Some(Box::pin(self.read(Box::new(key), query, options))),
            None => self.0.service.query_shared(query, options),
        }
    }

    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        if !self.forwards(options) {
            return self.0.service.query_now(query, options);
        }
        let answered = self.fresh_for(query, options)?;
        let found = answered.listing.view_now(self.0.service.governor(), query, options).transpose()?;
        Some(found.map(|found| answered.response(found).into_owned()))
    }

    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        if !self.forwards(options) {
            return self.0.service.version_now(query, options);
        }
        self.fresh_for(query, options).map(|answered| answered.listing.version)
    }

    fn contact_now(&self, options: &QueryOptions) -> Option<Contact> {
        if !self.forwards(options) {
            return self.0.service.contact_now(options);
        }
        self.0
            .table
            .lease(&options.token)?
            .contact(self.0.service.servers.switches(), Instant::now())
            .map(|(contact, _)| contact)
    }
}

impl Writer for Streams {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        // A server answers no read of its own datacenter from a stream.
        if !self.forwards(&QueryOptions::default()) {
            return self.0.writer.submit(datacenter, token, command);
        }
        let writes =
            if matches!(command, Command::Kv { .. }) { &self.0.key_writes } else { &self.0.other_writes };
        let written = self.0.writer.submit(datacenter, token, command);
        Box::pin(async move {
            let result = written.await;
            writes.fetch_add(1, SeqCst);
            result
        })
    }
}
