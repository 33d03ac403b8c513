//! Istio's mesh configuration, from the ConfigMap `istio` or an IstioOperator.

use super::authorizer::Provider;
use crate::{
    Context,
    object::{Data, Field, Node},
};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use types::{Str, entry::RequestNormalization};

/// The trust domain that policies can always use as an alias for the mesh's own.
pub(super) const LOCAL_DOMAIN: &str = "cluster.local";

/// The factor by which a value's memory may grow when converted to JSON.
pub(super) const JSON_FACTOR: usize = 8;
/// The work budget charged for parsing a ConfigMap. It allows for YAML aliases that expand up to the YAML library's limits.
const CONFIG_MAP_STEPS: usize = 1_000_000;

pub(super) struct MeshConfig {
    /// The namespace whose policies apply to the whole mesh.
    pub root: String,
    /// The mesh's trust domain and its aliases.
    pub trust_domains: Vec<String>,
    /// Whether the mesh configuration may hide a service from a namespace even if the service's `exportTo` lists that namespace.
    pub hides_services: bool,
    /// The number of trusted proxies in front of the gateways.
    pub trusted_hops: u32,
    /// The addresses of OpenTelemetry tracing providers, by name.
    pub collectors: BTreeMap<String, Str>,
    pub default_collector: Option<String>,
    /// External authorization providers by name.
    pub authorizers: BTreeMap<String, Provider>,
}

/// Converts an input value to JSON without marking it as read. Scalars that look like numbers or booleans get those types.
pub(super) fn json(node: &Node) -> Json {
    match &node.data {
        Data::Null => Json::Null,
        Data::Text(text) => match serde_json::from_str(text) {
            Ok(value @ (Json::Bool(_) | Json::Number(_))) => value,
            _ => text.as_str().into(),
        },
        Data::List(items) => items.iter().map(json).collect(),
        Data::Map(members) => members.iter().map(|(key, value)| (key.to_string(), json(value))).collect(),
    }
}

fn collector(provider: &Json) -> Option<(String, Str)> {
    let settings = &provider["opentelemetry"];
    let service = settings["service"].as_str()?;
    let address = format!("{}:{}", service.rsplit('/').next()?, settings["port"].as_u64()?);
    let address = match settings["http"].is_object() {
        true => format!("http://{address}{}", settings["http"]["path"].as_str().unwrap_or_default()),
        false => address,
    };
    Some((provider["name"].as_str()?.to_owned(), address.into()))
}

impl MeshConfig {
    pub fn read<'a>(cx: &mut Context<'a>) -> Self {
        let mut config = Self {
            root: "istio-system".to_owned(),
            trust_domains: vec![LOCAL_DOMAIN.to_owned()],
            hides_services: false,
            trusted_hops: 0,
            collectors: BTreeMap::new(),
            default_collector: None,
            authorizers: BTreeMap::new(),
        };
        for object in cx.objects("install.istio.io", "IstioOperator") {
            let spec = object.spec();
            spec.members().iter().filter(|(key, _)| *key != "meshConfig").for_each(|(_, field)| {
                field.lost("it configures the installation; set the values of the Helm chart instead");
            });
            if let Some(node) = object.body.peek("spec").and_then(|spec| spec.peek("meshConfig"))
                && object.borrow(JSON_FACTOR, node.bytes())
            {
                config.apply(cx, &json(node), &spec.get("meshConfig"));
            }
        }
        for object in cx.objects("", "ConfigMap").iter().filter(|object| object.name.starts_with("istio")) {
            let Some(text) = object.body.peek("data").and_then(|data| data.peek("mesh")?.text()) else {
                continue;
            };
            if !object.work(1, CONFIG_MAP_STEPS) {
                break;
            }
            let field = object.root().at("data.mesh");
            object.root().get("data").skip();
            match serde_saphyr::from_str(text) {
                Ok(settings) => config.apply(cx, &settings, &field),
                Err(_) => field.lost("expected YAML"),
            }
        }
        config
    }

    fn apply<'a>(&mut self, cx: &mut Context<'a>, settings: &Json, field: &Field<'a>) {
        field.skip();
        let (origin, mut lost) = (field.object, Vec::new());
        for (key, value) in settings.as_object().into_iter().flatten() {
            let (text, list) = (value.as_str().unwrap_or_default(), value.as_array().into_iter().flatten());
            let mut carried = true;
            match key.as_str() {
                "rootNamespace" if !text.is_empty() => text.clone_into(&mut self.root),
                "trustDomain" => self.trust_domains.push(text.to_owned()),
                "trustDomainAliases" => {
                    self.trust_domains.extend(list.filter_map(Json::as_str).map(str::to_owned));
                }
                "outboundTrafficPolicy" if value["mode"] == "ALLOW_ANY" => {}
                "outboundTrafficPolicy" => {
                    cx.entries.mesh(origin).transparent_proxy.mesh_destinations_only = true;
                }
                "accessLogFile" if text.is_empty() => {}
                "accessLogFile" => {
                    let logs = &mut cx.entries.proxy_defaults(origin).access_logs;
                    logs.enabled = true;
                    if text != "/dev/stdout" {
                        (logs.kind, logs.path) = ("file".into(), text.into());
                    }
                }
                "pathNormalization" => {
                    let mode = value["normalization"].as_str().unwrap_or_default();
                    carried = mode != "NONE";
                    if mode.ends_with("MERGE_SLASHES") {
                        let action = if mode.starts_with("DECODE") { "UNESCAPE_AND_FORWARD" } else { "" };
                        let incoming = cx
                            .entries
                            .mesh(origin)
                            .http
                            .get_or_insert_default()
                            .incoming
                            .get_or_insert_default();
                        incoming.request_normalization = Some(RequestNormalization {
                            merge_slashes: true,
                            path_with_escaped_slashes_action: action.into(),
                            ..RequestNormalization::default()
                        });
                    }
                }
                "extensionProviders" => {
                    for provider in list {
                        let (collector, authorizer) = (collector(provider), Provider::read(provider));
                        carried &= collector.is_some() || authorizer.is_some();
                        self.collectors.extend(collector);
                        self.authorizers.extend(authorizer);
                    }
                }
                "defaultProviders" => {
                    self.default_collector = value["tracing"][0].as_str().map(str::to_owned);
                    carried =
                        value.as_object().is_some_and(|kinds| kinds.keys().all(|kind| kind == "tracing"));
                }
                "defaultConfig" => {
                    let hops = value["gatewayTopology"]["numTrustedProxies"].as_u64();
                    self.trusted_hops = hops.and_then(|hops| hops.try_into().ok()).unwrap_or_default();
                    let topology = serde_json::json!({ "numTrustedProxies": self.trusted_hops });
                    let is_converted = |(key, value): (&String, &serde_json::Value)| {
                        key == "discoveryAddress" || (key == "gatewayTopology" && topology == *value)
                    };
                    carried = value.as_object().is_some_and(|keys| keys.iter().all(is_converted));
                }
                "defaultServiceExportTo" | "discoverySelectors" => {
                    (self.hides_services, carried) = (true, false);
                }
                _ => carried = false,
            }
            lost.extend((!carried).then_some(key.as_str()));
        }
        if !lost.is_empty() {
            field.lost(format!("not converted, or only in part: {}", lost.join(", ")));
        }
    }
}
