//! Gateway and ListenerSet.

use super::meta::{Labels, Reference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

constants!(Protocol { Http = "HTTP", Https = "HTTPS", Tcp = "TCP", Tls = "TLS" });
constants!(TlsMode { Terminate = "Terminate", Passthrough = "Passthrough" });
constants!(ValidationMode { ValidOnly = "AllowValidOnly", InsecureFallback = "AllowInsecureFallback" });
constants!(FromNamespaces { None = "None", Same = "Same", All = "All", Selector = "Selector" });
constants!(AddressType { Ip = "IPAddress" });

structs! {
    struct GatewaySpec {
        gateway_class_name: String,
        listeners: Vec<ListenerSpec>,
        #[serde(default)]
        addresses: Vec<RequestedAddress>,
        #[serde(default)]
        infrastructure: Infrastructure,
        #[serde(default)]
        allowed_listeners: Allowed,
        #[serde(default)]
        tls: GatewayTls,
    }

    struct ListenerSetSpec {
        parent_ref: Reference,
        listeners: Vec<ListenerSpec>,
    }

    #[serde(default)]
    struct RequestedAddress {
        r#type: AddressType,
        value: String,
    }

    #[serde(default)]
    struct Infrastructure {
        labels: Labels,
        annotations: Labels,
        parameters_ref: Option<Reference>,
    }

    struct ListenerSpec {
        name: String,
        port: u16,
        protocol: Protocol,
        #[serde(default)]
        hostname: String,
        tls: Option<ListenerTls>,
        #[serde(default)]
        allowed_routes: Allowed,
    }

    #[serde(default)]
    struct ListenerTls {
        mode: TlsMode,
        certificate_refs: Vec<Reference>,
        options: Labels,
        /// Per-listener validation of client certificates. This field exists only in Gateway API versions before 1.4.
        frontend_validation: Option<ClientValidation>,
    }

    /// `allowedRoutes` or `allowedListeners`.
    #[serde(default)]
    struct Allowed {
        namespaces: AllowedNamespaces,
        kinds: Vec<GroupKind>,
    }

    struct AllowedNamespaces {
        from: Option<FromNamespaces>,
        selector: Option<LabelSelector>,
    }

    #[derive(serde::Serialize)]
    struct GroupKind {
        group: Option<String>,
        kind: String,
    }

    #[serde(default)]
    struct GatewayTls {
        frontend: Frontend,
        backend: BackendTls,
    }

    #[serde(default)]
    struct Frontend {
        default: FrontendTls,
        per_port: Vec<PortTls>,
    }

    struct PortTls {
        port: u16,
        tls: FrontendTls,
    }

    struct FrontendTls {
        validation: Option<ClientValidation>,
    }

    #[serde(default)]
    struct ClientValidation {
        ca_certificate_refs: Vec<Reference>,
        mode: ValidationMode,
    }

    struct BackendTls {
        client_certificate_ref: Option<Reference>,
    }
}
