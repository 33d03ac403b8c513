//! A pod's proxy or gateway, as the catalog lists it.

use crate::consul::nullable;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};
use service_config::settings::Settings;
use std::{collections::BTreeMap, net::Ipv4Addr};

const SIDECAR: &str = "connect-proxy";
const GATEWAYS: [&str; 4] = ["mesh-gateway", "ingress-gateway", "terminating-gateway", "api-gateway"];

/// The registration of a proxy, with central defaults merged in.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// The catalog node.
    pub node: String,
    /// The node's datacenter.
    pub datacenter: String,
    pub(super) registration: Registration,
    /// The registration as HTTP API JSON, which [`mesh::redirect::Plan`] reads.
    pub(super) document: Value,
}

/// A response of `/v1/catalog/node-services`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Listing {
    #[serde(deserialize_with = "nullable")]
    node: Node,
    #[serde(deserialize_with = "nullable")]
    services: Vec<Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Node {
    node: String,
    datacenter: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Registration {
    #[serde(rename = "ID")]
    id: String,
    kind: String,
    service: String,
    address: String,
    port: i64,
    #[serde(deserialize_with = "nullable")]
    tagged_addresses: BTreeMap<String, IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    pub(super) meta: Meta,
    #[serde(deserialize_with = "nullable")]
    pub(super) proxy: ProxyFields,
    create_index: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(super) struct Meta {
    pod_uid: Option<String>,
    pub(super) version: String,
    pub(super) k8s_exposed_ports: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ProxyFields {
    destination_service_name: String,
    local_service_port: i64,
    #[serde(deserialize_with = "nullable")]
    pub(super) config: Map<String, Value>,
    #[serde(deserialize_with = "nullable")]
    expose: Expose,
    #[serde(deserialize_with = "nullable")]
    pub(super) access_logs: LogFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Expose {
    #[serde(deserialize_with = "nullable")]
    paths: Vec<ExposedPath>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExposedPath {
    listener_port: i64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct LogFields {
    pub(super) enabled: bool,
    pub(super) disable_listener_logs: bool,
    #[serde(rename = "Type")]
    pub(super) kind: String,
    pub(super) path: String,
    #[serde(rename = "JSONFormat")]
    pub(super) json_format: String,
    pub(super) text_format: String,
}

fn port(number: i64) -> Option<u16> {
    number.try_into().ok().filter(|port| *port > 0)
}

impl Proxy {
    /// Finds a pod's proxy. `service` selects one in a multi-port pod.
    ///
    /// # Errors
    /// An instance cannot be decoded.
    pub fn find(listing: Listing, pod_uid: &str, service: Option<&str>) -> serde_json::Result<Option<Self>> {
        let Node { node, datacenter } = &listing.node;
        let instances = listing.services.into_iter().map(|document| Self::decode(node, datacenter, document));
        let candidates = instances
            .collect::<Result<Vec<_>, _>>()?
            .into_iter()
            .filter(|proxy| proxy.registration.meta.pod_uid.as_deref() == Some(pod_uid))
            .filter(|proxy| proxy.registration.kind == SIDECAR || proxy.is_gateway())
            .filter(|proxy| service.is_none_or(|name| proxy.service().eq_ignore_ascii_case(name)));
        // A pod briefly has two proxies while it moves to another service. Pick the newer one, which will remain.
        Ok(candidates.max_by_key(|proxy| proxy.registration.create_index))
    }

    pub(super) fn decode(node: &str, datacenter: &str, document: Value) -> serde_json::Result<Self> {
        let registration = Registration::deserialize(&document)?;
        Ok(Self { node: node.to_owned(), datacenter: datacenter.to_owned(), registration, document })
    }

    /// The service ID of the proxy.
    pub fn id(&self) -> &str {
        &self.registration.id
    }

    fn config(&self) -> Settings {
        Settings::of(Some(self.registration.proxy.config.clone().into()))
    }

    /// Whether the proxy is a gateway instead of a sidecar.
    pub fn is_gateway(&self) -> bool {
        GATEWAYS.contains(&self.registration.kind.as_str())
    }

    /// The service that the proxy represents. Its token needs `service:write` on this service.
    pub fn service(&self) -> &str {
        match self.is_gateway() {
            true => &self.registration.service,
            false => &self.registration.proxy.destination_service_name,
        }
    }

    /// The port of a sidecar's public listener.
    pub fn inbound_port(&self) -> Option<u16> {
        self.config().number("bind_port").and_then(port).or_else(|| port(self.registration.port))
    }

    /// The registered address, or `None` if it is not IPv4.
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        self.registration.address.parse().ok()
    }

    /// Whether both an IPv4 and an IPv6 address are registered. Older controllers register no IPv6 addresses for pods or Services.
    pub fn is_dual_stack(&self) -> bool {
        let tag = mesh::ipv6_tag(&self.registration.address);
        self.registration.tagged_addresses.contains_key(&tag)
    }

    /// The listener ports of `Expose.Paths`. Empty if the proxy's `bind_address` is IPv6.
    pub fn exposed_ipv4_ports(&self) -> Vec<u16> {
        if self.config().text("bind_address").contains(':') {
            return Vec::new();
        }
        let paths = &self.registration.proxy.expose.paths;
        let mut ports: Vec<_> = paths.iter().filter_map(|path| port(path.listener_port)).collect();
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// The port of the application behind a sidecar.
    pub fn application_port(&self) -> Option<u16> {
        port(self.registration.proxy.local_service_port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sidecar(service: &str, uid: &str, index: u64) -> Value {
        json!({ "ID": format!("{uid}-{service}"), "Kind": SIDECAR, "Meta": { "pod-uid": uid }, "CreateIndex": index,
            "Port": 20000, "Proxy": { "DestinationServiceName": service } })
    }

    #[test]
    fn only_this_pods_proxy_is_found() {
        let application = json!({ "ID": "app", "Meta": { "pod-uid": "a" }, "CreateIndex": 9 });
        let gateway =
            json!({ "ID": "g", "Service": "edge", "Kind": "api-gateway", "Meta": { "pod-uid": "g" } });
        let services =
            [application, sidecar("admin", "a", 2), sidecar("web", "a", 1), sidecar("web", "b", 3), gateway];
        let listing = json!({ "Node": { "Node": "n-virtual", "Datacenter": "dc1" }, "Services": services });
        let listing = Listing::deserialize(listing).unwrap();
        let find = |uid, service| {
            Proxy::find(listing.clone(), uid, service).unwrap().map(|proxy| proxy.id().to_owned())
        };
        assert_eq!(find("a", Some("web")).unwrap(), "a-web");
        assert_eq!(find("a", None).unwrap(), "a-admin");
        assert_eq!(find("b", Some("admin")), None);
        assert_eq!(find("c", None), None);
        assert_eq!(Proxy::find(listing, "g", None).unwrap().unwrap().service(), "edge");
        assert!(Proxy::find(Listing::default(), "a", None).unwrap().is_none());
    }
}
