//! What a sidecar does to a request besides routes and intentions: its extensions and rate limits.

use crate::commands::connect::explain::{
    call::Service,
    json::{entry, list, text},
    step::Step,
};
use mesh::predict::{self, Effect, Extended, Request};
use serde_json::{Value as Json, json};
use types::entry::EntryBody;

pub(crate) const AUTHORIZER: &str = "authorizer";
const EXTENSION: &str = "extension";

/// The extensions of the sidecars `rows` of `service` that act on its calls to `upstream`, or without one on the calls that it receives.
pub(crate) fn extensions(
    rows: &Json,
    service: Service<'_>,
    upstream: Option<&str>,
    is_http: bool,
) -> Vec<Extended> {
    let mut all = Vec::new();
    for row in list(rows).iter().filter(|row| text(&row["Service"], "Kind") == "connect-proxy") {
        let fields = json!({ "EnvoyExtensions": list(&row["Service"]["Proxy"]["EnvoyExtensions"]) });
        let Some(EntryBody::ServiceDefaults(given)) =
            entry("service-defaults", fields).map(|entry| entry.body)
        else {
            continue;
        };
        for one in predict::extensions(&given.envoy_extensions, &service.tenancy(), upstream, is_http) {
            if !all.contains(&one) {
                all.push(one);
            }
        }
    }
    all
}

/// Describes an extension of the sidecars of `owner`. `obstacle` is what keeps its authorizer from being asked.
pub(crate) fn extension(found: &Extended, owner: &str, obstacle: Option<&Step>) -> Step {
    let name = format!("{} of {owner}", found.name);
    let built_in =
        if found.needs_envoy { "; the built-in proxy cannot run it, and refuses the call" } else { "" };
    let fails = |about, why: String| match found.is_required {
        true => Step::bad(about, why),
        false => Step::warning(
            about,
            format!("{why}; Envoy lets the call pass, and the built-in proxy refuses it"),
        ),
    };
    match (&found.effect, obstacle) {
        (Effect::Authorizes(Some((_, service))), Some(obstacle)) => {
            fails(AUTHORIZER, format!("{name} cannot ask the authorizer {service}: {}", obstacle.text))
        }
        (Effect::Authorizes(service), _) => {
            let asked = service.as_ref().map_or("a program on its host", |(_, name)| name);
            Step::warning(
                AUTHORIZER,
                format!("{name} asks {asked}, whose answer is not known here{built_in}"),
            )
        }
        (Effect::Fault(fault), _) => match predict::abort(fault) {
            Some(status) => {
                Step::verdict(status < 400, EXTENSION, format!("{name} answers with status {status}"))
            }
            None => Step::warning(EXTENSION, format!("{name} delays or aborts a share of the requests")),
        },
        (Effect::Invalid(why), _) => fails(EXTENSION, format!("{name} is invalid: {why}")),
        (Effect::Unknown, _) => {
            Step::warning(EXTENSION, format!("what {name} does is not known here{built_in}"))
        }
    }
}

/// Describes the rate limit that a request counts towards. `defaults` is the destination's `service-defaults` entry.
pub(crate) fn rate_limit(defaults: &Json, request: &Request) -> Option<Step> {
    let EntryBody::ServiceDefaults(given) =
        entry("service-defaults", json!({ "RateLimits": defaults["RateLimits"] }))?.body
    else {
        return None;
    };
    let limit = predict::rate_limit(&given.rate_limits?.instance_level, request)?;
    let callers = if limit.per_caller { "each caller" } else { "all callers" };
    let text = format!(
        "each instance takes {} a second from {callers}, in bursts of {}, and answers more with 429",
        limit.per_second, limit.burst
    );
    Some(Step::note("rate limit", text))
}
