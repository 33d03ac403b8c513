//! Runs the converters for Istio's object kinds in order.

use super::{Converter, mesh_config::MeshConfig};
use crate::Context;
use std::collections::{BTreeMap, BTreeSet};
use types::names::Opaque;

/// Behaviour differences from Istio that every import reports.
const NOTES: [&str; 5] = [
    "services without a VirtualService keep a timeout of 15s and no retries, and a retry may reach the same instance; \
     see RouteDefaults in proxy-defaults",
    "without a DestinationRule, a proxy balances round robin, ejects failing instances and keeps at most 1024 connections and requests \
     per destination; see DestinationDefaults in proxy-defaults",
    "callers without a proxy are refused unless a PeerAuthentication admits them; that and ServiceEntries need transparent proxies",
    "subsets select by Service.Meta, so instances need their pods' labels as metadata; injection copies them",
    "default_intention_policy decides for services that no AuthorizationPolicy covers",
];

/// Converts all Istio and Gateway API objects.
pub(crate) fn convert(cx: &mut Context<'_>) {
    let kinds = ["istio.io", crate::gateway_api::GROUP];
    let Some(first) = cx.objects.iter().find(|o| kinds.iter().any(|group| o.group.ends_with(group))) else {
        return;
    };
    let config = serde_json::json!({ "local_request_timeout_ms": 0 });
    cx.entries.proxy_defaults(first).config = Some(Opaque::from_json(&config));
    NOTES.iter().for_each(|note| cx.note(note));

    let with_pods = cx.cluster.services.iter().filter(|(_, service)| !service.selector.is_empty());
    let mut converter = Converter {
        services: with_pods.map(|(name, _)| name.clone()).collect(),
        config: MeshConfig::read(cx),
        cx,
        gateways: Vec::new(),
        ranked: Vec::new(),
        routers: BTreeMap::new(),
        hosts: BTreeMap::new(),
        unlisted: BTreeSet::new(),
        protocols: BTreeMap::new(),
        reached_whole: BTreeSet::new(),
        assumed_subsets: BTreeSet::new(),
    };
    converter.read_service_entries();
    converter.destination_rules();
    let servers = converter.istio_gateways();
    converter.virtual_services(&servers);
    crate::gateway_api::convert(&mut converter);
    converter.write_routers();
    converter.note_unlisted_services();
    let mut guards = converter.extensions();
    let issuers = converter.request_authentications(&mut guards);
    let plaintext = converter.peer_authentications(!guards.is_empty() || issuers.iter().next().is_some());
    converter.authorization_policies(guards, &plaintext, &issuers);
    converter.write_gateways();
    let destinations = converter.write_service_entries();
    converter.export_destinations(&destinations, &converter.egress());
    converter.sidecars();
    converter.telemetry();
}
