//! The state of the proxies that the agent configures.

use crate::commands::connect::explain::{
    json::{list, text},
    step::Step,
};
use serde_json::Value as Json;

const ABOUT: &str = "proxy";

/// The services of a call whose proxies this agent may configure.
pub(crate) struct Involved<'a> {
    pub(crate) source: Option<&'a str>,
    /// Whether the source is a gateway, whose resources are not named after the destination.
    pub(crate) is_gateway: bool,
    /// The service that is called, whatever its routes make of that.
    pub(crate) upstream: &'a str,
    pub(crate) destinations: Vec<&'a str>,
}

impl Involved<'_> {
    /// Whether the call needs a resource that a proxy of `service` lacks.
    fn needs(&self, service: &str, report: &Json) -> bool {
        let name = text(report, "Name").trim_matches(['(', ')']).to_lowercase();
        let names =
            |wanted: &&str| name.split([':', '?', '.', '~']).any(|part| part.eq_ignore_ascii_case(wanted));
        let is_inbound =
            ["public_listener", "local_", "authorizer"].iter().any(|start| name.starts_with(start));
        let is_outbound = name.starts_with("outbound_listener")
            || names(&self.upstream)
            || self.destinations.iter().any(names);
        name.is_empty()
            || text(report, "Type") == "certificate"
            || is_inbound && self.destinations.iter().any(|one| one.eq_ignore_ascii_case(service))
            || (is_outbound || self.is_gateway)
                && self.source.is_some_and(|one| one.eq_ignore_ascii_case(service))
    }
}

/// Reports the state of the proxies of a call. `served` lists the proxies that the agent configures.
pub(crate) fn states(served: &Json, call: &Involved<'_>) -> Vec<Step> {
    let concerned = |p: &&Json| {
        call.source.iter().chain(&call.destinations).any(|name| text(p, "Service").eq_ignore_ascii_case(name))
    };
    list(served).iter().filter(concerned).flat_map(|proxy| state(proxy, call)).collect()
}

fn state(proxy: &Json, call: &Involved<'_>) -> Vec<Step> {
    let id = text(proxy, "ID");
    let (ignored, refused): (Vec<&Json>, Vec<&Json>) =
        list(&proxy["Refused"]).iter().partition(|report| text(report, "Reason") == mesh::IGNORED_SETTING);
    let lacks = |report: &Json| format!("{id} lacks a {}: {}", text(report, "Type"), text(report, "Reason"));
    let status =
        match (refused.iter().find(|report| call.needs(text(proxy, "Service"), report)), refused.first()) {
            (Some(needed), _) => Step::bad(ABOUT, lacks(needed)),
            (None, Some(other)) => Step::warning(ABOUT, lacks(other)),
            (None, None) => Step::good(
                ABOUT,
                format!("{id} is configured, certificate until {}", text(proxy, "CertificateEnd")),
            ),
        };
    let notes = ignored.into_iter().map(|report| {
        let setting = text(report, "Name").trim_matches(['(', ')']);
        Step::note(ABOUT, format!("{id} ignores {setting}, which needs Envoy"))
    });
    std::iter::once(status).chain(notes).collect()
}
