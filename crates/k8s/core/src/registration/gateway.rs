//! The annotations and addresses of gateway pods.

use super::{
    cluster::{KubeService, ServiceType},
    txn::{Proxy, Role, ServiceKind, TaggedAddress},
    workload::Workload,
};
use crate::{
    annotations::{Annotations, Invalid},
    sidecar::INBOUND_PORT,
};
use serde_json::json;
use types::{Str, names::DEFAULT};

/// The default port of a mesh or terminating gateway.
const TLS_PORT: u16 = 8443;
/// The registered port of an ingress gateway, whose listeners come from its config entry.
const INGRESS_PORT: u16 = 21000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Mesh,
    Ingress,
    Terminating,
    Api,
}

/// The source of the WAN address, which other datacenters and partitions dial.
#[derive(Clone, Debug, PartialEq, Eq)]
enum WanSource {
    Service,
    NodeIp,
    NodeName,
    Static(Str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gateway {
    pub(super) kind: Kind,
    pub(super) name: Str,
    pub(super) namespace: Str,
    port: u16,
    wan_source: Option<WanSource>,
    wan_port: Option<u16>,
}

impl Gateway {
    /// Reads a pod's gateway annotations. Returns `None` if the pod is not a gateway.
    pub(super) fn read(annotations: Annotations<'_>) -> Result<Option<Self>, Invalid> {
        let required =
            |key| annotations.text(key).map(Str::new).ok_or_else(|| Invalid::new(key, "is required"));
        let (kind, port) = match annotations.text("gateway-kind") {
            None => return Ok(None),
            Some("mesh-gateway") => {
                (Kind::Mesh, annotations.number("mesh-gateway-container-port")?.unwrap_or(TLS_PORT))
            }
            Some("ingress-gateway") => (Kind::Ingress, INGRESS_PORT),
            Some("terminating-gateway") => (Kind::Terminating, TLS_PORT),
            Some("api-gateway") => (Kind::Api, INBOUND_PORT),
            Some(other) => {
                return Err(Invalid::new("gateway-kind", format_args!("{other:?} is not a kind of gateway")));
            }
        };
        let wan_source = match annotations.text("gateway-wan-address-source") {
            None => None,
            Some("Service") => Some(WanSource::Service),
            Some("NodeIP") => Some(WanSource::NodeIp),
            Some("NodeName") => Some(WanSource::NodeName),
            Some("Static") => Some(WanSource::Static(required("gateway-wan-address-static")?)),
            Some(other) => {
                let reason = format!("{other:?} is not one of Service, NodeIP, NodeName or Static");
                return Err(Invalid::new("gateway-wan-address-source", reason));
            }
        };
        let namespace = annotations.text("gateway-namespace").filter(|_| kind != Kind::Mesh);
        Ok(Some(Self {
            kind,
            name: required("gateway-consul-service-name")?,
            namespace: Str::new(namespace.unwrap_or(DEFAULT)),
            port,
            wan_source,
            wan_port: annotations.number("gateway-wan-port")?.filter(|port| *port != 0),
        }))
    }

    pub(super) fn is_mesh(&self) -> bool {
        self.kind == Kind::Mesh
    }

    /// The fields that a gateway adds to its service row.
    ///
    /// # Errors
    /// The WAN address of a mesh gateway is not known yet.
    pub(super) fn fields(&self, pod: &Workload, service: Option<&KubeService>) -> Result<Role, String> {
        let kind = match self.kind {
            Kind::Mesh => ServiceKind::MeshGateway,
            Kind::Ingress => ServiceKind::IngressGateway,
            Kind::Terminating => ServiceKind::TerminatingGateway,
            Kind::Api => ServiceKind::ApiGateway,
        };
        let mut fields = Role { kind: Some(kind), port: self.port, ..Role::default() };
        if matches!(self.kind, Kind::Mesh | Kind::Ingress) {
            fields
                .tagged_addresses
                .insert("lan".into(), TaggedAddress { address: pod.ip.clone(), port: self.port });
            match self.wan(pod, service) {
                Ok(Some((address, port))) => {
                    fields.tagged_addresses.insert("wan".into(), TaggedAddress { address, port });
                }
                // Reject a mesh gateway without a WAN address. Remote datacenters would dial its pod address, which they cannot reach.
                Err(reason) if self.is_mesh() => return Err(reason),
                Ok(None) | Err(_) => {}
            }
        }
        let mut config = pod.proxy_config.clone();
        // Bind to all addresses, so that `kubectl port-forward` reaches the listeners on loopback.
        if matches!(self.kind, Kind::Ingress | Kind::Api) {
            let any = if pod.ip.contains(':') { "::" } else { "0.0.0.0" };
            config.insert("envoy_gateway_no_default_bind".to_owned(), json!(true));
            config.insert(
                "envoy_gateway_bind_addresses".to_owned(),
                json!({ "all-interfaces": { "Address": any } }),
            );
        }
        Ok(Role { proxy: Some(Proxy { config, sidecar: None }), ..fields })
    }

    fn wan(&self, pod: &Workload, service: Option<&KubeService>) -> Result<Option<(Str, u16)>, String> {
        let (address, port) = match &self.wan_source {
            None => return Ok(None),
            Some(WanSource::NodeIp) => (pod.host_ip.clone(), None),
            Some(WanSource::NodeName) => (pod.node.clone(), None),
            Some(WanSource::Static(address)) => (address.clone(), None),
            Some(WanSource::Service) => {
                let service =
                    service.ok_or("the WAN address comes from a Service, but none selects this pod")?;
                let first = service.ports.first();
                let pending = || {
                    format!("the WAN address comes from Service {}, which has no address yet", service.name)
                };
                match service.kind {
                    ServiceType::NodePort => (pod.host_ip.clone(), first.and_then(|port| port.node_port)),
                    ServiceType::ClusterIp => (
                        service.cluster_ips.first().cloned().ok_or_else(pending)?,
                        first.map(|port| port.port),
                    ),
                    ServiceType::LoadBalancer => {
                        (service.load_balancer.clone().ok_or_else(pending)?, first.map(|port| port.port))
                    }
                }
            }
        };
        Ok(Some((address, self.wan_port.or(port).unwrap_or(self.port))))
    }
}
