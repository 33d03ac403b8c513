//! `Registration` resources: external services in the catalog, and the ACL rules that terminating gateways need for them.

use super::{REGISTRATION, Resource, Target, items, shape::Shape, text, translate::validate};
use crate::install::Install;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::names::{ANY, DEFAULT, fold};

/// Where an instance is registered. The status records it, so that an edit or a deletion can remove the instance.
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
    /// The instance that a translated `Registration` describes.
    pub fn of(content: &Value) -> Self {
        let at = |pointer| content.pointer(pointer).map(text).unwrap_or_default().to_owned();
        Self {
            datacenter: at("/datacenter"),
            partition: at("/partition"),
            namespace: at("/service/namespace"),
            node: at("/node"),
            service_id: at("/service/id"),
            check_id: at("/check/checkId"),
        }
    }

    /// The instance that the status of a `Registration` records.
    pub fn recorded(resource: &Resource) -> Option<Self> {
        Self::deserialize(&resource.status["registered"]).ok()
    }

    /// Its identity, which does not include the check.
    pub fn target(&self) -> Target {
        let name = json!([self.datacenter, self.partition, self.node, self.service_id]).to_string();
        Target { namespace: fold(&self.namespace).to_string(), name: fold(&name).to_string() }
    }
}

/// The fields and types of the `spec`.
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

/// The body of the catalog registration. Like the decoder of entries, the catalog's ignores the case of keys.
pub(super) fn translate(object: &Value, install: &Install) -> (Target, Result<Value, String>) {
    let content =
        validate(REGISTRATION, object, install).and_then(|()| registration(&object["spec"], install));
    let recorded = || Instance::deserialize(&object["status"]["registered"]).ok();
    let target = match content.as_ref().map(Instance::of).ok().or_else(recorded) {
        Some(instance) => instance.target(),
        None => Target { namespace: String::new(), name: text(&object["metadata"]["name"]).to_owned() },
    };
    (target, content)
}

fn registration(spec: &Value, install: &Install) -> Result<Value, String> {
    let (service, check) = (&spec["service"], &spec["check"]);
    for (path, value) in [("node", &spec["node"]), ("service.name", &service["name"])] {
        if text(value).is_empty() {
            return Err(format!("spec.{path}: required"));
        }
    }
    if text(&service["name"]).contains(ANY) {
        return Err("spec.service.name: must name one service".to_owned());
    }
    let first = |all: &[&str]| json!(all.iter().find(|name| !name.is_empty()).unwrap_or(&DEFAULT));
    let mut body = spec.clone();
    body["datacenter"] = first(&[text(&spec["datacenter"]), &install.datacenter]);
    body["partition"] = first(&[text(&spec["partition"]), text(&service["partition"]), &install.partition]);
    body["service"]["partition"] = first(&[text(&service["partition"]), text(&body["partition"])]);
    body["service"]["namespace"] = first(&[text(&service["namespace"])]);
    body["service"]["id"] = first(&[text(&service["id"]), text(&service["name"])]);
    rename(&mut body["service"], "name", "service");
    if !check.is_null() {
        if text(&check["checkId"]).is_empty() {
            return Err("spec.check.checkId: required".to_owned());
        }
        for key in ["partition", "namespace"] {
            body["check"][key] = first(&[text(&check[key]), text(&body["service"][key])]);
        }
        body["check"]["node"] = first(&[text(&check["node"]), text(&spec["node"])]);
        for key in ["interval", "timeout", "deregisterCriticalServiceAfter"] {
            rename(&mut body["check"]["definition"], &format!("{key}Duration"), key);
        }
    }
    api::request::register(body.to_string().as_bytes()).map_err(|e| format!("spec: {e}"))?;
    Ok(body)
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = object.as_object_mut().and_then(|fields| fields.remove(from)) {
        object[to] = value;
    }
}

/// ACL rules in JSON that let a terminating gateway represent those of its linked services that have a `Registration`.
///
/// Linking alone grants nothing: whoever may create a namespaced resource could otherwise impersonate any service.
pub fn gateway_rules(gateway: &Value, registrations: &[&Value], install: &Install) -> Option<String> {
    let own = gateway["Namespace"].as_str().unwrap_or(DEFAULT);
    let mut rules = Value::Null;
    for content in registrations {
        let Instance { datacenter, partition, namespace, .. } = Instance::of(content);
        let name = text(&content["service"]["service"]);
        let links = |linked: &Value| {
            (linked["Name"] == ANY || linked["Name"] == name)
                && linked["Namespace"].as_str().unwrap_or(own) == namespace
                && linked["Partition"].as_str().unwrap_or(&partition) == partition
        };
        if datacenter == install.datacenter
            && partition == install.partition
            && items(&gateway["Services"]).any(links)
        {
            rules["namespace"][&namespace]["service"][name] = json!({ "policy": "write" });
        }
    }
    (!rules.is_null()).then(|| rules.to_string())
}
