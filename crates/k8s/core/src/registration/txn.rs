//! The rows and operations of `PUT /v1/txn`. An optional field without `skip_serializing_if` is sent as `null`.

use serde::Serialize;
use serde_json::{Map, Value};
use std::{collections::BTreeMap, net::IpAddr};
use types::Str;

#[derive(Debug, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
pub(super) enum Operation<'a> {
    Node {
        verb: Verb,
        node: &'a NodeRow,
    },
    Service {
        verb: Verb,
        node: &'a str,
        service: &'a ServiceRow,
    },
    #[serde(rename = "Service")]
    ServiceById {
        verb: Verb,
        node: &'a str,
        service: &'a ServiceId,
    },
    Check {
        verb: Verb,
        check: &'a CheckRow,
    },
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verb {
    Set,
    Delete,
}

/// Selects a service row. The API requires a service name, but uses only the ID.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceId {
    #[serde(rename = "ID")]
    pub(crate) id: Str,
    pub(crate) service: Str,
    pub(crate) namespace: Str,
    pub(crate) partition: Str,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeRow {
    pub(crate) node: Str,
    pub(crate) address: Str,
    pub(crate) partition: Str,
    pub(crate) meta: BTreeMap<Str, Str>,
}

/// A service row and its readiness check.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Instance {
    pub(crate) service: ServiceRow,
    pub(crate) check: CheckRow,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceRow {
    #[serde(rename = "ID")]
    pub(crate) id: Str,
    pub(crate) service: Str,
    pub(crate) namespace: Str,
    pub(crate) partition: Str,
    pub(crate) address: Str,
    pub(crate) tags: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locality: Option<Locality>,
    pub(crate) meta: BTreeMap<Str, Str>,
    #[serde(flatten)]
    pub(crate) role: Role,
}

/// The service fields that differ between an application, its sidecar and a gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Role {
    /// The service kind of a proxy or gateway. `None` for an application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<ServiceKind>,
    pub(crate) port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ports: Vec<NamedPort>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tagged_addresses: BTreeMap<Str, TaggedAddress>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<Proxy>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ServiceKind {
    ConnectProxy,
    MeshGateway,
    IngressGateway,
    TerminatingGateway,
    ApiGateway,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Locality {
    pub(crate) region: Str,
    pub(crate) zone: Str,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NamedPort {
    pub(crate) name: Str,
    pub(crate) port: i64,
    pub(crate) default: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaggedAddress {
    pub(crate) address: Str,
    pub(crate) port: u16,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Proxy {
    pub(crate) config: Map<String, Value>,
    /// The proxy fields specific to sidecars. `None` for a gateway.
    #[serde(flatten)]
    pub(crate) sidecar: Option<Sidecar>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Sidecar {
    pub(crate) destination_service_name: Str,
    #[serde(rename = "DestinationServiceID")]
    pub(crate) destination_service_id: Str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) local_service_address: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) local_service_port: Option<u16>,
    pub(crate) upstreams: Vec<UpstreamRow>,
    pub(crate) mode: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expose: Option<Expose>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Expose {
    /// The exposed paths, copied unchecked from the pod's annotation. The servers validate them.
    pub(crate) paths: Value,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UpstreamRow {
    pub(crate) destination_type: &'static str,
    pub(crate) destination_name: String,
    pub(crate) destination_namespace: Option<String>,
    pub(crate) destination_partition: Option<String>,
    pub(crate) destination_peer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) destination_port: Option<String>,
    pub(crate) datacenter: Option<String>,
    pub(crate) local_bind_address: Option<IpAddr>,
    pub(crate) local_bind_port: u16,
    pub(crate) mesh_gateway: MeshGateway,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MeshGateway {
    pub(crate) mode: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckRow {
    pub(crate) node: Str,
    #[serde(rename = "CheckID")]
    pub(crate) check_id: String,
    pub(crate) name: &'static str,
    pub(crate) r#type: &'static str,
    pub(crate) status: &'static str,
    pub(crate) output: String,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: Str,
    pub(crate) namespace: Str,
    pub(crate) partition: Str,
}
