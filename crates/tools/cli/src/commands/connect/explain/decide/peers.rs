//! The steps of a call that crosses a peering, on the importing and on the exporting side.

use crate::commands::connect::explain::{
    call::Service,
    json::{healthy, list, or_default, text},
    step::Step,
};
use connect_ca::CertFacts;
use serde_json::Value as Json;
use std::fmt::Display;

/// Reports the state and trust bundle of a service's peering, given the lookup result.
pub(crate) fn peering(found: &Result<Option<Json>, impl Display>, service: Service<'_>) -> Vec<Step> {
    match found {
        Ok(Some(peering)) => state(peering),
        Ok(None) => {
            let why = format!("partition {} has no peering named {}", service.partition, service.peer);
            vec![Step::bad("peering", why)]
        }
        Err(e) => vec![Step::warning("peering", format!("cannot read {}: {e}", service.peer))],
    }
}

fn state(peering: &Json) -> Vec<Step> {
    let (name, state) = (text(peering, "Name"), text(peering, "State"));
    let error = &peering["StreamStatus"]["LastError"];
    let detail = match (text(error, "Message"), state) {
        ("", "PENDING") => "; establish it with its token in the other cluster".to_owned(),
        ("", "TERMINATED") => "; the peer deleted it, so it needs a new token".to_owned(),
        ("", _) => String::new(),
        (message, _) => format!("; last error: {message}. {}", text(error, "Remedy")).trim_end().to_owned(),
    };
    let status = match state {
        "ACTIVE" if error.is_null() => Step::good("peering", format!("{name} is ACTIVE")),
        "ACTIVE" => Step::warning("peering", format!("{name} is ACTIVE{detail}")),
        "TERMINATED" | "DELETING" => return vec![Step::bad("peering", format!("{name} is {state}{detail}"))],
        _ if list(&peering["PeerCAPems"]).is_empty() => {
            return vec![Step::bad("peering", format!("{name} is {state}, without a trust bundle{detail}"))];
        }
        // Only a warning: calls keep using the data imported before the stream broke.
        _ => Step::warning("peering", format!("{name} is {state}, so its data may be outdated{detail}")),
    };
    let roots = list(&peering["PeerCAPems"]).iter().filter_map(|pem| CertFacts::read_pem(pem.as_str()?).ok());
    let bundle = match roots.map(|root| root.not_after).max() {
        Some(end) => {
            let end = api::time::rfc3339(end.saturating_mul(1000));
            Step::good("trust", format!("the CA of {name} is trusted until {end}"))
        }
        None => Step::bad("trust", format!("{name} has not sent its trust bundle")),
    };
    vec![status, bundle]
}

/// Reports whether a peer's service is imported and reachable.
/// `gateways` are the peer's mesh gateways, which the catalog lists as the service's sidecar proxies.
pub(crate) fn imports(service: Service<'_>, peering: &Json, instances: &Json, gateways: &Json) -> Vec<Step> {
    let (peer, name) = (service.peer, Service { peer: "", ..service }.display_name(service.partition));
    let (instances, gateways) = (list(instances), list(gateways));
    let names = list(&peering["StreamStatus"]["ImportedServices"]);
    let listed = names.iter().filter_map(Json::as_str).any(|one| one.eq_ignore_ascii_case(&name));
    if !listed && instances.is_empty() && gateways.is_empty() {
        return vec![Step::bad(
            "import",
            format!("{name} is not imported; {peer} must export it to this peering"),
        )];
    }
    let import = match (instances.len(), healthy(instances)) {
        // Zero instances is not an error: the imported service may be only a router, splitter or resolver.
        (0, _) => {
            Step::good("import", format!("{name} is imported from {peer}, without instances of its own"))
        }
        (all, 0) => {
            Step::warning("import", format!("none of {all} instances of {name} at {peer} is healthy"))
        }
        (all, up) => Step::good("import", format!("{name} is imported from {peer}: {up} of {all} healthy")),
    };
    let gateway = match (gateways.len(), healthy(gateways)) {
        (0, _) => Step::bad("gateway", format!("{peer} has no mesh gateway, or {name} is not in its mesh")),
        (all, 0) => {
            Step::bad("gateway", format!("none of {all} mesh gateways of {peer} is healthy for {name}"))
        }
        (all, up) => Step::good("gateway", format!("mesh gateways of {peer}: {up} of {all} healthy")),
    };
    vec![import, gateway]
}

/// Checks that `partition` has a healthy mesh gateway. `rows` are its mesh gateway instances.
pub(crate) fn local_gateways(rows: &[Json], partition: &str) -> Step {
    match (rows.len(), healthy(rows)) {
        (0, _) => {
            Step::bad("gateway", format!("partition {partition} has no mesh gateway that the token can read"))
        }
        (all, 0) => Step::bad("gateway", format!("none of {all} local mesh gateways is healthy")),
        (all, up) => Step::good("gateway", format!("local mesh gateways: {up} of {all} healthy")),
    }
}

/// Reports whether `destination` is exported to `peer`. `exported` is `None` if unknown.
pub(crate) fn export(exported: Option<bool>, destination: Service<'_>, peer: &str) -> Step {
    let display_name = destination.display_name(destination.partition);
    match exported {
        Some(true) => Step::good("export", format!("{display_name} is exported to peer {peer}")),
        Some(false) => Step::bad("export", format!("{display_name} is not exported to peer {peer}")),
        None => Step::warning("export", "cannot read the exported services, which needs mesh:read"),
    }
}

pub(crate) fn decided_by_peer(service: Service<'_>) -> Step {
    let text = format!("decided by {}; run connect explain there with a peer: source", service.peer);
    Step::warning("intention", text)
}

pub(crate) fn of_target(target: &Json) -> Service<'_> {
    Service {
        peer: text(target, "Peer"),
        partition: or_default(text(target, "Partition")),
        namespace: or_default(text(target, "Namespace")),
        name: text(target, "Service"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::connect::explain::print::mark;
    use serde_json::json;
    use types::names::DEFAULT;

    fn marks(steps: &[Step]) -> String {
        steps.iter().map(|step| format!("{} {}", mark(step), step.about)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_broken_stream_is_a_warning_with_its_remedy() {
        let error = json!({ "LastError": { "Message": "connection refused", "Remedy": "Open port 8503." } });
        let failing =
            json!({ "Name": "west", "State": "FAILING", "PeerCAPems": ["x"], "StreamStatus": error });
        let steps = state(&failing);
        assert_eq!(marks(&steps), "warn peering, NO trust");
        assert!(steps[0].text.ends_with("last error: connection refused. Open port 8503."), "{steps:?}");
        for name in ["PENDING", "TERMINATED", "DELETING"] {
            assert_eq!(marks(&state(&json!({ "Name": "west", "State": name }))), "NO peering");
        }
    }

    #[test]
    fn an_import_needs_a_healthy_gateway() {
        let service = Service { peer: "west", partition: DEFAULT, namespace: "shop", name: "api" };
        let listed = json!({ "StreamStatus": { "ImportedServices": ["shop/api"] } });
        let [up, down] = ["passing", "critical"].map(|status| json!([{ "Checks": [{ "Status": status }] }]));
        let none = Json::Null;
        for (peering, instances, gateways, expected) in [
            (&none, &none, &none, "NO import"),
            (&listed, &none, &none, "ok import, NO gateway"),
            (&none, &up, &down, "ok import, NO gateway"),
            (&listed, &down, &up, "warn import, ok gateway"),
            (&listed, &up, &up, "ok import, ok gateway"),
        ] {
            assert_eq!(marks(&imports(service, peering, instances, gateways)), expected);
        }
    }
}
