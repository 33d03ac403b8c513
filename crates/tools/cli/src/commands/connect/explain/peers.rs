//! The steps of a call that crosses a peering, on the importing and on the exporting side.

use super::{Service, Step, healthy, list, or_default, read, text};
use crate::commands::Failure;
use api_client::{
    Path,
    blocking::{Client, Params},
};
use connect_ca::CertFacts;
use serde_json::Value as Json;
use types::names::DEFAULT;

/// What the importing side knows about a peer's service. `mode` is the mesh gateway mode.
pub(super) fn outbound(client: &Client, service: Service<'_>, mode: &str) -> Result<Vec<Step>, Failure> {
    let (mut steps, peering) = peering(client, service);
    if steps.iter().any(|step| step.stops) {
        return Ok(steps);
    }
    let rows =
        |lookup| read(client, Path::of(lookup, service.name), service.owner().with("peer", service.peer));
    let (instances, gateways) = (rows("/v1/health/service/")?, rows("/v1/health/connect/")?);
    steps.extend(imports(service, &peering, &instances, &gateways));
    if mode == "local" {
        steps.push(local_gateways(client, service.partition)?);
    }
    Ok(steps)
}

/// What the exporting side requires of a call from a peer, besides intentions.
pub(super) fn inbound(
    client: &Client,
    source: Service<'_>,
    destination: Service<'_>,
) -> Result<Vec<Step>, Failure> {
    let (mut steps, _) = peering(client, source);
    let shown = destination.shown(destination.partition);
    steps.push(match super::is_exported(client, destination, "", "Peers", source.peer) {
        Some(true) => Step::good("export", format!("{shown} is exported to peer {}", source.peer)),
        Some(false) => Step::bad("export", format!("{shown} is not exported to peer {}", source.peer)),
        None => Step::warning("export", "cannot read the exported services, which needs mesh:read"),
    });
    steps.push(local_gateways(client, destination.partition)?);
    Ok(steps)
}

/// The state and trust bundle of a service's peering, and its record if the token can read it.
fn peering(client: &Client, service: Service<'_>) -> (Vec<Step>, Json) {
    let query = client.scoped(Params::new().with("partition", service.partition));
    let found = client.find(Path::of("/v1/peering/", service.peer), query);
    match found.and_then(|found| found.map(|answer| answer.json::<Json>()).transpose()) {
        Ok(Some(peering)) => (state(&peering), peering),
        Ok(None) => {
            let why = format!("partition {} has no peering named {}", service.partition, service.peer);
            (vec![Step::bad("peering", why)], Json::Null)
        }
        Err(e) => (vec![Step::warning("peering", format!("cannot read {}: {e}", service.peer))], Json::Null),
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
        // Calls go on with what was imported before the stream broke.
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

/// A peer's service is reached through the peer's mesh gateways, which are imported as its sidecars.
fn imports(service: Service<'_>, peering: &Json, instances: &Json, gateways: &Json) -> Vec<Step> {
    let (peer, name) = (service.peer, Service { peer: "", ..service }.shown(service.partition));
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
        // A router, splitter or resolver needs no instances of its own.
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

fn local_gateways(client: &Client, partition: &str) -> Result<Step, Failure> {
    let query = || Params::new().with("partition", partition).with("ns", DEFAULT);
    let (services, mut rows) = (read(client, "/v1/internal/ui/services", query())?, Vec::new());
    for gateway in list(&services).iter().filter(|service| text(service, "Kind") == "mesh-gateway") {
        let found = read(client, Path::of("/v1/health/service/", text(gateway, "Name")), query())?;
        rows.extend_from_slice(list(&found));
    }
    Ok(match (rows.len(), healthy(&rows)) {
        (0, _) => {
            Step::bad("gateway", format!("partition {partition} has no mesh gateway that the token can read"))
        }
        (all, 0) => Step::bad("gateway", format!("none of {all} local mesh gateways is healthy")),
        (all, up) => Step::good("gateway", format!("local mesh gateways: {up} of {all} healthy")),
    })
}

/// The service of a discovery chain's target.
pub(super) fn of_target(target: &Json) -> Service<'_> {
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
    use serde_json::json;

    fn marks(steps: &[Step]) -> String {
        steps.iter().map(|step| format!("{} {}", step.mark(), step.about)).collect::<Vec<_>>().join(", ")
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
