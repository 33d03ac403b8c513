//! What a service's router and the route defaults ask of its own proxy.
//!
//! Only the caller knows which route a request took, so it names the route's fault in a header. The callee injects no fault that its own
//! router lacks, whatever the header says.

use super::filters::{fault_filter, fault_settings};
use crate::{
    json::seconds,
    plan::routes::{Fault, Status},
};
use serde_json::{Value as Json, json};
use service_config::View;
use std::collections::BTreeSet;

pub(crate) const HEADER: &str = "x-praetor-fault";

/// The header value that names a fault. Agents of different releases must agree on it.
fn label(fault: Fault) -> String {
    let delay = fault.delay.map(|(fixed, percent)| format!("delay={}ns/{}ppm", fixed.0, percent.0));
    let abort = fault.abort.map(|(status, percent)| match status {
        Status::Http(code) => format!("http={code}/{}ppm", percent.0),
        Status::Grpc(code) => format!("grpc={code}/{}ppm", percent.0),
    });
    Vec::from_iter(delay.into_iter().chain(abort)).join(";")
}

fn push(message: &mut Json, field: &str, item: Json) {
    match &mut message[field] {
        Json::Array(items) => items.push(item),
        absent => *absent = json!([item]),
    }
}

/// Makes a caller's route ask the callee for a fault.
pub(super) fn request(route: &mut Json, fault: Fault) {
    let header = json!({ "key": HEADER, "value": label(fault) });
    push(
        route,
        "request_headers_to_add",
        json!({ "header": header, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD" }),
    );
}

/// The route policy of the proxy in front of a service.
#[derive(Default)]
pub(crate) struct Callee {
    faults: BTreeSet<Fault>,
    /// Timeouts that callers enforce, so that Envoy's defaults must not end a request here first.
    lifted: Vec<&'static str>,
}

impl Callee {
    /// `view` has the entries of the service's chain.
    pub(crate) fn new(view: &View<'_>, service: &str) -> Self {
        let routes = view.router(service).into_iter().flat_map(|router| &router.routes);
        let defaults = view.proxy_defaults().and_then(|d| d.route_defaults.as_ref());
        let timeouts = defaults
            .into_iter()
            .flat_map(|d| [("timeout", d.request_timeout), ("idle_timeout", d.idle_timeout)]);
        Self {
            faults: routes.filter_map(|route| Fault::at_callee(route.destination.as_ref()?)).collect(),
            lifted: timeouts.filter(|(_, span)| span.0 != 0).map(|(field, _)| field).collect(),
        }
    }

    /// A filter for each fault. They are named by position, so that changing a fault leaves the listener as it is.
    fn named(&self) -> impl Iterator<Item = (String, Fault)> {
        self.faults.iter().enumerate().map(|(i, fault)| (format!("praetor.route_fault.{i}"), *fault))
    }

    /// The HTTP filters, which belong after authorization.
    pub(crate) fn filters(&self) -> Vec<Json> {
        self.named().map(|(name, _)| fault_filter(&name, None)).collect()
    }

    /// Completes the virtual host that leads to the application.
    pub(crate) fn apply(&self, host: &mut Json) {
        for (name, fault) in self.named() {
            let mut settings = fault_settings(fault);
            settings["headers"] = json!([{ "name": HEADER, "string_match": { "exact": label(fault) } }]);
            host["typed_per_filter_config"][name] = settings;
        }
        if !self.faults.is_empty() {
            push(host, "request_headers_to_remove", HEADER.into());
        }
        let routes = host.get_mut("routes").and_then(Json::as_array_mut).into_iter().flatten();
        for action in routes.filter_map(|route| route.get_mut("route")?.as_object_mut()) {
            for field in &self.lifted {
                action.entry(*field).or_insert_with(|| seconds(0));
            }
        }
    }
}
