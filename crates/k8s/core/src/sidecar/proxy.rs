//! A pod's proxy or gateway, as the catalog lists it.

use serde_json::Value;
use service_config::settings::Settings;
use std::net::Ipv4Addr;

const SIDECAR: &str = "connect-proxy";
const GATEWAYS: [&str; 4] = ["mesh-gateway", "ingress-gateway", "terminating-gateway", "api-gateway"];

/// The registration of a proxy, with central defaults merged in.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// The catalog node.
    pub node: String,
    /// The node's datacenter.
    pub datacenter: String,
    /// The service instance, in the form of the HTTP API.
    pub registration: Value,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0)
}

impl Proxy {
    /// Finds a pod's proxy in a response of `/v1/catalog/node-services`. `service` selects one in a multi-port pod.
    pub fn find(listing: &Value, pod_uid: &str, service: Option<&str>) -> Option<Self> {
        let instances = listing["Services"].as_array()?.iter();
        instances
            .filter(|instance| instance["Meta"]["pod-uid"] == pod_uid)
            .map(|instance| Self {
                node: text(&listing["Node"]["Node"]).to_owned(),
                datacenter: text(&listing["Node"]["Datacenter"]).to_owned(),
                registration: instance.clone(),
            })
            .filter(|proxy| proxy.kind() == SIDECAR || proxy.is_gateway())
            .filter(|proxy| service.is_none_or(|name| proxy.service().eq_ignore_ascii_case(name)))
            // While a pod moves to another service it has two; the newer one stays.
            .max_by_key(|proxy| proxy.registration["CreateIndex"].as_u64())
    }

    /// The service ID of the proxy.
    pub fn id(&self) -> &str {
        text(&self.registration["ID"])
    }

    fn kind(&self) -> &str {
        text(&self.registration["Kind"])
    }

    /// Whether it is a gateway instead of a sidecar.
    pub fn is_gateway(&self) -> bool {
        GATEWAYS.contains(&self.kind())
    }

    /// The service that it represents, and on which its token needs `service:write`.
    pub fn service(&self) -> &str {
        match self.is_gateway() {
            true => text(&self.registration["Service"]),
            false => text(&self.registration["Proxy"]["DestinationServiceName"]),
        }
    }

    /// The port of a sidecar's public listener.
    pub fn inbound_port(&self) -> Option<u16> {
        let config = Settings::of(Some(self.registration["Proxy"]["Config"].clone()));
        port(&config.number("bind_port").into()).or_else(|| port(&self.registration["Port"]))
    }

    /// The registered address, unless it is an IPv6 one.
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        text(&self.registration["Address"]).parse().ok()
    }

    /// Whether an IPv6 address is registered beside that one. An earlier controller registers none, nor those of Services.
    pub fn is_dual_stack(&self) -> bool {
        let tag = mesh::ipv6_tag(text(&self.registration["Address"]));
        self.registration["TaggedAddresses"][tag].is_object()
    }

    /// The listener ports of the exposed paths, unless the registration binds them to an IPv6 address.
    pub fn exposed_ipv4_ports(&self) -> Vec<u16> {
        let proxy = &self.registration["Proxy"];
        let paths = proxy["Expose"]["Paths"]
            .as_array()
            .filter(|_| !text(&proxy["Config"]["bind_address"]).contains(':'));
        let mut ports: Vec<_> =
            paths.into_iter().flatten().filter_map(|path| port(&path["ListenerPort"])).collect();
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// The port of the application behind a sidecar.
    pub fn application_port(&self) -> Option<u16> {
        port(&self.registration["Proxy"]["LocalServicePort"])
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
        let find = |uid, service| Proxy::find(&listing, uid, service).map(|proxy| proxy.id().to_owned());
        assert_eq!(find("a", Some("web")).unwrap(), "a-web");
        assert_eq!(find("a", None).unwrap(), "a-admin");
        assert_eq!(find("b", Some("admin")), None);
        assert_eq!(find("c", None), None);
        assert_eq!(Proxy::find(&listing, "g", None).unwrap().service(), "edge");
        assert!(Proxy::find(&Value::Null, "a", None).is_none());
    }
}
