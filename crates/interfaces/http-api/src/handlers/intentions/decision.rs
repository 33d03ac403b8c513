//! Whether a connection is allowed: `/v1/connect/intentions/check` and `/v1/agent/connect/authorize`.

use super::{ReplyFuture, names::pair, plain_options, unexpected};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use bytes::Bytes;
use entries::{Decision, decide_for_peer};
use std::sync::Arc;
use types::{
    RequestError, Str, Tenancy,
    entry::ConfigEntry,
    peering::{PeeringQuery, PeeringRows, TrustBundle},
    query::{IntentionsAbout, Query, QueryResult},
};

type Service<'a> = (&'a Tenancy, &'a str);

/// Returns the highest-precedence intention that matches a source from `peer`, or a local source if `peer` is empty.
async fn matched(
    ctx: &Ctx<'_>,
    peer: &str,
    source: Service<'_>,
    (tenancy, destination): Service<'_>,
) -> Result<Option<Decision>, HttpError> {
    let names = [destination, source.1].map(Str::new).to_vec();
    let query = Query::Intentions { tenancy: tenancy.clone(), about: IntentionsAbout::Decision, names };
    let answer = ctx.server.query.query(query, plain_options(ctx, ctx.datacenter())).await?;
    let QueryResult::ConfigEntries(found) = answer.result else { return Err(unexpected()) };
    // Older servers do not support this query and return all entries, so filter here.
    let own = |entry: &&ConfigEntry| entry.name == "*" || entry.name.eq_ignore_ascii_case(destination);
    Ok(decide_for_peer(found.iter().map(Arc::as_ref).filter(own), peer, source))
}

fn default_decision(ctx: &Ctx<'_>) -> Decision {
    let is_configured = matches!(ctx.config.default_intention_policy.as_str(), "allow" | "deny");
    let why = if is_configured { "Default intention policy" } else { "Default behavior configured by ACLs" };
    Decision { allowed: allowed_by_default(ctx), text: why.to_owned() }
}

/// Whether a connection is allowed when no intention matches.
pub(in crate::handlers) fn allowed_by_default(ctx: &Ctx<'_>) -> bool {
    let config = ctx.config;
    let policy = config.default_intention_policy.as_str();
    entries::allowed_by_default(policy, &config.acl_default_policy) && !ctx.agent().is_strict()
}

async fn is_local(ctx: &Ctx<'_>, trust_domain: &str) -> Result<bool, HttpError> {
    let answer = ctx.server.query.query(Query::CaRoots, plain_options(ctx, ctx.datacenter())).await?;
    let QueryResult::CaRoots(roots) = answer.result else { return Err(unexpected()) };
    Ok(roots.trust_domain.eq_ignore_ascii_case(trust_domain))
}

async fn trust_bundles(ctx: &Ctx<'_>, partition: &str) -> Result<Vec<Arc<TrustBundle>>, HttpError> {
    let query = Query::Peering(PeeringQuery::TrustBundles { partition: Str::new(partition), service: None });
    let answer = ctx.server.query.query(query, plain_options(ctx, ctx.datacenter())).await;
    match answer.map(|answer| answer.result) {
        Ok(QueryResult::Peering(PeeringRows::TrustBundles(bundles))) => Ok(bundles),
        Ok(_) => Err(unexpected()),
        // A server too old to support this query has no peerings.
        Err(RequestError::Malformed(_)) => Ok(Vec::new()),
        Err(e) => Err(e.into()),
    }
}

/// Authorizes the identity in a client certificate. An intention with a local source allows only callers from the local trust domain.
pub(in crate::handlers) async fn authorized(
    ctx: &Ctx<'_>,
    trust_domain: &str,
    source: Service<'_>,
    destination: Service<'_>,
) -> Result<Decision, HttpError> {
    if is_local(ctx, trust_domain).await? {
        return Ok(matched(ctx, "", source, destination).await?.unwrap_or_else(|| default_decision(ctx)));
    }
    let untrusted = || Decision {
        allowed: false,
        text: format!(
            "Partition {:?} of trust domain {trust_domain:?} is neither local nor a peer",
            source.0.partition()
        ),
    };
    let mut bundles = trust_bundles(ctx, destination.0.partition()).await?;
    bundles.retain(|bundle| bundle.trust_domain.eq_ignore_ascii_case(trust_domain));
    if bundles.is_empty() {
        // The certificate is from an unknown trust domain, so no intention can allow it. If none matches, the default policy still applies,
        // as in Consul: the API caller is trusted to have verified the certificate.
        return Ok(match matched(ctx, "", source, destination).await? {
            Some(decision) if decision.allowed => untrusted(),
            Some(denied) => denied,
            None => default_decision(ctx),
        });
    }
    // One remote partition may be peered under several peer names. Intentions must allow the connection for every name.
    let (imported, mut decision) = (destination.0.named("", source.0.namespace()), None);
    for bundle in bundles.iter().filter(|b| b.exported_partition.eq_ignore_ascii_case(source.0.partition())) {
        let found = matched(ctx, &bundle.peer, (&imported, source.1), destination).await?;
        if !decision.insert(found.unwrap_or_else(|| default_decision(ctx))).allowed {
            break;
        }
    }
    Ok(decision.unwrap_or_else(untrusted))
}

pub(crate) fn check<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let pair = pair(ctx)?;
        let kind = ctx.params.get("source-type");
        if !matches!(kind, "" | "consul") {
            return Err(HttpError::internal(format!("unsupported SourceType: {kind:?}")));
        }
        if !pair.sameness_group.is_empty() {
            return Err(HttpError::internal("source is invalid: name a member of the sameness group"));
        }
        let found = matched(ctx, &pair.peer, (&pair.from, &pair.source), (&pair.tenancy, &pair.destination));
        let allowed = found.await?.map_or_else(|| allowed_by_default(ctx), |decision| decision.allowed);
        Ok(Reply::json(format!("{{\"Allowed\":{allowed}}}")))
    })
}
