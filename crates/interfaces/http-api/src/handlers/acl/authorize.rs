//! `/v1/internal/acl/authorize`: permission checks for the token of the request.

use super::{ReplyFuture, undecodable};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use acl::{Level, Resource};
use api::{encode as e, request};
use bytes::Bytes;
use types::Tenancy;

/// Maximum number of permission checks per request.
const QUESTIONS_MAX: usize = 64;

/// Checks a list of permissions against the request's token.
pub(crate) fn authorize<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let questions = request::authorize_questions(&body).map_err(undecodable)?;
        if questions.len() > QUESTIONS_MAX {
            return Err(HttpError::bad_request("Refusing to process more than 64 authorizations at once"));
        }
        let tenancy = ctx.tenancy();
        let mut out = Vec::with_capacity(128);
        let mut list = e::Array::open(&mut out);
        for question in &questions {
            let allow = allows(ctx, &tenancy, question)?;
            let mut o = e::Object::open(list.item());
            e::string(o.dynamic("Resource"), &question.resource);
            if !question.segment.is_empty() {
                e::string(o.dynamic("Segment"), &question.segment);
            }
            e::string(o.dynamic("Access"), &question.access);
            e::bool(o.dynamic("Allow"), allow);
            o.close();
        }
        list.close();
        Ok(Reply::json(out))
    })
}

fn allows(
    ctx: &Ctx<'_>,
    tenancy: &Tenancy,
    question: &request::AuthorizeQuestion,
) -> Result<bool, HttpError> {
    let resource =
        Resource::of_name(&question.resource).filter(|r| *r != Resource::Namespace).ok_or_else(|| {
            HttpError::bad_request(format!(
                "Invalid ACL resource requested: {:?}",
                question.resource.as_str()
            ))
        })?;
    let access = question.access.to_lowercase();
    let Some(caller) = &ctx.caller else { return Ok(true) };
    let level = match access.as_str() {
        "read" => Level::Read,
        "write" => Level::Write,
        "list" if resource == Resource::Key => Level::List,
        "write-prefix" if resource == Resource::Key => {
            return Ok(caller.rights.allows_prefix(resource, Level::Write, tenancy, &question.segment));
        }
        _ => {
            let text = format!("Invalid access level for {} resource: {}", resource.name(), question.access);
            return Err(HttpError::bad_request(text));
        }
    };
    let name = resource.is_labelled().then_some(question.segment.as_str());
    Ok(caller.rights.allows(resource, level, tenancy, name))
}
