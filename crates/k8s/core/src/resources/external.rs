//! `Registration` resources: external services in the catalog, and the ACL rules that terminating gateways need for them.

use super::{Content, REGISTRATION, Target, manifest::Manifest, shape::Shape, translate::validate};
use crate::{consul::nullable, install::Install};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use types::names::{ANY, DEFAULT, fold};

/// The catalog location of a service instance. Kept in the resource's status so that an edit or deletion can deregister it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of a catalog deregistration")]
pub struct Instance {
    pub datacenter: String,
    pub partition: String,
    pub namespace: String,
    pub node: String,
    pub service_id: String,
    pub check_id: String,
}

impl Instance {
    /// Returns the instance's identity, which excludes the check.
    pub fn target(&self) -> Target {
        let name = json!([self.datacenter, self.partition, self.node, self.service_id]).to_string();
        Target { namespace: fold(&self.namespace).to_string(), name: fold(&name).to_string() }
    }
}

/// The schema of a `Registration` resource's `spec`.
pub(super) fn shape() -> Shape {
    use Shape::{Boolean, Integer, Text};
    let map = |item| Shape::Map(Box::new(item));
    let texts = || Shape::List(Box::new(Text));
    let locality = || ("locality", Shape::record(&["region", "zone"], []));
    let service = Shape::record(
        &["id", "name", "namespace", "partition", "address", "socketPath"],
        [
            ("port", Integer),
            ("tags", texts()),
            ("meta", map(Text)),
            ("enableTagOverride", Boolean),
            locality(),
            ("taggedAddresses", map(Shape::record(&["address"], [("port", Integer)]))),
            ("weights", Shape::record(&[], [("passing", Integer), ("warning", Integer)])),
        ],
    );
    let definition = Shape::record(
        &[
            "http",
            "method",
            "body",
            "tlsServerName",
            "tcp",
            "udp",
            "grpc",
            "osService",
            "intervalDuration",
            "timeoutDuration",
            "deregisterCriticalServiceAfterDuration",
        ],
        [
            ("header", map(texts())),
            ("tlsSkipVerify", Boolean),
            ("tcpUseTLS", Boolean),
            ("grpcUseTLS", Boolean),
        ],
    );
    let check = Shape::record(
        &[
            "node",
            "checkId",
            "name",
            "status",
            "notes",
            "output",
            "type",
            "serviceId",
            "serviceName",
            "namespace",
            "partition",
        ],
        [("exposedPort", Integer), ("definition", definition)],
    );
    Shape::record(
        &["datacenter", "partition", "id", "node", "address"],
        [
            ("taggedAddresses", map(Text)),
            ("nodeMeta", map(Text)),
            locality(),
            ("skipNodeUpdate", Boolean),
            ("service", service),
            ("check", check),
        ],
    )
}

/// The `spec` of a `Registration`. It also serializes as a catalog registration request, because that API ignores key case. Fields that
/// need no default or renaming pass through in `rest`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Registration {
    #[serde(deserialize_with = "nullable")]
    datacenter: String,
    #[serde(deserialize_with = "nullable")]
    partition: String,
    #[serde(deserialize_with = "nullable")]
    node: String,
    #[serde(deserialize_with = "nullable")]
    service: Service,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<Check>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Service {
    #[serde(rename(serialize = "service"), deserialize_with = "nullable")]
    name: String,
    #[serde(deserialize_with = "nullable")]
    id: String,
    #[serde(deserialize_with = "nullable")]
    namespace: String,
    #[serde(deserialize_with = "nullable")]
    partition: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Check {
    #[serde(deserialize_with = "nullable")]
    check_id: String,
    #[serde(deserialize_with = "nullable")]
    node: String,
    #[serde(deserialize_with = "nullable")]
    namespace: String,
    #[serde(deserialize_with = "nullable")]
    partition: String,
    definition: Option<Definition>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Definition {
    #[serde(rename(deserialize = "intervalDuration"), skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(rename(deserialize = "timeoutDuration"), skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(
        rename(deserialize = "deregisterCriticalServiceAfterDuration"),
        skip_serializing_if = "Option::is_none"
    )]
    deregister_critical_service_after: Option<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Registration {
    fn decode(spec: &Value, install: &Install) -> Result<Self, String> {
        let mut registration: Self = nullable(spec).map_err(|e| format!("spec: {e}"))?;
        registration.check_names()?;
        registration.fill_defaults(install);
        api::request::register(json!(registration).to_string().as_bytes())
            .map_err(|e| format!("spec: {e}"))?;
        Ok(registration)
    }

    fn check_names(&self) -> Result<(), &'static str> {
        if self.node.is_empty() {
            Err("spec.node: required")
        } else if self.service.name.is_empty() {
            Err("spec.service.name: required")
        } else if self.service.name.contains(ANY) {
            Err("spec.service.name: must name one service")
        } else if self.check.as_ref().is_some_and(|check| check.check_id.is_empty()) {
            Err("spec.check.checkId: required")
        } else {
            Ok(())
        }
    }

    fn fill_defaults(&mut self, install: &Install) {
        let fill = |field: &mut String, fallbacks: &[&str]| {
            if field.is_empty() {
                field.push_str(fallbacks.iter().find(|name| !name.is_empty()).unwrap_or(&DEFAULT));
            }
        };
        let service = &mut self.service;
        fill(&mut self.datacenter, &[&install.datacenter]);
        fill(&mut self.partition, &[&service.partition, &install.partition]);
        fill(&mut service.partition, &[&self.partition]);
        fill(&mut service.namespace, &[]);
        fill(&mut service.id, &[&service.name]);
        if let Some(check) = &mut self.check {
            fill(&mut check.partition, &[&service.partition]);
            fill(&mut check.namespace, &[&service.namespace]);
            fill(&mut check.node, &[&self.node]);
        }
    }

    /// Returns the location of the registered instance.
    pub fn instance(&self) -> Instance {
        Instance {
            datacenter: self.datacenter.clone(),
            partition: self.partition.clone(),
            namespace: self.service.namespace.clone(),
            node: self.node.clone(),
            service_id: self.service.id.clone(),
            check_id: self.check.as_ref().map(|check| check.check_id.clone()).unwrap_or_default(),
        }
    }

    pub(super) fn service_name(&self) -> &str {
        &self.service.name
    }
}

pub(super) fn translate(manifest: &Manifest<'_>, install: &Install) -> (Target, Result<Content, String>) {
    let registration =
        validate(REGISTRATION, manifest, install).and_then(|()| Registration::decode(manifest.spec, install));
    let target = match (&registration, &manifest.status.registered) {
        (Ok(registration), _) => registration.instance().target(),
        (Err(_), Some(recorded)) => recorded.target(),
        (Err(_), None) => Target { namespace: String::new(), name: manifest.metadata.name.clone() },
    };
    (target, registration.map(Box::new).map(Content::Registration))
}

/// The linked services of a stored `terminating-gateway` entry.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Gateway {
    namespace: Option<String>,
    #[serde(default, deserialize_with = "nullable")]
    services: Vec<LinkedService>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LinkedService {
    name: String,
    namespace: Option<String>,
    partition: Option<String>,
}

#[derive(Default, Serialize)]
struct NamespaceRules<'a> {
    service: BTreeMap<&'a str, Value>,
}

/// Builds JSON ACL rules that let a terminating gateway represent each linked service that has a `Registration`.
///
/// A link without a `Registration` grants nothing.
/// Otherwise, anyone who can create a TerminatingGateway in some namespace could impersonate any service.
pub fn gateway_rules(
    gateway: &Gateway,
    registrations: &[&Registration],
    install: &Install,
) -> Option<String> {
    let own = gateway.namespace.as_deref().unwrap_or(DEFAULT);
    let mut namespaces = BTreeMap::<&str, NamespaceRules<'_>>::new();
    for Registration { datacenter, partition, service, .. } in registrations {
        let links = |linked: &LinkedService| {
            (linked.name == ANY || linked.name == service.name)
                && linked.namespace.as_deref().unwrap_or(own) == service.namespace
                && linked.partition.as_ref().is_none_or(|given| given == partition)
        };
        if *datacenter == install.datacenter
            && *partition == install.partition
            && gateway.services.iter().any(links)
        {
            let rules = namespaces.entry(&service.namespace).or_default();
            rules.service.insert(&service.name, json!({ "policy": "write" }));
        }
    }
    (!namespaces.is_empty()).then(|| json!({ "namespace": namespaces }).to_string())
}
