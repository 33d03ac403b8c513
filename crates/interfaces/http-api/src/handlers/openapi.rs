//! `/v1/openapi.json`: the OpenAPI description of this API.

use crate::{
    context::Ctx,
    error::HttpError,
    reply::{Content, Reply},
};
use http::StatusCode;

const DOCUMENT: &[u8] = include_bytes!("../../../../../docs/reference/openapi.json");

pub(crate) fn document(_ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    // Avoid `Content::Json`, with which `?pretty` would re-indent the document.
    Ok(Reply::new(StatusCode::OK, Content::Other("application/json"), DOCUMENT))
}
