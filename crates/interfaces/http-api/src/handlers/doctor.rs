//! `/v1/operator/doctor`: what is wrong in this datacenter and in those federated with it. Not in Consul.

use super::{common::ReplyFuture, config_plan};
use crate::{
    HttpServer, admission, context::Ctx, error::HttpError, params::Params, port::Examination, reply::Reply,
};
use acl::{Level, Resource};
use bytes::Bytes;
use diagnosis::{Finding, Kind, Report, Unknown};
use std::time::Duration;
use types::SecretToken;

/// Config entries are checked beside the examination, and without a leader not at all.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn report<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let skips_config = ctx.flag("skip-config")?;
        let config = async { if skips_config { (Vec::new(), None) } else { config_problems(ctx).await } };
        let (examined, (problems, reason)) = tokio::join!(biased; ctx.agent().examine(ctx.token()), config);
        let Examination { datacenters, mut unknown } = examined?;
        let datacenter = types::names::fold(&ctx.config.datacenter);
        unknown.extend(reason.map(|reason| Unknown {
            datacenter,
            subject: "config entries".to_owned(),
            reason,
        }));
        let report = Report::new(&datacenters, problems, unknown);
        serde_json::to_vec(&report).map(Reply::json).map_err(|error| HttpError::internal(error.to_string()))
    })
}

pub(crate) fn note_pods<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let partition = ctx.tenancy().node_scope();
        ctx.require(Resource::Mesh, Level::Write, &partition, "")?;
        let audit = serde_json::from_slice(&body)
            .map_err(|error| HttpError::bad_request(format!("Request decode failed: {error}")))?;
        ctx.agent().note_pods(partition.partition(), audit).map_err(HttpError::bad_request)?;
        Ok(Reply::bool(true))
    })
}

impl HttpServer {
    /// The problems of `config check` in the agent's partition, if `token` can read all that the check needs.
    pub async fn config_findings(&self, token: &SecretToken) -> Option<Vec<Finding>> {
        let shared = &self.dispatcher().shared;
        let request = http::Request::builder().header("x-consul-token", token.expose());
        let ((parts, ()), config) = (request.body(()).ok()?.into_parts(), shared.config.load_full());
        let ctx = Ctx::new(shared, &config, &parts, None, "", Params::default());
        let (findings, gap) = shared.governor.serve(admission::unrouted(None), config_problems(&ctx)).await;
        gap.is_none().then_some(findings)
    }
}

/// The problems of `config check`, and why they may not be all.
async fn config_problems(ctx: &Ctx<'_>) -> (Vec<Finding>, Option<String>) {
    let check = async {
        let is_anonymous = ctx.config.acl_enabled && ctx.token().is_empty();
        let is_limited = is_anonymous && !ctx.agent().caller(&ctx.token()).await?.rights.allows_everything();
        // An anonymous client must not learn whether ACLs filtered the results.
        if is_limited { Ok((Vec::new(), true)) } else { config_plan::problems(ctx).await }
    };
    match tokio::time::timeout(CONFIG_TIMEOUT, check).await {
        // What the token cannot read would count as missing.
        Ok(Ok((_, true))) => {
            (Vec::new(), Some("the token cannot read all entries, services and nodes".to_owned()))
        }
        Ok(Ok((problems, false))) => {
            let finding = |problem: String| Finding {
                datacenter: types::names::fold(&ctx.config.datacenter),
                ..Finding::new(Kind::ConfigProblem, "", &problem).keyed(&problem)
            };
            (problems.iter().map(ToString::to_string).map(finding).collect(), None)
        }
        Ok(Err(error)) => (Vec::new(), Some(error.text)),
        Err(_elapsed) => (
            Vec::new(),
            Some(format!(
                "the check needs a leader, and has not ended within {} s",
                CONFIG_TIMEOUT.as_secs()
            )),
        ),
    }
}
