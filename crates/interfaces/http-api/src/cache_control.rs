//! The `cached` parameter and the `Cache-Control` header of a request.

use crate::{context::Ctx, error::HttpError, read::CacheControl};
use std::time::Duration;

/// The cache directives of a request; `None` if it bypasses the agent cache.
pub(crate) fn cache_control(ctx: &Ctx<'_>) -> Result<Option<CacheControl>, HttpError> {
    if !ctx.config.use_cache || !ctx.params.has("cached") {
        return Ok(None);
    }
    parse(ctx.header("cache-control").unwrap_or("")).map(Some)
}

fn parse(header: &str) -> Result<CacheControl, HttpError> {
    let mut control = CacheControl::default();
    for part in header.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let seconds = || {
            let n = value.trim().parse::<u64>();
            n.map(Duration::from_secs).map_err(|_e| HttpError::bad_request("Invalid Cache-Control header."))
        };
        match name.trim().to_ascii_lowercase().as_str() {
            "max-age" => control.max_age = Some(seconds()?),
            "must-revalidate" => control.max_age = Some(Duration::ZERO),
            "stale-if-error" => control.stale_if_error = seconds()?,
            _ => {}
        }
    }
    Ok(control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_control_header() {
        let secs = Duration::from_secs;
        assert_eq!(parse(""), Ok(CacheControl::default()));
        assert_eq!(
            parse("Max-Age=10, stale-if-error=30, no-transform"),
            Ok(CacheControl { max_age: Some(secs(10)), stale_if_error: secs(30) })
        );
        assert_eq!(parse("must-revalidate").unwrap().max_age, Some(Duration::ZERO));
        assert_eq!(parse("max-age=x").unwrap_err().text, "Invalid Cache-Control header.");
    }
}
