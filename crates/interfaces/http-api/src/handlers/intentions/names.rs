//! Parses the source and destination of an intention from query parameters.

use crate::{context::Ctx, error::HttpError};
use entries::intentions::Pair;
use types::{Str, Tenancy};

/// Prefix of `peer:PEER/[NAMESPACE/]NAME`.
const PEER_PREFIX: &str = "peer:";
/// Prefix of `sameness-group:GROUP/[NAMESPACE/]NAME`.
const GROUP_PREFIX: &str = "sameness-group:";

/// Parses a service parameter: `name`, `namespace/name` or `partition/namespace/name`.
pub(super) fn named(ctx: &Ctx<'_>, parameter: &str, text: &str) -> Result<(Tenancy, Str), HttpError> {
    if text.starts_with(PEER_PREFIX) {
        // Reject the peer prefix, because ignoring it would select a different service.
        return Err(HttpError::internal(format!(
            "{parameter} {text:?} is invalid: cannot specify a peer here"
        )));
    }
    let own = ctx.tenancy();
    let parts: Vec<&str> = text.split('/').collect();
    let (tenancy, name) = match parts[..] {
        [name] => (own, name),
        [namespace, name] => (Tenancy::new(own.partition(), namespace), name),
        [partition, namespace, name] => (Tenancy::new(partition, namespace), name),
        _ => {
            let text = format!("{parameter} {text:?} is invalid: input can contain at most two '/'");
            return Err(HttpError::internal(text));
        }
    };
    if name.is_empty() {
        let text = format!("{parameter} {text:?} is invalid: need to specify the service name as well");
        return Err(HttpError::internal(text));
    }
    Ok((tenancy, Str::new(name)))
}

pub(super) fn required<'a>(ctx: &'a Ctx<'_>, parameter: &str) -> Result<&'a str, HttpError> {
    match ctx.params.get(parameter) {
        "" => Err(HttpError::internal(format!("required query parameter '{parameter}' not set"))),
        text => Ok(text),
    }
}

/// Parses the `source` and `destination` query parameters of an intention request.
pub(super) fn pair(ctx: &Ctx<'_>) -> Result<Pair, HttpError> {
    let (written, destination) = (required(ctx, "source")?, required(ctx, "destination")?);
    let split = |prefix| written.strip_prefix(prefix).map(|rest| rest.split_once('/').unwrap_or((rest, "")));
    let (peer, group, source) = match (split(PEER_PREFIX), split(GROUP_PREFIX)) {
        (Some((peer, source)), _) => (peer, "", source),
        (_, Some((group, source))) => ("", group, source),
        (None, None) => ("", "", written),
    };
    let remote = source != written;
    if remote && ((peer.is_empty() && group.is_empty()) || source.matches('/').count() > 1) {
        let text = format!("source {written:?} is invalid: expected a peer or group, then [NAMESPACE/]NAME");
        return Err(HttpError::internal(text));
    }
    let (from, source) = named(ctx, "source", source)?;
    let (tenancy, destination) = named(ctx, "destination", destination)?;
    // Peerings and sameness groups belong to the destination's partition.
    let from = if remote { tenancy.named("", from.namespace()) } else { from };
    Ok(Pair { tenancy, from, peer: Str::new(peer), sameness_group: Str::new(group), source, destination })
}
