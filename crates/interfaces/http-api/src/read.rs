//! Reads of the replicated state: what to ask, how to show it, and the way from one to the other.

use crate::{
    answers::AnswerKey,
    error::HttpError,
    reply::{Content, MetaHeaders, Reply},
    shape::Shape,
    shared::Shared,
};
use bytes::Bytes;
use http::StatusCode;
use overload::current;
use rpc::{Contact, Version, response_bytes};
use service_config::chain::Overrides;
use std::time::Duration;
use types::{
    RequestError, Str,
    query::{Consistency, Query, QueryMeta, QueryOptions, QueryResponse},
};

/// What the answer of a read says about itself in its headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Meta {
    /// Nothing.
    None,
    /// Index, leader and last contact.
    Index,
    /// The same, also when the read fails.
    IndexAlways,
    /// As `Index`, with the consistency that was effective.
    Consistency,
    /// The same, also when the read fails.
    ConsistencyAlways,
}

/// Shows the rows of an answer. Its headers are made afterwards, unless it has some already.
pub(crate) type Form = fn(&Read, &QueryResponse) -> Reply;

/// 404 without a word.
pub(crate) fn missing() -> Reply {
    Reply::new(StatusCode::NOT_FOUND, Content::None, Bytes::new())
}

/// One read.
pub(crate) struct Read {
    pub(crate) query: Query,
    pub(crate) options: QueryOptions,
    pub(crate) shape: Shape,
    /// How its rows are shown; from the route.
    pub(crate) form: Form,
    /// What its headers say; from the route.
    pub(crate) meta: Meta,
    /// Keep the encoded answer.
    pub(crate) keep: bool,
    /// Answer from the agent's own cache.
    pub(crate) cached: Option<CacheControl>,
    /// A missing query is a 500: so it is where Consul's cache stands between, which forgets what kind of error it was.
    pub(crate) missing_is_failure: bool,
    /// An empty key list is a 404.
    pub(crate) empty_is_missing: bool,
    /// Show WAN addresses.
    pub(crate) wan_addrs: bool,
    /// An expression over what is shown, where that is something else than the rows; empty for none.
    pub(crate) expression: Str,
    /// What a discovery chain is compiled for.
    pub(crate) compile: Option<Box<CompileFor>>,
    /// The Unix second from which CA roots count their `DaysRemaining`. It is no part of a cache key, so never set it with `keep`.
    pub(crate) now: Option<i64>,
}

/// Parameters for compiling a discovery chain.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct CompileFor {
    /// Datacenter of the downstream.
    pub(crate) datacenter: Str,
    /// Overrides of the configuration entries.
    pub(crate) overrides: Overrides,
}

/// `Cache-Control` of a request that may be answered from the agent's cache.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct CacheControl {
    /// Oldest acceptable answer.
    pub(crate) max_age: Option<Duration>,
    /// How old an answer may be when the servers cannot be asked.
    pub(crate) stale_if_error: Duration,
}

impl Read {
    /// A read of catalog or health.
    pub(crate) fn discovery(query: Query, options: QueryOptions) -> Self {
        // The order by distance moves without a change of what is listed, so it is not kept.
        let keep = options.near.is_empty();
        Self { keep, ..Self::plain(query, options) }
    }
    /// Any other read.
    pub(crate) fn plain(query: Query, options: QueryOptions) -> Self {
        Self {
            query,
            options,
            shape: Shape::Plain,
            form: Self::unfit,
            meta: Meta::None,
            keep: false,
            cached: None,
            missing_is_failure: false,
            empty_is_missing: false,
            wan_addrs: false,
            expression: Str::default(),
            compile: None,
            now: None,
        }
    }

    /// Turns a failure into an answer.
    pub(crate) fn fail(&self, e: RequestError) -> Reply {
        let mut reply = Reply::from(HttpError::from(e));
        if matches!(self.meta, Meta::IndexAlways | Meta::ConsistencyAlways) {
            reply.meta = Some(MetaHeaders::FAILED);
        }
        reply
    }

    /// Turns a result into an answer.
    pub(crate) fn show(&self, response: &QueryResponse) -> Reply {
        let mut reply = match self.wan_addrs {
            true => {
                let result = crate::wan_addrs::translate(response.result.clone());
                (self.form)(self, &QueryResponse { meta: response.meta, result })
            }
            false => (self.form)(self, response),
        };
        let silent = reply.status == StatusCode::NOT_FOUND
            && matches!(
                self.shape,
                Shape::CoordinateNode { tells: false } | Shape::OneOrSilence | Shape::OneWithTenancy
            );
        // A client that has to list again must not get an index to continue from.
        if reply.meta.is_none() && !silent && reply.status != StatusCode::GONE {
            reply.meta = self.headers(response.meta);
        }
        reply
    }

    /// The same, in a turn if the response is costly.
    pub(crate) async fn show_in_turn(&self, response: &QueryResponse) -> Reply {
        match current::turn_if_costly(response_bytes(&response.result)).await {
            Ok(()) => self.show(response),
            Err(shed) => self.fail(shed),
        }
    }

    /// What is said when the servers answered a question that was not asked.
    pub(crate) fn unfit(&self, response: &QueryResponse) -> Reply {
        let answer = std::mem::discriminant(&response.result);
        tracing::error!(query = ?self.query, ?answer, "answer does not fit the query");
        let text = "rpc error: malformed message: unexpected answer";
        Reply::new(StatusCode::INTERNAL_SERVER_ERROR, Content::Text, text)
    }

    fn headers(&self, mut meta: QueryMeta) -> Option<MetaHeaders> {
        // What the caller asked for is what is shown: a stale read that the leader answered is still "stale".
        meta.consistency = self.options.consistency;
        // Certificates are for programs that read nothing else.
        (self.meta != Meta::None && self.shape != Shape::Pem).then(|| MetaHeaders {
            meta,
            effective: matches!(self.meta, Meta::Consistency | Meta::ConsistencyAlways),
            filtered: meta.filtered_by_acls && !self.options.token.is_empty(),
        })
    }

    /// The question, for caches; of `rights` see [`AnswerKey`].
    pub(crate) fn key(&self, rights: u64) -> AnswerKey<'_> {
        AnswerKey { query: &self.query, options: &self.options, shape: self.shape, rights }
    }
}

/// What [`begin`] found.
pub(crate) enum Begun {
    /// The answer.
    Done(Reply),
    /// The servers have to be asked; the version that the answer will at least have.
    Ask(Option<Version>),
}

/// Answers without waiting if that is possible.
pub(crate) fn begin(server: &Shared, read: &Read, wants_gzip: bool) -> Begun {
    let version = if read.keep { server.query.version_now(&read.query, &read.options) } else { None };
    if let Some(version) = version
        && let Some(answer) = server.answers.get(&read.key(version.rights), version)
        && answer.meta.index > read.options.min_index
        && let Some(meta) = current_meta(server, read, answer.meta)
    {
        return Begun::Done(kept(read, &answer, meta, wants_gzip));
    }
    if read.options.min_index == 0
        && let Some(result) = server.query.query_now(&read.query, &read.options)
    {
        return Begun::Done(finish(server, read, result, version, wants_gzip));
    }
    Begun::Ask(version)
}

/// Asks the servers, waiting as long as the options say.
pub(crate) async fn ask(server: &Shared, read: &Read, version: Option<Version>, wants_gzip: bool) -> Reply {
    // After a wait, the version that was current before it says nothing about the answer.
    let mut version = version.filter(|_| read.options.min_index == 0);
    let result = match server.query.query_shared(&read.query, &read.options) {
        Some(shared) => {
            match shared.await.inspect(|shared| version = shared.version.filter(|_| read.keep).or(version)) {
                Ok(shared) => match encoded_meanwhile(server, read, version, shared.meta, wants_gzip) {
                    Some(reply) => return reply,
                    None if current::is_prepared(shared.bytes()) => Ok(shared.into_owned()),
                    None => {
                        let encoded = || encoded_meanwhile(server, read, version, shared.meta, wants_gzip);
                        match Box::pin(current::prepare(shared.bytes(), encoded)).await {
                            Ok(Some(reply)) => return reply,
                            prepared => prepared.map(|_| shared.into_owned()),
                        }
                    }
                },
                Err(e) => Err(e),
            }
        }
        None => {
            let result = server.query.query(read.query.clone(), read.options.clone()).await;
            if let Some(reply) =
                result.as_ref().ok().and_then(|r| already_encoded(server, read, r.meta, wants_gzip))
            {
                return reply;
            }
            match &result {
                Ok(response) => current::turn_if_costly(response_bytes(&response.result)).await.and(result),
                Err(_) => result,
            }
        }
    };
    finish(server, read, result, version, wants_gzip)
}

/// Everyone who waited for the same change gets the bytes that the first of them made.
fn already_encoded(server: &Shared, read: &Read, meta: QueryMeta, wants_gzip: bool) -> Option<Reply> {
    if !read.keep || read.options.min_index == 0 {
        return None;
    }
    let answer = server.answers.get_same(&read.key(meta.rights), meta)?;
    Some(kept(read, &answer, meta, wants_gzip))
}

/// The answer that an identical request has encoded while this one waited.
fn encoded_meanwhile(
    server: &Shared,
    read: &Read,
    version: Option<Version>,
    meta: QueryMeta,
    wants_gzip: bool,
) -> Option<Reply> {
    already_encoded(server, read, meta, wants_gzip).or_else(|| {
        let answer = server
            .answers
            .get(&read.key(meta.rights), version?)
            .filter(|answer| answer.meta.index == meta.index)?;
        Some(kept(read, &answer, meta, wants_gzip))
    })
}

fn finish(
    server: &Shared,
    read: &Read,
    result: Result<QueryResponse, RequestError>,
    version: Option<Version>,
    wants_gzip: bool,
) -> Reply {
    let response = match result {
        Ok(r) => r,
        Err(e) => return read.fail(e),
    };
    if !read.keep {
        return read.show(&response);
    }
    let reply = read.show(&response);
    if reply.status == StatusCode::OK
        && let crate::reply::ReplyBody::Bytes(body) = &reply.body
    {
        let answer =
            server.answers.put(&read.key(response.meta.rights), version, response.meta, body.clone());
        if wants_gzip {
            return Reply { gzip: answer.gzip(), ..reply };
        }
    }
    reply
}

/// The distance from the leader is part of a stale answer, and changes while its rows do not.
fn current_meta(server: &Shared, read: &Read, meta: QueryMeta) -> Option<QueryMeta> {
    if read.options.consistency != Consistency::Stale {
        return Some(meta);
    }
    let Contact { known_leader, last_contact } = server.query.contact_now(&read.options)?;
    Some(QueryMeta { known_leader, last_contact, ..meta })
}

fn kept(read: &Read, answer: &crate::answers::Answer, meta: QueryMeta, wants_gzip: bool) -> Reply {
    let mut reply = Reply::json(answer.body().clone());
    reply.meta = read.headers(meta);
    if wants_gzip {
        reply.gzip = answer.gzip();
    }
    reply
}
