//! What the intentions of a destination decide.

use super::conditions::{self, requires_jwt};
use crate::commands::connect::explain::{
    call::{Call, Service},
    json::{list, or_default, text},
    step::Step,
};
use serde_json::Value as Json;

/// The first of a destination's intentions that is for the source.
fn deciding<'a>(found: &'a Json, call: &Call<'_>) -> Option<&'a Json> {
    let is = |i: &&Json| {
        let (namespace, name) = (or_default(text(i, "SourceNS")), text(i, "SourceName"));
        let partition = Some(text(i, "SourcePartition")).filter(|p| !p.is_empty());
        text(i, "SourcePeer").eq_ignore_ascii_case(call.source.peer)
            && partition.unwrap_or(call.destination.partition).eq_ignore_ascii_case(call.source.partition)
            && (namespace == "*" || namespace.eq_ignore_ascii_case(call.source.namespace))
            && (name == "*" || name.eq_ignore_ascii_case(call.source.name))
    };
    list(found).iter().find(is)
}

/// Why a transparent proxy does not have the destination as an upstream, if it does not. Routes to other services then do not apply.
pub(crate) fn missing_upstream(found: &Json, default_allow: bool, call: &Call<'_>) -> Option<Step> {
    let is_near = call.destination.is(Service { name: call.destination.name, ..call.source });
    let is_upstream =
        deciding(found, call).map_or(default_allow && is_near, |first| text(first, "Action") != "deny");
    let [source, destination] =
        [call.source, call.destination].map(|service| service.shown(call.source.partition));
    (!is_upstream).then(|| {
        Step::bad(
            "upstream",
            format!("a transparent proxy needs an intention that allows {source} => {destination}"),
        )
    })
}

/// What the intention says that counts most; `found` has those of the destination in that order.
pub(crate) fn intention(found: &Json, default_allow: bool, protocol: &str, call: &Call<'_>) -> Step {
    let about = "intention";
    let Some(first) = deciding(found, call) else {
        let near = call.source.partition;
        let both = format!("{} and {}", call.source.shown(near), call.destination.shown(near));
        return match default_allow {
            true => Step::good(about, format!("none is about {both}, and what nobody forbids is allowed")),
            false => Step::bad(about, format!("none is about {both}, and what nobody allows is denied")),
        };
    };
    let side = |side: &str| {
        let own = Some(text(first, &format!("{side}Partition"))).filter(|p| !p.is_empty());
        let service = Service {
            peer: text(first, &format!("{side}Peer")),
            partition: own.unwrap_or(call.destination.partition),
            namespace: or_default(text(first, &format!("{side}NS"))),
            name: text(first, &format!("{side}Name")),
        };
        service.shown(call.source.partition)
    };
    let name = format!("{} => {} (precedence {})", side("Source"), side("Destination"), first["Precedence"]);
    match text(first, "Action") {
        "deny" => return Step::bad(about, format!("{name} denies it")),
        "allow" if !requires_jwt(first) => return Step::good(about, format!("{name} allows it")),
        _ => {}
    }
    let http = matches!(protocol, "http" | "http2" | "grpc");
    if !http && (requires_jwt(first) || list(&first["Permissions"]).iter().any(conditions::needs_http)) {
        let why = format!("{name} looks at requests, but the protocol is {protocol}: nobody is let in");
        return Step::bad(about, why);
    }
    let request = if http { format!("{} {}", call.method, call.path) } else { "the connection".to_owned() };
    let (allowed, why) = per_request(first, default_allow, &request, call);
    let text = format!("{name}{why}");
    if allowed { Step::good(about, text) } else { Step::bad(about, text) }
}

/// The decision of an L7 intention, and the reason. The request is taken to have no headers and the JWT that it needs; permissions
/// that could decide otherwise are named.
fn per_request(intention: &Json, default_allow: bool, request: &str, call: &Call<'_>) -> (bool, String) {
    let with_jwt = |required: bool| if required { " with a valid JWT" } else { "" };
    let permissions = list(&intention["Permissions"]);
    if permissions.is_empty() {
        return (true, format!(" allows it{}", with_jwt(true)));
    }
    let mut others = String::new();
    for (permission, place) in permissions.iter().zip(1..) {
        let Some(open) = conditions::open(permission, call) else { continue };
        let allow = text(permission, "Action") == "allow";
        let does = format!("permission {place} {}", if allow { "allows" } else { "denies" });
        let headers = list(&permission["HTTP"]["Header"]);
        if !open.is_empty() {
            others += &format!("; {does} it depending on {}", open.join(", "));
        } else if !headers.iter().all(|h| h["Invert"] == true && (!allow || h["Present"] == true)) {
            others += &format!("; {does} it if the headers match");
        } else if !allow && default_allow && requires_jwt(permission) {
            others += &format!("; {does} it if the JWT matches");
        } else {
            let jwt = with_jwt(allow && (requires_jwt(intention) || requires_jwt(permission)));
            let bare = if headers.is_empty() { "" } else { " without headers" };
            return (allow, format!(", {does} {request}{bare}{jwt}{others}"));
        }
    }
    let does = if default_allow { "allows" } else { "denies" };
    let jwt = with_jwt(default_allow && requires_jwt(intention));
    (
        default_allow,
        format!(": no permission is about {request}, and the default policy {does} it{jwt}{others}"),
    )
}
