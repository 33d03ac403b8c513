//! Evaluates the intentions of a destination.

use super::conditions::{self, requires_jwt};
use crate::commands::connect::explain::{
    call::{Call, Service},
    json::{list, or_default, text},
    step::Step,
};
use serde_json::Value as Json;

fn first_match<'a>(intentions: &'a Json, call: &Call<'_>) -> Option<&'a Json> {
    let is = |i: &&Json| {
        let (namespace, name) = (or_default(text(i, "SourceNS")), text(i, "SourceName"));
        let partition = Some(text(i, "SourcePartition")).filter(|p| !p.is_empty());
        text(i, "SourcePeer").eq_ignore_ascii_case(call.source.peer)
            && partition.unwrap_or(call.destination.partition).eq_ignore_ascii_case(call.source.partition)
            && (namespace == "*" || namespace.eq_ignore_ascii_case(call.source.namespace))
            && (name == "*" || name.eq_ignore_ascii_case(call.source.name))
    };
    list(intentions).iter().find(is)
}

/// Returns a failing step if no intention allows the call, and the caller uses a transparent proxy. The destination is then not one of the
/// proxy's upstreams, so its routes to other services do not apply.
pub(crate) fn missing_upstream(intentions: &Json, default_allow: bool, call: &Call<'_>) -> Option<Step> {
    let is_same_tenancy = call.destination.is(Service { name: call.destination.name, ..call.source });
    let is_upstream = first_match(intentions, call)
        .map_or(default_allow && is_same_tenancy, |first| text(first, "Action") != "deny");
    let [source, destination] =
        [call.source, call.destination].map(|service| service.display_name(call.source.partition));
    (!is_upstream).then(|| {
        Step::bad(
            "upstream",
            format!("a transparent proxy needs an intention that allows {source} => {destination}"),
        )
    })
}

/// Evaluates the highest-precedence matching intention. `intentions` holds the destination's intentions in precedence order.
pub(crate) fn intention(intentions: &Json, default_allow: bool, protocol: &str, call: &Call<'_>) -> Step {
    let about = "intention";
    let Some(first) = first_match(intentions, call) else {
        let local_partition = call.source.partition;
        let both = format!(
            "{} and {}",
            call.source.display_name(local_partition),
            call.destination.display_name(local_partition)
        );
        let action = if default_allow { "allows" } else { "denies" };
        let text = format!("no intention matches {both}, and the default policy {action} the call");
        return Step::verdict(default_allow, about, text);
    };
    let side = |side: &str| {
        let own = Some(text(first, &format!("{side}Partition"))).filter(|p| !p.is_empty());
        let service = Service {
            peer: text(first, &format!("{side}Peer")),
            partition: own.unwrap_or(call.destination.partition),
            namespace: or_default(text(first, &format!("{side}NS"))),
            name: text(first, &format!("{side}Name")),
        };
        service.display_name(call.source.partition)
    };
    let name = format!("{} => {} (precedence {})", side("Source"), side("Destination"), first["Precedence"]);
    match text(first, "Action") {
        "deny" => return Step::bad(about, format!("{name} denies it")),
        "allow" if !requires_jwt(first) => return Step::good(about, format!("{name} allows it")),
        _ => {}
    }
    let http = matches!(protocol, "http" | "http2" | "grpc");
    if !http && (requires_jwt(first) || list(&first["Permissions"]).iter().any(conditions::needs_http)) {
        let reason =
            format!("{name} has L7 conditions, but the protocol is {protocol}: all connections are denied");
        return Step::bad(about, reason);
    }
    let request = if http { format!("{} {}", call.method, call.path) } else { "the connection".to_owned() };
    let (allowed, reason) = per_request(first, default_allow, &request, call);
    Step::verdict(allowed, about, format!("{name}{reason}"))
}

/// Returns whether an L7 intention allows a request, and an explanation that also lists the permissions that could change the result. The
/// request is assumed to have no headers, except for any required JWT.
fn per_request(intention: &Json, default_allow: bool, request: &str, call: &Call<'_>) -> (bool, String) {
    let with_jwt = |required: bool| if required { " with a valid JWT" } else { "" };
    let permissions = list(&intention["Permissions"]);
    if permissions.is_empty() {
        return (true, format!(" allows it{}", with_jwt(true)));
    }
    let mut others = String::new();
    for (permission, number) in permissions.iter().zip(1..) {
        let Some(undetermined) = conditions::undetermined(permission, call) else { continue };
        let allow = text(permission, "Action") == "allow";
        let action = format!("permission {number} {}", if allow { "allows" } else { "denies" });
        let headers = list(&permission["HTTP"]["Header"]);
        if !undetermined.is_empty() {
            others += &format!("; {action} it depending on {}", undetermined.join(", "));
        } else if !headers.iter().all(|h| h["Invert"] == true && (!allow || h["Present"] == true)) {
            others += &format!("; {action} it if the headers match");
        } else if !allow && default_allow && requires_jwt(permission) {
            others += &format!("; {action} it if the JWT matches");
        } else {
            let jwt = with_jwt(allow && (requires_jwt(intention) || requires_jwt(permission)));
            let bare = if headers.is_empty() { "" } else { " without headers" };
            return (allow, format!(", {action} {request}{bare}{jwt}{others}"));
        }
    }
    let action = if default_allow { "allows" } else { "denies" };
    let jwt = with_jwt(default_allow && requires_jwt(intention));
    (
        default_allow,
        format!(": no permission matches {request}, and the default policy {action} it{jwt}{others}"),
    )
}
