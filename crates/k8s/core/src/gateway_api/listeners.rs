//! Validates the listeners of a Gateway: ports, protocols, certificates and policies.

use super::{
    changes::digest,
    class::Config,
    policies,
    snapshot::{GATEWAY_GROUP, Key, Kind, Snapshot, fields, items, text},
    status::{Condition, Problem, Statuses},
    workload::reserved_ports,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

const TLS_OPTION: &str = "api-gateway.consul.hashicorp.com/";
/// On a Gateway whose config entries its user writes. The controller only runs its pods.
const EXTERNAL_ENTRIES: &str = "api-gateway.consul.hashicorp.com/external-entries";

pub(super) fn has_external_entries(gateway: &Value) -> bool {
    gateway["metadata"]["annotations"][EXTERNAL_ENTRIES] == "true"
}

/// A certificate that a listener may use.
pub(super) struct Certificate<'a> {
    /// Depends on the listener and not on the Secret, so that old and new pods both serve while the Secret is replaced.
    pub(super) id: String,
    pub(super) key: &'a Key,
    pub(super) secret: &'a Value,
}

pub(super) struct Listener<'a> {
    pub(super) spec: &'a Value,
    pub(super) name: &'a str,
    pub(super) hostname: &'a str,
    pub(super) port: u16,
    pub(super) container_port: u16,
    /// The kind of route that the protocol takes. `None` if the protocol or port is unusable.
    pub(super) route_kind: Option<Kind>,
    pub(super) certificates: Vec<Certificate<'a>>,
    /// The TLS settings other than the certificates, as the config entry has them.
    pub(super) tls_options: Value,
    /// The fields of the entry's listener that GatewayPolicies set, or why they cannot be applied.
    pub(super) policy: Result<Value, String>,
    pub(super) attached_routes: u32,
    rejected: Option<Problem>,
    conflict: Option<Problem>,
    bad_certificate: Option<Problem>,
}

/// The listeners of a Gateway, in its order.
pub(super) fn resolve<'a>(
    snapshot: &'a Snapshot,
    key: &Key,
    gateway: &'a Value,
    config: &Config,
) -> Vec<Listener<'a>> {
    let specs = items(&gateway["spec"]["listeners"]);
    let mut all: Vec<_> = specs.iter().map(|spec| Listener::new(spec, config)).collect();
    for listener in &mut all {
        listener.rejected = listener.rejected.take().or(listener.read_tls().err());
        listener.bad_certificate = listener.read_certificates(snapshot, key, gateway).err();
        listener.policy = policies::of_listener(snapshot, key, listener);
        if let Err(why) = &listener.policy {
            listener.rejected = Some(Problem::new("UnsupportedValue", why));
        }
        if has_external_entries(gateway) && (listener.spec["protocol"] != "TCP" || listener.uses_tls()) {
            let message =
                format!("with {EXTERNAL_ENTRIES}, a listener only opens a port: use TCP without tls");
            listener.rejected = Some(Problem::new("UnsupportedProtocol", message));
        }
    }
    for i in 0..all.len() {
        let others = all.iter().enumerate().filter(|(j, other)| *j != i && other.route_kind.is_some());
        all[i].conflict = others.into_iter().find_map(|(j, other)| all[i].conflict_with(other, j < i));
    }
    all
}

impl<'a> Listener<'a> {
    fn new(spec: &'a Value, config: &Config) -> Self {
        let port = spec["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(0);
        let container_port = if port < 1024 { port + config.map_privileged_container_ports } else { port };
        let route_kind = match text(&spec["protocol"]) {
            _ if port == 0 || reserved_ports(config).contains(&container_port) => {
                Err(Problem::new("PortUnavailable", format!("port {} is reserved or invalid", spec["port"])))
            }
            "HTTP" | "HTTPS" => Ok(Kind::HTTPRoute),
            "TCP" => Ok(Kind::TCPRoute),
            "TLS" => Ok(Kind::TLSRoute),
            other => {
                Err(Problem::new("UnsupportedProtocol", format!("{other:?} is not HTTP, HTTPS, TLS or TCP")))
            }
        };
        Self {
            spec,
            name: text(&spec["name"]),
            hostname: if route_kind == Ok(Kind::TCPRoute) { "" } else { text(&spec["hostname"]) },
            port,
            container_port,
            route_kind: route_kind.as_ref().ok().copied(),
            certificates: Vec::new(),
            tls_options: json!({}),
            policy: Ok(json!({})),
            attached_routes: 0,
            rejected: route_kind.err(),
            conflict: None,
            bad_certificate: None,
        }
    }

    fn uses_tls(&self) -> bool {
        matches!(text(&self.spec["protocol"]), "HTTPS" | "TLS") || !self.spec["tls"].is_null()
    }

    fn read_tls(&mut self) -> Result<(), Problem> {
        let unsupported = |message: &str| Err(Problem::new("UnsupportedValue", message));
        let tls = &self.spec["tls"];
        if !self.uses_tls() {
            return Ok(());
        }
        if self.spec["protocol"] == "HTTP" {
            return unsupported("tls needs the protocol HTTPS");
        }
        let passthrough = self.route_kind == Some(Kind::TLSRoute);
        if tls["mode"].as_str().unwrap_or("Terminate")
            != if passthrough { "Passthrough" } else { "Terminate" }
        {
            return unsupported(
                "tls.mode must be Passthrough with the protocol TLS, and Terminate with others",
            );
        }
        if passthrough {
            self.tls_options["Passthrough"] = true.into();
            return match tls["frontendValidation"].is_null() {
                true => Ok(()),
                false => unsupported("tls.frontendValidation needs the mode Terminate"),
            };
        }
        for (option, value) in fields(&tls["options"]) {
            match option.strip_prefix(TLS_OPTION) {
                Some("tls_min_version") => self.tls_options["MinVersion"] = value.clone(),
                Some("tls_max_version") => self.tls_options["MaxVersion"] = value.clone(),
                Some("tls_cipher_suites") => {
                    self.tls_options["CipherSuites"] = text(value).split(',').map(str::trim).collect();
                }
                Some(_) => return unsupported(&format!("unknown TLS option {option}")),
                None => {}
            }
        }
        let listener = json!({ "Name": "tls", "Port": 443, "Protocol": "http", "TLS": self.tls_options });
        let checked =
            entries::read(&json!({ "Kind": "api-gateway", "Name": "tls", "Listeners": [listener] }));
        checked.map(drop).or_else(|refusal| unsupported(&format!("tls.options: {refusal}")))
    }

    fn read_certificates(
        &mut self,
        snapshot: &'a Snapshot,
        gateway: &Key,
        object: &'a Value,
    ) -> Result<(), Problem> {
        if self.route_kind == Some(Kind::TLSRoute) {
            return Ok(());
        }
        let validation = policies::client_validation(object, self);
        if self.uses_tls() && !validation.is_null() {
            self.tls_options["ClientCA"] = policies::client_cas(snapshot, gateway, validation)?.into();
            self.tls_options["ClientCertificateOptional"] =
                (validation["mode"] == "AllowInsecureFallback").into();
        }
        let invalid = |message: String| Problem::new("InvalidCertificateRef", message);
        let references = items(&self.spec["tls"]["certificateRefs"]);
        if self.uses_tls() && references.is_empty() {
            return Err(invalid("tls.certificateRefs is empty".to_owned()));
        }
        for (i, reference) in references.iter().enumerate() {
            if !Kind::Secret.is_named_by(reference, Kind::Secret) {
                return Err(invalid(format!("tls.certificateRefs[{i}] is not a Secret")));
            }
            let key = gateway.target(Kind::Secret, reference);
            snapshot.require_grant(gateway, &key)?;
            let found = snapshot.objects.get_key_value(&key);
            let Some((key, secret)) = found.filter(|(_, secret)| secret["type"] == "kubernetes.io/tls")
            else {
                return Err(invalid(format!("{key} does not exist or is not of type kubernetes.io/tls")));
            };
            let pem = |name: &str| {
                let bytes = STANDARD.decode(text(&secret["data"][name])).unwrap_or_default();
                String::from_utf8_lossy(&bytes).into_owned()
            };
            // This entry is only validated. The key reaches the gateway through a volume.
            let pair = json!({
                "Kind": "inline-certificate", "Name": "tls", "Certificate": pem("tls.crt"), "PrivateKey": pem("tls.key"),
            });
            entries::read(&pair).map_err(|refusal| invalid(format!("{key}: {refusal}")))?;
            self.certificates.push(Certificate { id: digest(&json!([self.name, i])), key, secret });
        }
        Ok(())
    }

    fn conflict_with(&self, other: &Self, other_is_earlier: bool) -> Option<Problem> {
        if self.route_kind.is_none() || self.container_port != other.container_port {
            return None;
        }
        let (reason, what) = if self.port != other.port {
            ("ProtocolConflict", "the same container port")
        } else if self.spec["protocol"] != other.spec["protocol"] {
            ("ProtocolConflict", "the same port and another protocol")
        } else if self.hostname == other.hostname {
            ("HostnameConflict", "the same port and hostname")
        } else if other_is_earlier && other.rejected.is_none() && self.tls_options != other.tls_options {
            ("ProtocolConflict", "the same port and other TLS options")
        } else if other_is_earlier && other.rejected.is_none() && self.policy != other.policy {
            ("ProtocolConflict", "the same port and another GatewayPolicy")
        } else {
            return None;
        };
        Some(Problem::new(reason, format!("listener {} has {what}", other.name)))
    }

    /// Whether clients must present a token or a certificate.
    pub(super) fn is_guarded(&self) -> bool {
        let has_jwt = |policy: &Value| !(policy["default"].is_null() && policy["override"].is_null());
        !self.tls_options["ClientCA"].is_null() || self.policy.as_ref().is_ok_and(has_jwt)
    }

    /// Why the listener is not served.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.rejected.as_ref().or(self.conflict.as_ref()).or(self.bad_certificate.as_ref())
    }

    /// Whether the protocol and `allowedRoutes.kinds` admit a kind of route.
    pub(super) fn supports(&self, kind: Kind) -> bool {
        let kinds = items(&self.spec["allowedRoutes"]["kinds"]);
        let family = if kind == Kind::GRPCRoute { Kind::HTTPRoute } else { kind };
        self.route_kind == Some(family)
            && (kinds.is_empty() || kinds.iter().any(|k| kind.is_named_by(k, kind)))
    }

    /// The listener's item in the Gateway's status. `pending` is why the Gateway's config entry is not in effect.
    pub(super) fn status(
        &self,
        gateway: &Value,
        pending: Option<&Problem>,
        statuses: &Statuses<'_>,
    ) -> Value {
        let kinds = items(&self.spec["allowedRoutes"]["kinds"]);
        let bad_kind = kinds.iter().find(|k| !self.route_kind.is_some_and(|kind| kind.is_named_by(k, kind)));
        let bad_kind = bad_kind.map(|k| {
            Problem::new("InvalidRouteKinds", format!("this listener cannot serve {}", text(&k["kind"])))
        });
        let invalid = self.problem().map(|problem| Problem::new("Invalid", &*problem.message));
        let conditions = [
            Condition::unless("Accepted", self.rejected.as_ref().or(self.conflict.as_ref())),
            match &self.conflict {
                Some(problem) => Condition::new("Conflicted", true, problem.reason, &problem.message),
                None => Condition::new("Conflicted", false, "NoConflicts", ""),
            },
            Condition::unless("ResolvedRefs", self.bad_certificate.as_ref().or(bad_kind.as_ref())),
            Condition::unless("Programmed", invalid.as_ref().or(pending)),
        ];
        let old = items(&gateway["status"]["listeners"]).iter().find(|old| old["name"] == self.name);
        let supported = self.route_kind.iter().filter(|kind| self.supports(**kind));
        json!({
            "name": self.name,
            "supportedKinds": Value::from_iter(supported.map(|kind| json!({ "group": GATEWAY_GROUP, "kind": kind.to_string() }))),
            "attachedRoutes": self.attached_routes,
            "conditions": statuses.conditions(gateway, old.map_or(&Value::Null, |old| &old["conditions"]), &conditions),
        })
    }
}
