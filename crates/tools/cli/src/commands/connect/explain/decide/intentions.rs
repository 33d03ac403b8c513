//! Evaluates the intentions of a destination.

use crate::commands::connect::explain::{
    call::{Call, Service},
    json::{entry, list, or_default, text},
    step::Step,
};
use entries::intentions::{self, Intention};
use mesh::predict::{Callee, Fact, Match, Permissions};
use serde_json::{Value as Json, json};
use service_config::is_http;
use std::sync::Arc;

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

/// Returns a failing step if intentions deny every request of a call, whatever it is.
pub(crate) fn denial(intentions: &Json, default_allow: bool, call: &Call<'_>) -> Option<Step> {
    let denies =
        first_match(intentions, call).map_or(!default_allow, |first| text(first, "Action") == "deny");
    denies.then(|| intention(intentions, default_allow, "tcp", call))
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
    let source = json!({ "Name": "source", "Action": text(first, "Action"), "Permissions": list(&first["Permissions"]) });
    let entries = Vec::from_iter(
        entry("service-intentions", json!({ "Sources": [source], "JWT": first["JWT"] })).map(Arc::new),
    );
    let Some(intention) = intentions::all(&entries).pop() else {
        return Step::warning(about, format!("{name} has settings that this command does not know"));
    };
    if intention.source.action == "deny" {
        return Step::bad(about, format!("{name} denies it"));
    }
    if !is_http(protocol) && intention.needs_http() {
        let reason =
            format!("{name} has L7 conditions, but the protocol is {protocol}: all connections are denied");
        return Step::bad(about, reason);
    }
    let (allowed, reason) =
        per_request(&intention, Callee { is_http: is_http(protocol), port: call.port, default_allow }, call);
    Step::verdict(allowed, about, format!("{name}{reason}"))
}

/// Says what a permission that may match depends on.
fn condition(found: &Match) -> String {
    let name = |fact: &Fact| match fact {
        Fact::ClientAddress => "-client-ip",
        Fact::Host => "-host",
        Fact::Port => "-port",
        Fact::SourceAddress => "-source-ip",
        Fact::Token => "the JWT",
        Fact::Headers => "the headers",
        Fact::Query | Fact::Path => "the path",
    };
    match Vec::from_iter(&found.depends_on)[..] {
        [Fact::Headers] => "if the headers match".to_owned(),
        [Fact::Token] if !found.holds => "if the JWT matches".to_owned(),
        _ => format!("depending on {}", Vec::from_iter(found.depends_on.iter().map(name)).join(", ")),
    }
}

/// Returns whether an intention allows a request, and an explanation that also lists the permissions that could change the result. The
/// request is assumed to have no other headers than the given ones, except for any required JWT.
fn per_request(intention: &Intention<'_>, callee: Callee, call: &Call<'_>) -> (bool, String) {
    let (plan, given) = (Permissions::plan(intention, callee), &intention.source.permissions);
    let verdict = plan.verdict(call.request);
    let request = if callee.is_http { call.request.line() } else { "the connection".to_owned() };
    let with_jwt = |required: bool| if required { " with a valid JWT" } else { "" };
    let verb = |allow: bool| if allow { "allows" } else { "denies" };
    if given.is_empty() {
        return (
            verdict.allows,
            format!(" {} it{}", verb(verdict.allows), with_jwt(verdict.token.is_some())),
        );
    }
    let certain =
        verdict.certain.map(|permission| (permission, Match { holds: true, depends_on: Default::default() }));
    let mut others = String::new();
    for (permission, found) in verdict.open.iter().chain(&certain) {
        let (allow, own) = (permission.allow, &given[permission.index]);
        // The plan denies the requests that lack the JWT of a permission that allows.
        if allow != (own.action == "allow") {
            continue;
        }
        let action = format!("permission {} {}", permission.index + 1, verb(allow));
        if found.holds_as_given() {
            let jwt = with_jwt(
                allow
                    && (verdict.token.is_some()
                        || own.jwt.as_ref().is_some_and(|jwt| !jwt.providers.is_empty())),
            );
            let bare = if found.is(true) { "" } else { " without headers" };
            return (allow, format!(", {action} {request}{bare}{jwt}{others}"));
        }
        others += &format!("; {action} it {}", condition(found));
    }
    let (action, jwt) = (verb(verdict.allows), with_jwt(verdict.allows && verdict.token.is_some()));
    (
        verdict.allows,
        format!(": no permission matches {request}, and the default policy {action} it{jwt}{others}"),
    )
}
