//! The mesh's authority: roots, settings, leaves, and who may talk to whom.

use super::{agent_services::wait_time, intentions::authorized};
use crate::{
    context::{Ctx, parse_bool},
    error::HttpError,
    options::{Family, query_options},
    port::{MeshProxy, ProxyRequest, ProxySource},
    read::{CacheControl, Read},
    reply::{Content, Reply},
    shape::Shape,
};
use acl::{Level, Resource};
use api::request::{authorize_request, ca_configuration};
use bytes::Bytes;
use connect_ca::{Identity, SpiffeId};
use http::StatusCode;
use runtime::BoxFuture;
use serde_json::{Map, Value, json};
use types::{
    Tenancy,
    query::{Query, QueryOptions, QueryResponse, QueryResult},
    record::{NodeService, ServiceKind},
};

const READ_ONLY: &str = "Provider State is read-only. It must be omitted or identical to the current value";

fn enabled(ctx: &Ctx<'_>) -> Result<(), HttpError> {
    if ctx.config.connect_enabled {
        return Ok(());
    }
    Err(HttpError::internal("Connect must be enabled in order to use this endpoint"))
}

pub(crate) fn roots(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let shape = match ctx.params.get("pem") {
        "" => Shape::Plain,
        text => match parse_bool(text) {
            Some(true) => Shape::Pem,
            Some(false) => Shape::Plain,
            None => return Err(HttpError::bad_request("The 'pem' query parameter must be a boolean value")),
        },
    };
    Ok(Read { shape, ..read(ctx)? })
}

/// The agent's form: from the cache, unless `http_config.use_cache` is off.
pub(crate) fn agent_roots(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read { cached: ctx.config.use_cache.then(CacheControl::default), ..read(ctx)? })
}

fn read(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    enabled(ctx)?;
    let options = query_options(ctx, Family::Other)?;
    let now = || i64::try_from(ctx.server.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    Ok(Read { now: ctx.config.shows_days_remaining.then(now), ..Read::plain(Query::CaRoots, options) })
}

pub(crate) fn configuration(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    enabled(ctx)?;
    let options = query_options(ctx, Family::Other)?;
    Ok(Read::plain(Query::CaConfig, options))
}

pub(crate) fn configure<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        enabled(ctx)?;
        let (update, state) = ca_configuration(&body).map_err(|e| HttpError::decode(&e))?;
        let datacenter = ctx.datacenter();
        if let Some(state) = state {
            let options = QueryOptions {
                datacenter: datacenter.clone().map(Into::into),
                token: ctx.token(),
                ..QueryOptions::default()
            };
            let now = match ctx.server.query.query(Query::CaConfig, options).await?.result {
                QueryResult::CaConfig(config) => config.and_then(|c| c.state()),
                _ => None,
            };
            if now != Some(state.to_json()) {
                return Err(HttpError::bad_request(READ_ONLY));
            }
        }
        ctx.agent().configure_ca(datacenter.as_deref(), update, ctx.token()).await?;
        Ok(Reply::empty())
    })
}

pub(crate) fn leaf<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        enabled(ctx)?;
        if ctx.tail.is_empty() {
            return Err(HttpError::internal("URI must be either service, agent, server, or kind"));
        }
        // The agent may have the certificate already, with its key.
        ctx.require(Resource::Service, Level::Write, &ctx.tenancy(), ctx.tail)?;
        super::must_exist(ctx, &ctx.tenancy()).await?;
        let min_index = match ctx.params.get("index") {
            "" => 0,
            text => text.parse().map_err(|_e| HttpError::bad_request("Invalid index"))?,
        };
        // Leaves change seldom: who names no time waits as long as anybody may.
        let wait = if ctx.params.has("wait") { wait_time(ctx)? } else { ctx.config.max_query_time };
        let (leaf, hit) = ctx.agent().leaf(&ctx.tenancy(), ctx.tail, min_index, wait, ctx.token()).await?;
        let mut out = Vec::with_capacity(2048);
        api::encode::service_leaf(&mut out, &leaf);
        let index = leaf.cert.index.to_string();
        Ok(Reply::json(out).with("x-consul-index", &index).with("x-cache", if hit { "HIT" } else { "MISS" }))
    })
}

pub(crate) fn authorize<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        enabled(ctx)?;
        let request = authorize_request(&body).map_err(|e| HttpError::decode(&e))?;
        if request.target.is_empty() {
            return Err(HttpError::bad_request("Target service must be specified"));
        }
        ctx.require(Resource::Service, Level::Write, &ctx.tenancy(), &request.target)?;
        let id = SpiffeId::parse(&request.client_cert_uri)
            .map_err(|_why| HttpError::bad_request("ClientCertURI not a valid Connect identifier"))?;
        let Identity::Service { partition, namespace, service, .. } = &id.who else {
            return Err(HttpError::bad_request("ClientCertURI not a valid Service identifier"));
        };
        let (from, to) = (Tenancy::new(partition, namespace), ctx.tenancy());
        let decision = authorized(ctx, &id.trust_domain, (&from, service), (&to, &request.target)).await?;
        let mut out = Vec::new();
        api::encode::authorization(&mut out, decision.allowed, &decision.text);
        Ok(Reply::json(out).status(StatusCode::OK).with("x-cache", "MISS"))
    })
}

/// The proxies that this agent configures, and how far each is.
pub(crate) fn proxies(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let time = |ms: i64| if ms > 0 { api::time::rfc3339(ms) } else { String::new() };
    let one = |p: MeshProxy| {
        let refused = p.refused.iter().map(|(kind, name, why)| {
            json!({ "Type": kind.as_str(), "Name": name.as_str(), "Reason": why.as_str() })
        });
        json!({
            "ID": p.id.as_str(),
            "Node": p.node.as_str(),
            "Service": p.service.as_str(),
            "EnvoyVersion": p.version.as_str(),
            "BuiltIn": p.built_in,
            "ConnectedSince": time(p.since_ms.cast_signed()),
            "CertificateEnd": time(p.certificate_end.saturating_mul(1000)),
            "Current": p.current,
            "Resources": p.resources.iter().map(|(kind, n)| (kind.to_string(), json!(n))).collect::<Map<_, _>>(),
            "Refused": refused.collect::<Vec<_>>(),
        })
    };
    let all: Vec<Value> = ctx.agent().proxies().into_iter().map(one).collect();
    Ok(Reply::json(Value::Array(all).to_string()))
}

/// The configuration of a proxy that is registered on the node `node-name`, by default the agent's. Not in Consul.
pub(crate) fn registered_configuration<'a>(
    ctx: &'a Ctx<'a>,
    _body: Bytes,
) -> BoxFuture<'a, Result<Reply, HttpError>> {
    let source = match ctx.params.get("node-name") {
        "" => ProxySource::Agent,
        node => ProxySource::Node(node.into()),
    };
    Box::pin(configuration_of(ctx, ctx.tail, source))
}

/// The same for one that is not registered: the body is what its registration would be.
pub(crate) fn given_configuration<'a>(
    ctx: &'a Ctx<'a>,
    body: Bytes,
) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let service = api::request::service_definition(&body).map_err(|e| HttpError::decode(&e))?;
        let proxy = service.proxy.filter(|p| !p.destination_service_name.is_empty());
        let Some(proxy) = proxy.filter(|_| service.kind == "connect-proxy") else {
            let text = "Kind must be connect-proxy, and Proxy.DestinationServiceName say for which service";
            return Err(HttpError::bad_request(text));
        };
        let id = if service.id.is_empty() { &service.name } else { &service.id };
        let given = NodeService {
            kind: ServiceKind::ConnectProxy,
            id: id.clone().into(),
            service: service.name.clone().into(),
            address: service.address,
            port: service.port,
            ports: service.ports,
            socket_path: service.socket_path,
            proxy: Some(proxy),
            tenancy: ctx.tenancy(),
            ..NodeService::default()
        };
        configuration_of(ctx, id, ProxySource::Given(Box::new(given))).await
    })
}

async fn configuration_of(ctx: &Ctx<'_>, id: &str, source: ProxySource) -> Result<Reply, HttpError> {
    enabled(ctx)?;
    let (known, wait) = (ctx.params.get("hash"), wait_time(ctx)?);
    let invalid = |_text| HttpError::bad_request("Invalid plan: it must be a positive number");
    let plan_format =
        ctx.params.has("plan").then(|| ctx.params.get("plan").parse()).transpose().map_err(invalid)?;
    let request = ProxyRequest { source, plan_format };
    let found = ctx.agent().proxy_configuration(id, &ctx.tenancy(), request, known, wait, ctx.token());
    let (hash, value) = found.await?;
    Ok(Reply::json(value.to_string()).with("x-consul-contenthash", &hash))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let mut out = Vec::new();
    match &response.result {
        QueryResult::CaRoots(roots) if read.shape == Shape::Pem => {
            api::encode::ca_pem(&mut out, roots);
            return Reply::new(StatusCode::OK, Content::Other("application/pem-certificate-chain"), out);
        }
        QueryResult::CaRoots(roots) => api::encode::ca_roots(&mut out, roots, read.now),
        QueryResult::CaConfig(Some(config)) => api::encode::ca_config(&mut out, config),
        QueryResult::CaConfig(None) => {
            let text = "the certificate authority is not initialized yet, try again later";
            return Reply::new(StatusCode::INTERNAL_SERVER_ERROR, Content::Text, text);
        }
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
