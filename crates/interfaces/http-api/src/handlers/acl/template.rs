//! Templated policies, and the synthetic policies that they expand to.

use super::{ReplyFuture, undecodable};
use crate::{context::Ctx, error::HttpError, handlers::common::json_reply, reply::Reply};
use api::{encode as e, request};
use bytes::Bytes;
use types::{
    Str,
    acl::{
        AclPolicy, builtin,
        builtin::{TEMPLATES, Template},
    },
};

pub(crate) fn templates(_ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let mut out = Vec::with_capacity(4096);
    let mut o = e::Object::open(&mut out);
    for template in &TEMPLATES {
        e::template(o.dynamic(template.name), template);
    }
    o.close();
    Ok(Reply::json(out))
}

pub(crate) fn template(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let name = ctx.required_tail("Missing templated policy Name")?;
    let template = Template::of_name(name)
        .ok_or_else(|| HttpError::bad_request(format!("Invalid templated policy Name: {name}")))?;
    Ok(json_reply(|out| e::template(out, template)))
}

pub(crate) fn preview<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = ctx.required_tail("Missing templated policy Name")?;
        let variable = request::template_variables(&body).map_err(undecodable)?;
        let template = Template::of_name(name)
            .ok_or_else(|| HttpError::bad_request(format!("templated policy {name:?} does not exist")))?;
        template.check(&variable).map_err(|why| {
            HttpError::bad_request(format!("validation error for templated policy: {name:?}: {why}"))
        })?;
        let policy = synthetic_policy(template.rules(&variable), Vec::new());
        Ok(json_reply(|out| e::acl_policy(out, &policy)))
    })
}

pub(super) fn synthetic(grants: &types::acl::AclGrants) -> Vec<AclPolicy> {
    let services = grants.services.iter().map(|i| (builtin::service_rules(i), i.datacenters.clone()));
    let nodes = grants.nodes.iter().map(|i| (builtin::node_rules(i), vec![i.datacenter.clone()]));
    let templated =
        grants.templated.iter().filter_map(|p| Some((builtin::templated_rules(p)?, p.datacenters.clone())));
    services
        .chain(nodes)
        .chain(templated)
        .map(|(rules, datacenters)| synthetic_policy(rules, datacenters))
        .collect()
}

fn synthetic_policy(rules: String, datacenters: Vec<Str>) -> AclPolicy {
    // Hash with fixed seeds, so that the same rules always yield the same policy ID.
    let id = format!("{:016x}", ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(&rules));
    AclPolicy {
        name: Str::from(format!("synthetic-policy-{id}")),
        id: Str::from(id),
        description: Str::new_static("synthetic policy generated from templated policy or identity"),
        rules: Str::from(rules),
        datacenters,
        ..AclPolicy::default()
    }
}
