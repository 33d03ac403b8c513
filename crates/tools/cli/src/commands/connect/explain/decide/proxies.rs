//! The state of the proxies that the agent configures.

use crate::commands::connect::explain::{
    json::{list, text},
    step::Step,
};
use serde_json::Value as Json;

const ABOUT: &str = "proxy";

/// Reports the state of the proxies of `services`. `served` lists the proxies that the agent configures.
pub(crate) fn states(served: &Json, services: &[&str]) -> Vec<Step> {
    let concerned = |p: &&Json| services.iter().any(|name| text(p, "Service").eq_ignore_ascii_case(name));
    list(served).iter().filter(concerned).flat_map(state).collect()
}

fn state(proxy: &Json) -> Vec<Step> {
    let id = text(proxy, "ID");
    let (ignored, refused): (Vec<&Json>, Vec<&Json>) =
        list(&proxy["Refused"]).iter().partition(|report| text(report, "Reason") == mesh::IGNORED_SETTING);
    let status = match refused.first() {
        Some(first) => {
            Step::bad(ABOUT, format!("{id} lacks a {}: {}", text(first, "Type"), text(first, "Reason")))
        }
        None => Step::good(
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
