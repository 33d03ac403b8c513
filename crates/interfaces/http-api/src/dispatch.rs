//! From a request to its response: the order of work is the same for every endpoint.

use crate::{
    HttpConfig, admission,
    audit::Audited,
    body::RequestBody,
    conn::incoming::Incoming,
    context::Ctx,
    error::HttpError,
    fallback, forwarding,
    handlers::{Explanations, TABLE, explained, must_exist},
    heads, limit, packing,
    params::{Params, escapes_are_valid, unescape},
    port::Load,
    read,
    read::{Form, Meta, Read},
    reply::{Content, Reply, ReplyBody},
    respond::{ApiReply, Outcome, Wants, accepts_gzip, plain_response},
    route::{BodyLimit, Handler, Needs, Owner, Place, ReadFn, Route, Router, Target, WaitFn, clean, origin},
    shared::Shared,
};
use acl::{Level, Permission, Resource};
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use overload::current;
use rpc::Version;
use runtime::{BoxFuture, Shutdown};
use std::{
    borrow::Cow,
    net::IpAddr,
    ops::ControlFlow,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use types::{RequestError, Str, validate::owner_name};

/// How long a read may take once the agent is stopping.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The routes of a server, with the state that their handlers share.
pub(crate) struct Dispatcher {
    pub(crate) shared: Arc<Shared>,
    router: Router,
    /// Limits how many 403 responses get an explanation.
    explanations: Explanations,
    /// Whether it serves connections beyond a limit. Those get one response, which is a refusal unless the request is urgent.
    is_reserve: bool,
    reserve: OnceLock<Arc<Self>>,
}

impl Dispatcher {
    pub(crate) fn new(shared: Shared) -> Self {
        Self::of(Arc::new(shared), false)
    }

    fn of(shared: Arc<Shared>, is_reserve: bool) -> Self {
        Self {
            shared,
            router: Router::new(TABLE),
            explanations: Explanations::default(),
            is_reserve,
            reserve: OnceLock::new(),
        }
    }

    /// Whether a request for `path` may use the reserve of a limit.
    pub(crate) fn is_urgent(&self, path: &str) -> bool {
        matches!(self.router.find(path), Target::Place { place, .. } if place.route.rules.urgent)
    }

    /// The dispatcher for connections beyond a limit. It triggers the shutdown signal that it is given, so each needs its own.
    pub(crate) fn reserve(&self) -> Arc<Self> {
        self.reserve.get_or_init(|| Arc::new(Self::of(self.shared.clone(), true))).clone()
    }
}

/// Answers one request.
///
/// Thousands of these futures wait at a time, so what is not needed for waiting is boxed. An `async fn` would store its arguments
/// twice.
#[inline]
pub(crate) fn answer<'a>(
    dispatcher: &'a Dispatcher,
    parts: Parts,
    body: Incoming,
    peer: Option<IpAddr>,
    stop: &'a Shutdown,
) -> impl Future<Output = Outcome> + use<'a> {
    let config = dispatcher.shared.config.load_full();
    let begun = Instant::now();
    let mut body = RequestBody::Unread(body);
    dispatcher.shared.governor.serve(admission::unrouted(peer), async move {
        let mut again = None;
        let routed = loop {
            let routed = 'routed: {
                let (mut query, mut accounting) = match Box::pin(route(
                    dispatcher,
                    &config,
                    &parts,
                    &mut body,
                    (peer, again.take()),
                    begun,
                    stop,
                ))
                .await
                {
                    Step::Done(routed) => break 'routed Ok(routed),
                    Step::Again(again) => break 'routed Err(again),
                    Step::Query(query, accounting) => (query, accounting),
                };
                let concluded = {
                    let (shared, gzip) = (&dispatcher.shared, accounting.wants.gzip);
                    let _in_progress = shared.in_progress.subscribe();
                    let asked = tokio::select! {
                        biased;
                        reply = read::ask(shared, &query.plan, query.version, gzip) => Some(reply),
                        () = stop.wait() => None,
                    };
                    let mut reply = match asked {
                        Some(reply) => reply,
                        None => Box::pin(query.last_reply(shared, gzip)).await,
                    };
                    if packing::is_large(&reply) {
                        reply = Box::pin(shared.packer.pack(reply, &mut accounting.wants)).await;
                    }
                    if !accounting.needs_context(&reply) {
                        break 'routed Ok(accounting.measure(
                            &dispatcher.shared,
                            &parts.method,
                            reply,
                            begun,
                        ));
                    }
                    Box::pin(async {
                        let params =
                            Params::parse(heads::Target::of(&parts).1.unwrap_or("")).unwrap_or_default();
                        let ctx = Ctx::new(&dispatcher.shared, &config, &parts, peer, "", params);
                        accounting.conclude(dispatcher, &ctx, api_path(&config, &parts), reply, begun).await
                    })
                };
                concluded.await
            };
            match routed {
                Ok(routed) => break routed,
                Err(next) => again = Some(next),
            }
        };
        dispatcher.shared.request_log.record(&parts, peer, begun, routed.status(), routed.error());
        routed.count();
        if !body.is_consumed() {
            Box::pin(body.discard(&parts.headers)).await;
        }
        let outcome = match routed {
            Routed::Other(response) => Outcome::Response(Box::new(response)),
            Routed::Api(reply, wants) => {
                Outcome::Api(Box::new(ApiReply { reply, wants, config, spare: parts.headers }))
            }
        };
        if dispatcher.is_reserve {
            stop.trigger();
        } else if body.is_consumed() {
            return outcome;
        }
        let mut response = outcome.into_response();
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        Outcome::Response(Box::new(response))
    })
}

/// How far routing gets a request.
enum Step {
    Done(Routed),
    Query(Box<PendingRead>, Accounting),
    Again(Box<Again>),
}

/// A request that is routed once more. It is limited, audited and measured as one.
struct Again {
    /// The datacenter that has refused it, because it forwards it to Consul.
    owner: Str,
    refusals: u8,
    audited: Option<Box<Audited>>,
}

/// What a handler returns.
enum Handled {
    Reply(Reply),
    Query(Box<PendingRead>),
}

impl<T: Into<Reply>> From<T> for Handled {
    fn from(reply: T) -> Self {
        Self::Reply(reply.into())
    }
}

/// A read that cannot be answered at once.
struct PendingRead {
    plan: Read,
    /// The version that the response will at least have.
    version: Option<Version>,
}

impl PendingRead {
    /// Reads once more without blocking, because the agent is stopping. The client sees a wait that has ended, not an error.
    async fn last_reply(&mut self, shared: &Shared, gzip: bool) -> Reply {
        self.plan.options.min_index = 0;
        let reply = timeout(LAST_READ_TIMEOUT, read::ask(shared, &self.plan, None, gzip)).await;
        reply.unwrap_or_else(|_elapsed| self.plan.fail(RequestError::ShuttingDown))
    }
}

/// What remains to be done for an API request once it has a reply.
struct Accounting {
    /// The route under which it is measured.
    route: &'static Route,
    wants: Wants,
    audited: Option<Box<Audited>>,
    /// As in [`Again`].
    refusals: u8,
}

impl Accounting {
    /// Whether [`Self::conclude`] would do more than [`Self::measure`].
    fn needs_context(&self, reply: &Reply) -> bool {
        self.audited.is_some() || reply.status == StatusCode::FORBIDDEN || reply.error().is_some()
    }

    /// Explains a denial, and completes the audit record and the metrics, unless the request is to be forwarded.
    async fn conclude(
        self,
        dispatcher: &Dispatcher,
        ctx: &Ctx<'_>,
        path: &str,
        mut reply: Reply,
        begun: Instant,
    ) -> Result<Routed, Box<Again>> {
        if self.refusals < forwarding::ATTEMPTS_MAX
            && let Some(owner) =
                reply.error().and_then(|error| forwarding::refused_by(ctx.method, path, error))
        {
            return Err(Box::new(Again { owner, refusals: self.refusals + 1, audited: self.audited }));
        }
        // A shortened message no longer names the resource that an explanation would be about.
        let shortened = reply.shorten_error();
        if reply.status == StatusCode::FORBIDDEN && ctx.config.acl_enabled && !shortened {
            reply = Box::pin(explained(ctx, &dispatcher.explanations, reply)).await;
        }
        if let Some(audited) = &self.audited {
            audited.end(ctx, &reply);
        }
        Ok(self.measure(ctx.server, ctx.method, reply, begun))
    }

    fn measure(&self, server: &Shared, method: &Method, reply: Reply, begun: Instant) -> Routed {
        server.agent.request_done(
            self.route.pattern,
            self.route.rules.load,
            method.as_str(),
            begun.elapsed(),
        );
        Routed::Api(reply, self.wants)
    }
}

/// The result of a request.
enum Routed {
    /// From an API endpoint, before encoding.
    Api(Reply, Wants),
    /// A redirect, a file of the UI, a profile or an unknown path.
    Other(Response<ReplyBody>),
}

impl Step {
    fn empty(status: StatusCode) -> Self {
        Self::other(plain_response(Reply::new(status, Content::None, ""), None))
    }

    fn other(response: Response<ReplyBody>) -> Self {
        Self::Done(Routed::Other(response))
    }
}

impl Routed {
    fn status(&self) -> StatusCode {
        match self {
            Self::Api(reply, _) => reply.status,
            Self::Other(response) => response.status(),
        }
    }

    /// Counts the response for its caller.
    fn count(&self) {
        let (body, is_refused) = match self {
            Self::Api(reply, _) => {
                (&reply.body, reply.extra.iter().any(|(name, _)| name == header::RETRY_AFTER))
            }
            Self::Other(response) => (response.body(), response.status() == StatusCode::TOO_MANY_REQUESTS),
        };
        current::respond(if let ReplyBody::Bytes(body) = body { body.len() } else { 0 }, is_refused);
    }

    /// The error message, possibly empty. `None` also where the status is a result, as for a missing key or a critical service.
    fn error(&self) -> Option<&[u8]> {
        let message = match self {
            Self::Api(reply, _) => reply.error()?,
            Self::Other(response) => match response.body() {
                ReplyBody::Bytes(message) if response.status().as_u16() >= 400 => message,
                _ => return None,
            },
        };
        (!message.is_empty() || self.status() != StatusCode::NOT_FOUND).then_some(&message[..])
    }
}

/// The encoded path, as the routes have it.
fn api_path<'a>(config: &HttpConfig, parts: &'a Parts) -> &'a str {
    let path = heads::Target::of(parts).0;
    fallback::api_below(config, path).unwrap_or(path)
}

/// Finds the endpoint and runs it.
async fn route(
    dispatcher: &Dispatcher,
    config: &HttpConfig,
    parts: &Parts,
    body: &mut RequestBody,
    (peer, again): (Option<IpAddr>, Option<Box<Again>>),
    begun: Instant,
    stop: &Shutdown,
) -> Step {
    let (path, query) = (api_path(config, parts), heads::Target::of(parts).1);
    if !path.starts_with('/') {
        // `OPTIONS *` asks whether somebody is there; nothing else asks for no path.
        let status = if parts.method == Method::OPTIONS { StatusCode::OK } else { StatusCode::BAD_REQUEST };
        return Step::empty(status);
    }
    // Earlier releases stored names with control characters, which must stay removable.
    let removes = parts.method == Method::DELETE
        || ["/v1/agent/service/deregister/", "/v1/agent/check/deregister/"]
            .iter()
            .any(|p| path.starts_with(p));
    let Ok(decoded) = decode_path(path, config.allow_unprintable || removes) else {
        return Step::empty(StatusCode::BAD_REQUEST);
    };
    if let Some(cleaned) = clean(path) {
        return Step::other(redirect(&parts.method, &cleaned, query));
    }
    if dispatcher.is_reserve && !dispatcher.is_urgent(path) {
        return Step::other(plain_response(limit::refuse(&dispatcher.shared, peer), None));
    }
    let (place, tail) = match dispatcher.router.find(path) {
        Target::Place { place, tail } => (place, tail),
        Target::AddSlash => return Step::other(redirect(&parts.method, &format!("{path}/"), query)),
        Target::Profile(name) => {
            let query = query.unwrap_or("");
            let params = Params::parse(query).unwrap_or_default();
            let ctx = Ctx::new(&dispatcher.shared, config, parts, peer, name, params);
            return Step::other(Box::pin(fallback::profiling(&ctx, &decoded, query, stop)).await);
        }
        Target::None => {
            return Step::other(
                Box::pin(fallback::outside_the_api(config, path, &decoded, &parts.headers)).await,
            );
        }
    };
    let tail = unescape(tail);
    let (route, tail) = place.answering(&tail);
    let wants = Wants { pretty: config.dev_mode, gzip: accepts_gzip(&parts.headers) };
    let (owner, refusals, audited) =
        again.map_or((None, 0, None), |again| (Some(again.owner), again.refusals, again.audited));
    let mut accounting = Accounting { route: place.route, wants, audited, refusals };
    let Ok(params) = Params::parse(query.unwrap_or("")) else {
        let reply = Reply::new(StatusCode::INTERNAL_SERVER_ERROR, Content::Text, "");
        return Step::Done(accounting.measure(&dispatcher.shared, &parts.method, reply, begun));
    };
    accounting.wants.pretty |= params.has("pretty");
    let mut ctx = Ctx::new(&dispatcher.shared, config, parts, peer, tail, params);
    admission::describe(&ctx, route);
    if refusals == 0 && dispatcher.shared.agent.audits() {
        accounting.audited = Some(Box::new(Box::pin(Audited::begin(&ctx, &decoded)).await));
    }
    let mut reply = match respond(
        &mut ctx,
        (place, route),
        (path, &decoded),
        body,
        (accounting.wants, begun, owner),
        stop,
    )
    .await
    {
        Handled::Reply(reply) => reply,
        Handled::Query(query) => return Step::Query(query, accounting),
    };
    if packing::is_large(&reply) {
        reply = Box::pin(dispatcher.shared.packer.pack(reply, &mut accounting.wants)).await;
    }
    if !accounting.needs_context(&reply) {
        return Step::Done(accounting.measure(&dispatcher.shared, &parts.method, reply, begun));
    }
    Box::pin(accounting.conclude(dispatcher, &ctx, path, reply, begun))
        .await
        .map_or_else(Step::Again, Step::Done)
}

/// Block list, OPTIONS, method, write address, handler.
async fn respond(
    ctx: &mut Ctx<'_>,
    (place, route): (&Place, &'static Route),
    (encoded, path): (&str, &str),
    body: &mut RequestBody,
    (wants, begun, owner): (Wants, Instant, Option<Str>),
    stop: &Shutdown,
) -> Handled {
    if is_blocked(ctx.config, path) {
        return HttpError::new(StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration").into();
    }
    if *ctx.method == Method::OPTIONS {
        return Reply::empty().with("allow", &place.route.allow()).into();
    }
    let Some((needs, handler)) = route.handler(ctx.method) else {
        let text = format!("method {} not allowed", ctx.method);
        let refused = HttpError::new(StatusCode::METHOD_NOT_ALLOWED, text);
        return Reply::from(refused).with("allow", &route.allow_instead()).into();
    };
    if *ctx.method != Method::GET && fallback::is_foreign(ctx) {
        let text = "A page of another origin may not write here; http_config.response_headers can allow it with \
                    Access-Control-Allow-Origin";
        return HttpError::new(StatusCode::FORBIDDEN, text).into();
    }
    if !may_write(ctx) {
        return HttpError::new(StatusCode::FORBIDDEN, "Access is restricted").into();
    }
    let is_counted = route.rules.load != Load::Agent && owner.is_none();
    if is_counted
        && let Err(e) = admission::count(ctx, route, begun)
        && let Some(reply) = Box::pin(admission::refuse(ctx, (route, handler), body, e)).await
    {
        admission::name_refused(ctx, route);
        return reply.into();
    }
    if is_counted && let Err(e) = ctx.agent().admit(*ctx.method != Method::GET, begun) {
        admission::name_refused(ctx, route);
        return HttpError::from(e).into();
    }
    if ctx.params.blocks()
        && let Err(e) = current::check_headroom(|| true)
    {
        admission::name_refused(ctx, route);
        return HttpError::from(e).into();
    }
    if route.rules.acl && !ctx.config.acl_enabled {
        return HttpError::acl_disabled().into();
    }
    if forwarding::is_wanted(ctx, encoded, owner.as_ref()) {
        let (max, see) = body_max(
            ctx.config,
            if let Handler::Wait(_, limit) = handler { limit } else { BodyLimit::Default },
        );
        let forwarded = Box::pin(async {
            match body.read(max, ctx.config.body_read_timeout, see).await {
                Ok(body) => forwarding::forward(ctx, encoded, body, owner, stop).await,
                Err(e) => Some(e.into()),
            }
        });
        if let Some(reply) = forwarded.await {
            return reply.into();
        }
    }
    if !matches!(needs, Needs::Decided | Needs::Nothing)
        && ctx.config.acl_enabled
        && let Err(e) = Box::pin(let_in(ctx, needs)).await
    {
        return e.into();
    }
    if needs == Needs::Decided && ctx.config.acl_enabled && route.rules.inherits {
        let token = ctx.token();
        match ctx.agent().token_tenancy_now(&token) {
            Some(tenancy) if tenancy.is_default() => {}
            Some(tenancy) => ctx.inherit(&tenancy),
            None if ctx.names_partition() && ctx.names_namespace() => {}
            None => {
                let found = ctx.agent().token_tenancy(&token).await;
                match found {
                    Ok(tenancy) => ctx.inherit(&tenancy),
                    Err(e) => return HttpError::from(e).into(),
                }
            }
        }
    }
    if route.rules.owner != Owner::Any && !ctx.is_default_tenancy() {
        let reads = *ctx.method == Method::GET;
        let owner = route.rules.owner;
        let all = (owner == Owner::ExistsOrWildcard || owner == Owner::ExistsOrAll && reads)
            && ctx.all_namespaces();
        let tenancy = if all { ctx.tenancy().node_scope() } else { ctx.tenancy() };
        // A read finds nothing in a namespace that is yet to be created, and imported rows are in the peer's namespaces.
        let may_exist =
            || [tenancy.partition(), tenancy.namespace()].iter().all(|n| owner_name("", n).is_ok());
        if !(reads && may_exist())
            && let Err(e) = Box::pin(must_exist(ctx, &tenancy)).await
        {
            return e.into();
        }
    }
    let handled = match handler {
        Handler::Now(f) => current::turn_if_costly(0).await.map_err(HttpError::from).and_then(|()| f(ctx)),
        Handler::Read(f, form, meta) => {
            let cached = match read(ctx, f, (form, meta), wants.gzip, stop) {
                ControlFlow::Break(handled) => return handled,
                ControlFlow::Continue(cached) => cached,
            };
            Ok(cached.await)
        }
        Handler::Wait(f, limit) => {
            let (max, see) = body_max(ctx.config, limit);
            match body.read(max, ctx.config.body_read_timeout, see).await {
                Ok(body) => wait(ctx, f, body, stop).await,
                Err(e) => Err(e),
            }
        }
        Handler::Upload(f) => match body.take() {
            Ok(stream) => f(ctx, stream).await.inspect(|_| *body = RequestBody::Consumed(Bytes::new())),
            Err(e) => Err(e),
        },
    };
    handled.unwrap_or_else(Reply::from).into()
}

/// Finds out who asks, and refuses who may not.
async fn let_in(ctx: &mut Ctx<'_>, needs: Needs) -> Result<(), HttpError> {
    let caller = ctx.agent().caller(&ctx.token()).await?;
    ctx.inherit(&caller.tenancy);
    let needed = match needs {
        Needs::Decided | Needs::Nothing | Needs::Items => None,
        Needs::One(Resource::Acl, Level::Read) => {
            Some(Permission { tenancy: ctx.tenancy(), ..Permission::of(Resource::Acl, Level::Read) })
        }
        Needs::One(resource, level) => Some(Permission::of(resource, level)),
        Needs::Here(resource, level) => {
            Some(Permission::named(resource, level, &ctx.config.tenancy, &ctx.config.node_name))
        }
    };
    if let Some(needed) = needed {
        caller.require(&needed)?;
    }
    ctx.caller = Some(caller);
    Ok(())
}

const TXN_LIMIT_PAGE: &str = "txn_max_req_len in the manual's configuration reference";
const KV_LIMIT_PAGE: &str = "kv_max_value_size in the manual's configuration reference";
const BODY_LIMIT_PAGE: &str = "http_max_request_body_size in the manual's configuration reference";

/// The largest body of a request, and the setting that decides it.
fn body_max(config: &HttpConfig, limit: BodyLimit) -> (usize, Option<&'static str>) {
    let (max, see) = match limit {
        BodyLimit::Default => (config.max_body, None),
        BodyLimit::Kv => (config.kv_max_value_size, Some(KV_LIMIT_PAGE)),
        BodyLimit::Txn => (config.txn_max_req_len.max(config.kv_max_value_size), Some(TXN_LIMIT_PAGE)),
    };
    if config.is_max_body_configured && config.max_body <= max {
        (config.max_body, Some(BODY_LIMIT_PAGE))
    } else {
        (max, see)
    }
}

/// Answers a read from the local state, or returns what the servers have to be asked. Continues with the reply of the agent's cache,
/// if that is asked for. Only that may wait, so the plan takes no space in the future of every request.
fn read<'a>(
    ctx: &'a Ctx<'_>,
    plan: ReadFn,
    shown: (Form, Meta),
    wants_gzip: bool,
    stop: &'a Shutdown,
) -> ControlFlow<Handled, BoxFuture<'a, Reply>> {
    let server = ctx.server;
    let mut plan = match plan(ctx) {
        Ok(plan) => plan,
        Err(e) => return ControlFlow::Break(e.into()),
    };
    (plan.form, plan.meta) = shown;
    plan.wan_addrs = ctx.config.translate_wan_addrs && plan.options.datacenter.is_some();
    if let Some(control) = plan.cached {
        let cached = async move {
            let _in_progress = server.in_progress.subscribe();
            if let Some(reply) = stop.race(server.agent_cache.answer(server, &plan, control)).await {
                return reply;
            }
            plan.options.min_index = 0;
            let last = timeout(LAST_READ_TIMEOUT, server.agent_cache.answer(server, &plan, control)).await;
            last.unwrap_or_else(|_elapsed| HttpError::from(RequestError::ShuttingDown).into())
        };
        return ControlFlow::Continue(Box::pin(cached));
    }
    ControlFlow::Break(match ctx.params.get("watch") {
        "" => match read::begin(server, &plan, wants_gzip) {
            read::Begun::Done(reply) => reply.into(),
            read::Begun::Ask(version) => Handled::Query(Box::new(PendingRead { plan, version })),
        },
        "sse" => crate::sse::stream(ctx, plan).unwrap_or_else(Reply::from).into(),
        other => crate::sse::unknown(other).into(),
    })
}

/// Runs a handler that takes time. Writes run to their end, so that nobody is told less than what happened. When the agent stops, a read
/// runs once more without blocking.
async fn wait(ctx: &mut Ctx<'_>, handler: WaitFn, body: Bytes, stop: &Shutdown) -> Result<Reply, HttpError> {
    let _in_progress = ctx.server.in_progress.subscribe();
    current::turn_if_costly(body.len()).await?;
    if *ctx.method != Method::GET {
        return handler(ctx, body).await;
    }
    tokio::select! {
        biased;
        done = handler(ctx, body.clone()) => return done,
        () = stop.wait() => {}
    }
    ctx.params.unblock();
    let last = Box::pin(timeout(LAST_READ_TIMEOUT, handler(ctx, body))).await;
    last.unwrap_or_else(|_elapsed| Err(RequestError::ShuttingDown.into()))
}

fn is_blocked(config: &HttpConfig, path: &str) -> bool {
    let is_listed =
        |path: &str| config.block_endpoints.iter().any(|prefix| path.starts_with(prefix.as_str()));
    !config.block_endpoints.is_empty()
        && (is_listed(path) || origin(path).is_some_and(|origin| is_listed(&origin)))
}

fn may_write(ctx: &Ctx<'_>) -> bool {
    let allowed = &ctx.config.allow_write_http_from;
    *ctx.method == Method::GET
        || allowed.is_empty()
        || ctx.peer.is_none_or(|ip| allowed.iter().any(|block| block.contains(ip)))
}

/// The path as text; refused when an escape is damaged or a character cannot be printed.
fn decode_path(path: &str, allow_unprintable: bool) -> Result<Cow<'_, str>, ()> {
    let decoded = if path.contains('%') {
        if !escapes_are_valid(path) {
            return Err(());
        }
        unescape(path)
    } else {
        Cow::Borrowed(path)
    };
    let is_ascii = decoded.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if is_ascii || allow_unprintable || decoded.chars().all(is_printable) { Ok(decoded) } else { Err(()) }
}

fn is_printable(c: char) -> bool {
    c == ' '
        || c.is_ascii_graphic()
        || !(c.is_control()
            || c.is_whitespace()
            // Invisible formatting characters and private ones.
            || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
                | '\u{feff}' | '\u{e000}'..='\u{f8ff}' | '\u{f0000}'..='\u{10ffff}'))
}

/// Only a GET gets a page about it, and a HEAD its type.
fn redirect(method: &Method, to: &str, query: Option<&str>) -> Response<ReplyBody> {
    let location = query.map_or_else(|| to.to_owned(), |q| format!("{to}?{q}"));
    let page = Content::Other("text/html; charset=utf-8");
    let (content, body) = match *method {
        Method::GET => {
            let escaped = location
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('"', "&#34;");
            (page, format!("<a href=\"{escaped}\">Temporary Redirect</a>.\n\n"))
        }
        Method::HEAD => (page, String::new()),
        _ => (Content::None, String::new()),
    };
    // 307 keeps the method, so that a redirected write stays a write.
    let reply = Reply::new(StatusCode::TEMPORARY_REDIRECT, content, body);
    plain_response(reply.with("location", &location), None)
}
