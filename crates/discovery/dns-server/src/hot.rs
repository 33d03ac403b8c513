//! The synchronous fast path, which answers a DNS query without awaiting.

use crate::{
    cache::{Cache, Entry, key},
    server::Shared,
    tally::Tally,
};
use dns::{
    Compressor, Context, DnsConfig, Lookup, LookupKind, Outcome, Parsed, Plan, Request, Source, Transport,
    View, answer, parse, plan,
};
use overload::{Name, top::Usage};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use rpc::{Version, limits::REFUSAL_INTERVAL, name_of_query};
use std::net::IpAddr;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::time::Instant;

/// Over TCP, an answer has every record. With this many, it waits for a turn.
const LARGE_ROWS: usize = 256;
/// With `use_cache`, how often a name in use is looked up again, so that the cache still has it when the servers are lost.
const KEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The outcome of handling a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Done {
    /// The DNS response has been written to the output buffer.
    Answered,
    /// The packet gets no response.
    Dropped,
    /// The query needs the asynchronous slow path.
    Wait,
}

/// Per-loop state of the fast path.
pub(crate) struct Hot {
    shared: Arc<Shared>,
    config: Arc<DnsConfig>,
    cache: Cache,
    names: Compressor,
    rng: SmallRng,
    batch_start: Instant,
    /// When a rate-limited datagram last got a response.
    refused: Option<Instant>,
    pub counts: Counts,
    tally: Tally,
    /// The service of the query that is being answered.
    name: Option<Name>,
}

/// Per-loop counters, added to the shared totals once per batch.
#[derive(Default)]
pub(crate) struct Counts {
    queries: u64,
    ptr: u64,
    malformed: u64,
    hits: u64,
    /// The number of queries sent to the slow path. Their latency is measured separately from the batch's.
    waiting: u64,
    waiting_ptr: u64,
}

impl Hot {
    pub fn new(shared: Arc<Shared>, seed: u64) -> Self {
        let config = shared.config.load_full();
        Self {
            shared,
            config,
            cache: Cache::new(),
            names: Compressor::default(),
            rng: SmallRng::seed_from_u64(seed),
            batch_start: Instant::now(),
            refused: None,
            counts: Counts::default(),
            tally: Tally::default(),
            name: None,
        }
    }

    /// Picks up reloaded settings, which invalidate the cached record sets. Call it before each batch of queries.
    pub fn refresh(&mut self) {
        self.batch_start = Instant::now();
        let current = self.shared.config.load();
        if !Arc::ptr_eq(&current, &self.config) {
            self.config = Arc::clone(&current);
            self.cache.clear();
        }
    }

    /// Ends a batch, and flushes its counts and latency to the shared metrics. Returns how long it took.
    pub fn flush_counts(&mut self, transport: Transport) -> Duration {
        let n = std::mem::take(&mut self.counts);
        let (c, took) = (&self.shared.counters, self.batch_start.elapsed());
        self.tally.flush(&self.shared.governor, &self.config.token, took);
        if let Some(meters) = c.meters.get() {
            let ptr = n.ptr - n.waiting_ptr;
            meters.record(took, n.queries - n.waiting - ptr, ptr);
        }
        let queries = if transport == Transport::Udp { &c.udp_queries } else { &c.tcp_queries };
        for (total, n) in [
            (queries, n.queries),
            (&c.ptr_queries, n.ptr),
            (&c.malformed, n.malformed),
            (&c.cache_hits, n.hits),
        ] {
            if n > 0 {
                total.fetch_add(n, Relaxed);
            }
        }
        took
    }

    /// Handles one packet; `now` in Unix seconds.
    pub fn handle(
        &mut self,
        from: IpAddr,
        packet: &[u8],
        transport: Transport,
        now: u32,
        out: &mut Vec<u8>,
    ) -> Done {
        let done = self.answer_or_defer(packet, transport, now, out);
        let name = self.name.take();
        if done != Done::Wait {
            let bytes = if done == Done::Answered { out.len() as u64 } else { 0 };
            self.tally.add(from, name, Usage { requests: 1, bytes, ..Usage::default() });
        }
        done
    }

    /// Like [`Self::handle`], for a TCP query that counts as the current request.
    pub fn handle_in_turn(&mut self, packet: &[u8], now: u32, out: &mut Vec<u8>) -> Done {
        let done = self.answer_or_defer(packet, Transport::Tcp, now, out);
        overload::current::name(|| self.name.clone());
        self.name = None;
        overload::current::respond(if done == Done::Answered { out.len() } else { 0 }, false);
        done
    }

    /// Whether the name of a TCP query had many records when it was last answered.
    pub fn is_large(&mut self, packet: &[u8]) -> bool {
        let Parsed::Question(request) = parse(packet, Transport::Tcp) else { return false };
        self.cache.get(&key(&request)).is_some_and(|entry| entry.view.weight() > LARGE_ROWS)
    }

    fn answer_or_defer(&mut self, packet: &[u8], transport: Transport, now: u32, out: &mut Vec<u8>) -> Done {
        let ptr = self.counts.ptr;
        let done = self.answer(packet, transport, now, out);
        if done == Done::Wait {
            self.counts.waiting += 1;
            self.counts.waiting_ptr += self.counts.ptr - ptr;
        }
        done
    }

    /// Counts a query that a limit has refused.
    pub fn count_refusal(&mut self, from: IpAddr) {
        self.tally.add(from, None, Usage::REFUSAL);
    }

    fn answer(&mut self, packet: &[u8], transport: Transport, now: u32, out: &mut Vec<u8>) -> Done {
        let request = match parse(packet, transport) {
            Parsed::Question(request) => request,
            Parsed::Reject(header) => {
                self.counts.malformed += 1;
                out.clear();
                out.extend_from_slice(&header);
                return Done::Answered;
            }
            Parsed::Drop => {
                self.counts.malformed += 1;
                return Done::Dropped;
            }
        };
        self.counts.queries += 1;
        let key = key(&request);
        let seed = self.rng.next_u64();
        if let Some(entry) = self.cache.get(&key)
            && (!self.config.use_cache || self.batch_start < entry.made + KEEP_INTERVAL)
            && self.shared.query.version_now(&entry.lookup.query, &entry.lookup.options)
                == Some(entry.version)
        {
            self.counts.ptr += u64::from(entry.lookup.kind == LookupKind::Reverse);
            self.counts.hits += 1;
            self.name = name_of_query(&entry.lookup.query);
            let ctx = context(&self.shared, &self.config, now, seed);
            return finish(&request, &entry.view, &ctx, &mut self.names, out);
        }
        match plan(&request, &self.shared.zone, &self.config) {
            Plan::Forward => Done::Wait,
            Plan::Lookup(lookup) => {
                self.counts.ptr += u64::from(lookup.kind == LookupKind::Reverse);
                self.name = name_of_query(&lookup.query);
                let Some((lookup, version, view)) = self.look_up(*lookup) else { return Done::Wait };
                let done = self.write(&request, &view, now, seed, out);
                if let Some(version) = version.filter(|_| !matches!(view, View::Failed)) {
                    self.cache.insert(key, Entry { lookup, version, view, made: self.batch_start });
                }
                done
            }
            fixed => {
                let ctx = context(&self.shared, &self.config, now, seed);
                answer(&request, Source::Plan(&fixed), &ctx, &mut self.names, out);
                Done::Answered
            }
        }
    }

    /// Builds a record set from local state, and returns it with the lookup and state version that produced it. Returns `None` if a server
    /// must be queried.
    fn look_up(&self, lookup: Lookup) -> Option<(Lookup, Option<Version>, View)> {
        // Read the version before the rows, so that a concurrent change causes at worst one extra refresh.
        let version = self.shared.query.version_now(&lookup.query, &lookup.options);
        let result = self.shared.query.query_now(&lookup.query, &lookup.options)?;
        if let Ok(response) = &result
            && self.config.use_cache
            && self.shared.query.forwards(&lookup.options)
        {
            self.shared.agent_cache.keep(&lookup, response, self.shared.seed());
        }
        let view = View::new(&lookup, result.map(|r| r.result), &self.shared.zone, &self.config);
        match lookup.next(&view, &self.config) {
            Some(next) => self.look_up(next),
            None => {
                let version = version.filter(|_| lookup.is_conclusive());
                Some((lookup, version, view))
            }
        }
    }

    fn write(&mut self, request: &Request<'_>, view: &View, now: u32, seed: u64, out: &mut Vec<u8>) -> Done {
        let ctx = context(&self.shared, &self.config, now, seed);
        finish(request, view, &ctx, &mut self.names, out)
    }

    /// Writes `SERVFAIL` for a query that there is no capacity for.
    pub fn overloaded(&mut self, packet: &[u8], transport: Transport, out: &mut Vec<u8>) -> Done {
        self.shared.counters.refused_overload.fetch_add(1, Relaxed);
        self.fail(packet, transport, out)
    }

    /// Rejects a datagram that exceeds its source's rate limit. Most such datagrams are dropped, so that a flooder gets few responses.
    pub fn limited(&mut self, packet: &[u8], out: &mut Vec<u8>) -> Done {
        if self.refused.is_some_and(|at| self.batch_start.saturating_duration_since(at) < REFUSAL_INTERVAL) {
            return Done::Dropped;
        }
        self.refused = Some(self.batch_start);
        self.fail(packet, Transport::Udp, out)
    }

    /// Writes a `SERVFAIL` response for the query `packet` to `out`.
    pub fn fail(&mut self, packet: &[u8], transport: Transport, out: &mut Vec<u8>) -> Done {
        let Parsed::Question(request) = parse(packet, transport) else { return Done::Dropped };
        let ctx = context(&self.shared, &self.config, 0, 0);
        answer(&request, Source::Failure, &ctx, &mut self.names, out);
        Done::Answered
    }

    /// Returns a random seed for a slow-path query.
    pub fn seed(&mut self) -> u64 {
        self.rng.next_u64()
    }
}

fn context<'a>(shared: &'a Shared, config: &'a DnsConfig, now: u32, seed: u64) -> Context<'a> {
    Context { zone: &shared.zone, config, now, seed, chased: None }
}

fn finish(
    request: &Request<'_>,
    view: &View,
    ctx: &Context<'_>,
    names: &mut Compressor,
    out: &mut Vec<u8>,
) -> Done {
    if matches!(view, View::Reverse(None)) && !ctx.config.recursors.is_empty() {
        return Done::Wait;
    }
    match answer(request, Source::View(view), ctx, names, out) {
        Outcome::Written => Done::Answered,
        Outcome::Chase(_) => Done::Wait,
    }
}
