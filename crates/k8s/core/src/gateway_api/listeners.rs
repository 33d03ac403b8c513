//! Validates the listeners of a Gateway or ListenerSet: ports, protocols, certificates and policies.

use super::{
    certificates::Certificate,
    class::Config,
    namespaces, policies,
    snapshot::{GATEWAY_GROUP, Key, Kind, Snapshot, fields, items, text},
    status::{Condition, Problem, Statuses},
    workload::reserved_ports,
};
use serde_json::{Value, json};

const TLS_OPTION: &str = "api-gateway.consul.hashicorp.com/";
/// On a Gateway whose config entries its user writes. The controller only runs its pods.
const EXTERNAL_ENTRIES: &str = "api-gateway.consul.hashicorp.com/external-entries";

pub(super) fn has_external_entries(gateway: &Value) -> bool {
    gateway["metadata"]["annotations"][EXTERNAL_ENTRIES] == "true"
}

pub(super) struct Listener<'a> {
    /// The Gateway or ListenerSet that declares it.
    pub(super) owner: &'a Key,
    pub(super) spec: &'a Value,
    pub(super) name: &'a str,
    pub(super) hostname: &'a str,
    pub(super) port: u16,
    pub(super) container_port: u16,
    /// The kind of route that the protocol takes, where `HTTPRoute` includes `GRPCRoute`. `None` if the protocol or port is unusable.
    pub(super) route_kind: Option<Kind>,
    pub(super) certificates: Vec<Certificate<'a>>,
    /// The TLS settings other than the certificates, as the config entry has them.
    pub(super) tls_options: Value,
    /// The fields of the entry's listener that GatewayPolicies set, or why they cannot be applied.
    pub(super) policy: Result<Value, String>,
    pub(super) attached_routes: u32,
    pub(super) rejected: Option<Problem>,
    pub(super) conflict: Option<Problem>,
    bad_certificate: Option<Problem>,
}

/// The listeners of a Gateway, in its order.
pub(super) fn resolve<'a>(
    snapshot: &'a Snapshot,
    gateway: (&'a Key, &'a Value),
    config: &Config,
) -> Vec<Listener<'a>> {
    let mut all = read(snapshot, gateway, gateway, config);
    for i in 0..all.len() {
        let others = all.iter().enumerate().filter(|(j, _)| *j != i);
        all[i].conflict = others.into_iter().find_map(|(j, other)| all[i].conflict_with(other, j < i));
    }
    all
}

/// The listeners that `owner` declares for a Gateway, each validated by itself.
pub(super) fn read<'a>(
    snapshot: &'a Snapshot,
    (key, gateway): (&Key, &'a Value),
    owner: (&'a Key, &'a Value),
    config: &Config,
) -> Vec<Listener<'a>> {
    let specs = items(&owner.1["spec"]["listeners"]);
    let mut all: Vec<_> = specs.iter().map(|spec| Listener::new(owner.0, spec, config)).collect();
    for listener in &mut all {
        listener.rejected = listener.rejected.take().or(listener.read_tls().err());
        let bad_ca = listener.read_client_cas(snapshot, key, gateway).err();
        if let Some(problem) = &bad_ca {
            listener.rejected.get_or_insert_with(|| Problem::new("NoValidCACertificate", &*problem.message));
        }
        listener.bad_certificate = bad_ca.or(listener.read_certificates(snapshot).err());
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
    all
}

/// Names the listeners that are not served, if there are any.
pub(super) fn not_valid<'l, 'a: 'l>(listeners: impl Iterator<Item = &'l Listener<'a>>) -> Option<Problem> {
    let names: Vec<_> = listeners.filter(|l| l.problem().is_some()).map(|l| l.name).collect();
    (!names.is_empty())
        .then(|| Problem::new("ListenersNotValid", format!("invalid listeners: {}", names.join(", "))))
}

impl<'a> Listener<'a> {
    fn new(owner: &'a Key, spec: &'a Value, config: &Config) -> Self {
        let port = spec["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(0);
        let container_port = if port < 1024 { port + config.map_privileged_container_ports } else { port };
        let route_kind = match text(&spec["protocol"]) {
            _ if port == 0 || reserved_ports(config).contains(&container_port) => {
                Err(Problem::new("PortUnavailable", format!("port {} is reserved or invalid", spec["port"])))
            }
            "HTTP" | "HTTPS" => Ok(Kind::HTTPRoute),
            "TCP" => Ok(Kind::TCPRoute),
            "TLS" if spec["tls"]["mode"] == "Passthrough" => Ok(Kind::TLSRoute),
            "TLS" => Err(Problem::new("UnsupportedValue", "the protocol TLS needs tls.mode Passthrough")),
            other => {
                Err(Problem::new("UnsupportedProtocol", format!("{other:?} is not HTTP, HTTPS, TLS or TCP")))
            }
        };
        Self {
            owner,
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
        if self.route_kind == Some(Kind::TLSRoute) {
            self.tls_options["Passthrough"] = true.into();
            return match tls["frontendValidation"].is_null() {
                true => Ok(()),
                false => unsupported("tls.frontendValidation needs the mode Terminate"),
            };
        }
        if tls["mode"].as_str().is_some_and(|mode| mode != "Terminate") {
            return unsupported("tls.mode must be Terminate unless the protocol is TLS");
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

    fn terminates_tls(&self) -> bool {
        self.uses_tls() && self.route_kind != Some(Kind::TLSRoute)
    }

    fn read_client_cas(&mut self, snapshot: &Snapshot, key: &Key, gateway: &'a Value) -> Result<(), Problem> {
        let validation = policies::client_validation(gateway, self);
        if !self.terminates_tls() || validation.is_null() {
            return Ok(());
        }
        self.tls_options["ClientCA"] = policies::client_cas(snapshot, key, validation)?.into();
        let is_optional = validation["mode"] == "AllowInsecureFallback";
        self.tls_options["ClientCertificateOptional"] = is_optional.into();
        if is_optional {
            self.tls_options["AcceptUntrusted"] = true.into();
        }
        Ok(())
    }

    fn read_certificates(&mut self, snapshot: &'a Snapshot) -> Result<(), Problem> {
        const REASON: &str = "InvalidCertificateRef";
        if !self.terminates_tls() {
            return Ok(());
        }
        let references = items(&self.spec["tls"]["certificateRefs"]);
        if references.is_empty() {
            return Err(Problem::new(REASON, "tls.certificateRefs is empty"));
        }
        for (i, reference) in references.iter().enumerate() {
            let place = match self.is_the_gateways() {
                true => json!([self.name, i]),
                false => json!([self.owner.namespace, self.owner.name, self.name, i]),
            };
            self.certificates.push(Certificate::read(snapshot, self.owner, reference, &place, REASON)?);
        }
        Ok(())
    }

    pub(super) fn conflict_with(&self, other: &Self, other_is_earlier: bool) -> Option<Problem> {
        if self.route_kind.is_none()
            || other.route_kind.is_none()
            || self.container_port != other.container_port
        {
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

    /// Whether some clients are denied: by access rules, or for lack of a token or certificate.
    pub(super) fn is_guarded(&self) -> bool {
        let denies =
            |policy: &Value| ["default", "override", "Access"].iter().any(|part| !policy[part].is_null());
        self.tls_options["ClientCertificateOptional"] == false || self.policy.as_ref().is_ok_and(denies)
    }

    /// Whether it asks for a client certificate, but accepts any or none.
    pub(super) fn has_insecure_fallback(&self) -> bool {
        self.tls_options["AcceptUntrusted"] == true
    }

    /// Whether the Gateway itself declares it, and not a ListenerSet.
    pub(super) fn is_the_gateways(&self) -> bool {
        self.owner.kind == Kind::Gateway
    }

    /// Whether it keeps its port and hostname from other listeners, even while it is not served.
    pub(super) fn has_its_hostname(&self) -> bool {
        self.is_the_gateways() || (self.rejected.is_none() && self.conflict.is_none())
    }

    /// Whether `allowedRoutes.namespaces` admits a namespace.
    pub(super) fn admits_routes_of(&self, snapshot: &Snapshot, namespace: &str) -> bool {
        let allowed = &self.spec["allowedRoutes"]["namespaces"];
        namespaces::admits(snapshot, allowed, "Same", &self.owner.namespace, namespace)
    }

    /// Why the listener is not served.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.rejected.as_ref().or(self.conflict.as_ref()).or(self.bad_certificate.as_ref())
    }

    /// The kinds of routes that the protocol takes.
    fn route_kinds(&self) -> impl Iterator<Item = Kind> {
        let grpc = (self.route_kind == Some(Kind::HTTPRoute)).then_some(Kind::GRPCRoute);
        self.route_kind.into_iter().chain(grpc)
    }

    /// Whether the protocol and `allowedRoutes.kinds` admit a kind of route.
    pub(super) fn supports(&self, kind: Kind) -> bool {
        let kinds = items(&self.spec["allowedRoutes"]["kinds"]);
        self.route_kinds().any(|own| own == kind)
            && (kinds.is_empty() || kinds.iter().any(|k| kind.is_named_by(k, kind)))
    }

    /// The first of its references to certificates and kinds of routes that cannot be used.
    pub(super) fn unresolved(&self) -> Option<Problem> {
        let mut kinds = items(&self.spec["allowedRoutes"]["kinds"]).iter();
        self.bad_certificate.clone().or_else(|| {
            let bad = kinds.find(|k| !self.route_kinds().any(|kind| kind.is_named_by(k, kind)))?;
            Some(Problem::new(
                "InvalidRouteKinds",
                format!("this listener cannot serve {}", text(&bad["kind"])),
            ))
        })
    }

    /// The listener's item in the status of its `owner`. `pending` is why the Gateway's config entry is not in effect.
    pub(super) fn status(&self, owner: &Value, pending: Option<&Problem>, statuses: &Statuses<'_>) -> Value {
        // The API has more reasons for the listeners of a ListenerSet.
        let conflict = self.conflict.clone().filter(|_| !self.is_the_gateways());
        let invalid =
            conflict.or_else(|| self.problem().map(|problem| Problem::new("Invalid", &*problem.message)));
        let conditions = [
            Condition::unless("Accepted", self.rejected.as_ref().or(self.conflict.as_ref())),
            match &self.conflict {
                Some(problem) => Condition::new("Conflicted", true, problem.reason, &problem.message),
                None => Condition::new("Conflicted", false, "NoConflicts", ""),
            },
            Condition::unless("ResolvedRefs", self.unresolved().as_ref()),
            Condition::unless("Programmed", invalid.as_ref().or(pending)),
        ];
        let old = items(&owner["status"]["listeners"]).iter().find(|old| old["name"] == self.name);
        let supported = self.route_kinds().filter(|kind| self.supports(*kind));
        json!({
            "name": self.name,
            "supportedKinds": Value::from_iter(supported.map(|kind| json!({ "group": GATEWAY_GROUP, "kind": kind.to_string() }))),
            "attachedRoutes": self.attached_routes,
            "conditions": statuses.conditions(owner, old.map_or(&Value::Null, |old| &old["conditions"]), &conditions),
        })
    }
}
