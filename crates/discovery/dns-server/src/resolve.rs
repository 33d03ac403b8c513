//! The asynchronous slow path, for queries that need an RPC, a host name lookup or a recursor.

use crate::{limits::Client, lookups, recursor, server::Shared, tally};
use dns::{
    Chased, Context, DnsConfig, Lookup, LookupKind, Name, Outcome, OwnedData, OwnedRecord, Parsed, Plan,
    Request, Source, Transport, View, answer, chased_records, parse, plan, plan_name, rtype,
};
use runtime::BoxFuture;
use std::{
    borrow::Cow,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tokio::time::Instant;

/// Maximum length of a CNAME chain to follow.
const CHASE_DEPTH_MAX: usize = 3;

/// Resolves a query. Returns `None` if the packet should be dropped.
pub(crate) async fn resolve(
    shared: &Arc<Shared>,
    packet: &[u8],
    transport: Transport,
    client: Client,
    seed: u64,
) -> Option<Vec<u8>> {
    let Parsed::Question(request) = parse(packet, transport) else { return None };
    let config = shared.config.load_full();
    let respond = async {
        let response = resolve_with(shared, packet, &request, &config, client, seed).await;
        overload::current::respond(response.len(), false);
        response
    };
    Some(shared.governor.serve(tally::request(client.address, &config.token), respond).await)
}

/// Resolves an already parsed query with the settings in `config`, and returns the response.
pub(crate) async fn resolve_with(
    shared: &Arc<Shared>,
    packet: &[u8],
    request: &Request<'_>,
    config: &DnsConfig,
    client: Client,
    seed: u64,
) -> Vec<u8> {
    let begun = Instant::now();
    let plan = plan(request, &shared.zone, config);
    let reverse = matches!(&plan, Plan::Lookup(lookup) if lookup.kind == LookupKind::Reverse);
    let answer = answer_later(shared, packet, request, &plan, config, client, seed).await;
    if let Some(meters) = shared.counters.meters.get() {
        meters.record(begun.elapsed(), u64::from(!reverse), u64::from(reverse));
    }
    answer
}

async fn answer_later(
    shared: &Arc<Shared>,
    packet: &[u8],
    request: &Request<'_>,
    plan: &Plan,
    config: &DnsConfig,
    client: Client,
    seed: u64,
) -> Vec<u8> {
    let ctx = Context { zone: &shared.zone, config, now: shared.now(), seed, chased: None };
    let view = match plan {
        Plan::Lookup(lookup) => look_up(shared, lookup, config, client).await,
        Plan::Forward => return forward(shared, packet, request, &ctx, client).await,
        fixed => return write(shared, request, Source::Plan(fixed), &ctx).0,
    };
    if matches!(view, View::Reverse(None)) && !config.recursors.is_empty() {
        return forward(shared, packet, request, &ctx, client).await;
    }
    let (bytes, outcome) = write(shared, request, Source::View(&view), &ctx);
    let Outcome::Chase(hosts) = outcome else { return bytes };
    let mut chased = Chased::new();
    for host in hosts {
        let found = chase(shared, config, host.clone(), CHASE_DEPTH_MAX, client, seed).await;
        chased.insert(host, found);
    }
    let ctx = Context { chased: Some(&chased), ..ctx };
    write(shared, request, Source::View(&view), &ctx).0
}

fn write(
    shared: &Arc<Shared>,
    request: &Request<'_>,
    source: Source<'_>,
    ctx: &Context<'_>,
) -> (Vec<u8>, Outcome) {
    let mut out = Vec::with_capacity(512);
    let outcome = shared.with_names(|names| answer(request, source, ctx, names, &mut out));
    (out, outcome)
}

async fn forward(
    shared: &Arc<Shared>,
    packet: &[u8],
    request: &Request<'_>,
    ctx: &Context<'_>,
    client: Client,
) -> Vec<u8> {
    shared.counters.recursed.fetch_add(1, Relaxed);
    match recursor::forward(shared, packet, request.transport(), ctx.config, client, ctx.seed).await {
        // If the name is a partial reverse address, return an empty answer instead of the recursor's NXDOMAIN. The catalog may have PTR
        // records below that name.
        Some(reply) if reply[3] & 0x0f == dns::rcode::NXDOMAIN && request.is_reverse_prefix() => {
            write(shared, request, Source::Plan(&Plan::NonTerminal), ctx).0
        }
        Some(reply) => reply,
        None => write(shared, request, Source::Plan(&Plan::Forward), ctx).0,
    }
}

async fn look_up(shared: &Shared, lookup: &Lookup, config: &DnsConfig, client: Client) -> View {
    let mut lookup = Cow::Borrowed(lookup);
    loop {
        let view = look_up_once(shared, &lookup, config, client).await;
        match lookup.next(&view, config) {
            Some(next) => lookup = Cow::Owned(next),
            None => return view,
        }
    }
}

async fn look_up_once(shared: &Shared, lookup: &Lookup, config: &DnsConfig, client: Client) -> View {
    let result = if let Some(result) = shared.query.query_now(&lookup.query, &lookup.options) {
        result.map(|r| r.result)
    } else if config.use_cache
        && let Some(cached) = shared.agent_cache.get(lookup, config.cache_max_age)
    {
        Ok(Arc::unwrap_or_clone(cached))
    } else {
        let Some(result) = lookups::ask(shared, lookup, config, client).await else { return View::Failed };
        result
    };
    if let Err(error) = &result {
        shared.tell(error, &config.token);
    }
    View::new(lookup, result, &shared.zone, config)
}

/// Resolves a CNAME's target. On failure, the response contains only the CNAME.
fn chase<'a>(
    shared: &'a Arc<Shared>,
    config: &'a DnsConfig,
    host: Name,
    depth: usize,
    client: Client,
    seed: u64,
) -> BoxFuture<'a, Vec<OwnedRecord>> {
    Box::pin(async move {
        let ctx = Context { zone: &shared.zone, config, now: 0, seed, chased: None };
        let mut records = match plan_name(host.wire(), rtype::ANY, &shared.zone, config) {
            Plan::Forward => return recursor::addresses(shared, &host, config, client, seed).await,
            Plan::Lookup(lookup) => {
                let view = look_up(shared, &lookup, config, client).await;
                chased_records(&host, Source::View(&view), &ctx)
            }
            fixed => chased_records(&host, Source::Plan(&fixed), &ctx),
        };
        let alias = records.iter().position(|r| matches!(r.data, OwnedData::Cname(_)));
        if let Some(at) = alias
            && depth > 1
            && let OwnedData::Cname(next) = &records[at].data
        {
            let further = chase(shared, config, next.clone(), depth - 1, client, seed).await;
            records.splice(at + 1..at + 1, further);
        }
        records
    })
}
