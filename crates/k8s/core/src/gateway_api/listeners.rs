//! Validates the listeners of a Gateway or ListenerSet: ports, protocols, certificates and policies.

use super::{
    certificates::Certificate,
    entry,
    grants::Grants,
    keys::{GATEWAY_GROUP, Key, Kind},
    namespaces,
    object::Object,
    pod::reserved_ports,
    policies,
    snapshot::Snapshot,
    sources,
    spec::{
        class::Config,
        gateway::{FromNamespaces, GatewaySpec, GroupKind, ListenerSpec, Protocol, TlsMode, ValidationMode},
        status::ListenerStatus,
    },
    status::{Condition, Problem, Statuses},
};
use serde_json::json;
use types::entry::{ApiGatewayListener, ApiGatewayTls};

const TLS_OPTION: &str = "api-gateway.consul.hashicorp.com/";
/// Marks a Gateway whose config entries are written by the user. The controller only runs its pods.
const EXTERNAL_ENTRIES: &str = "api-gateway.consul.hashicorp.com/external-entries";

pub(super) fn has_external_entries(gateway: &Object) -> bool {
    gateway.metadata.annotation(EXTERNAL_ENTRIES) == Some("true")
}

/// A listener of the `api-gateway` config entry. It stands for all the Gateway's listeners that share a port and TLS mode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Section {
    pub(super) port: u16,
    /// True for protocol `TLS` in mode `Terminate`. Such a listener may share its port with a `Passthrough` listener.
    pub(super) terminates_tls_routes: bool,
}

impl Section {
    pub(super) fn main(port: u16) -> Self {
        Self { port, terminates_tls_routes: false }
    }

    /// Returns this listener's identifier for use in config entry names, such as `443` or `443-terminate`.
    pub(super) fn id(self) -> String {
        format!("{}{}", self.port, if self.terminates_tls_routes { "-terminate" } else { "" })
    }

    pub(super) fn name(self) -> String {
        format!("port-{}", self.id())
    }
}

/// The inputs for validating the listeners of one Gateway.
pub(super) struct Context<'a, 'c> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) grants: &'c Grants<'a>,
    pub(super) gateway: &'a Object,
    pub(super) spec: &'a GatewaySpec,
    pub(super) config: &'c Config,
}

pub(super) struct Listener<'a> {
    /// The Gateway or ListenerSet that declares the listener.
    pub(super) owner: &'a Key,
    pub(super) spec: &'a ListenerSpec,
    pub(super) name: &'a str,
    pub(super) hostname: &'a str,
    pub(super) port: u16,
    pub(super) container_port: u16,
    /// The route kind that the protocol supports; `HTTPRoute` includes `GRPCRoute`. `None` if the protocol or port is invalid.
    pub(super) route_kind: Option<Kind>,
    pub(super) certificates: Vec<Certificate<'a>>,
    /// The TLS settings in config entry form, without the certificates.
    pub(super) tls: ApiGatewayTls,
    /// The listener settings from GatewayPolicies, or the reason why the policies cannot be applied.
    pub(super) policy: Result<ApiGatewayListener, Problem>,
    pub(super) attached_routes: u32,
    pub(super) rejected: Option<Problem>,
    pub(super) conflict: Option<Problem>,
    bad_certificate: Option<Problem>,
}

/// Returns the listeners of a Gateway in declaration order.
pub(super) fn resolve<'a>(context: &Context<'a, '_>) -> Vec<Listener<'a>> {
    let mut all = read(context, &context.gateway.key, &context.spec.listeners);
    for i in 0..all.len() {
        let others = all.iter().enumerate().filter(|(j, _)| *j != i);
        all[i].conflict = others.into_iter().find_map(|(j, other)| all[i].conflict_with(other, j < i));
    }
    all
}

/// Returns the listeners that `owner` declares for a Gateway, each validated in isolation.
pub(super) fn read<'a>(
    context: &Context<'a, '_>,
    owner: &'a Key,
    specs: &'a [ListenerSpec],
) -> Vec<Listener<'a>> {
    let mut all: Vec<_> = specs.iter().map(|spec| Listener::new(owner, spec, context.config)).collect();
    for listener in &mut all {
        listener.rejected = listener.rejected.take().or(listener.read_tls().err());
        let bad_ca = listener.read_client_cas(context).err();
        if let Some(problem) = &bad_ca {
            listener.rejected.get_or_insert_with(|| problem.with_reason("NoValidCACertificate"));
        }
        listener.bad_certificate = bad_ca.or(listener.read_certificates(context).err());
        listener.policy = policies::of_listener(context.snapshot, &context.gateway.key, listener);
        if let Err(problem) = &listener.policy {
            listener.rejected = Some(problem.clone());
        }
        if has_external_entries(context.gateway)
            && (listener.spec.protocol != Protocol::Tcp || listener.uses_tls())
        {
            let message =
                format!("with {EXTERNAL_ENTRIES}, a listener only opens a port: use TCP without tls");
            listener.rejected = Some(Problem::new("UnsupportedProtocol", message));
        }
    }
    all
}

/// Returns a problem that lists the listeners that are not served, if any.
pub(super) fn not_valid<'l, 'a: 'l>(listeners: impl Iterator<Item = &'l Listener<'a>>) -> Option<Problem> {
    let names: Vec<_> = listeners.filter(|l| l.problem().is_some()).map(|l| l.name).collect();
    (!names.is_empty())
        .then(|| Problem::new("ListenersNotValid", format!("invalid listeners: {}", names.join(", "))))
}

impl<'a> Listener<'a> {
    fn new(owner: &'a Key, spec: &'a ListenerSpec, config: &Config) -> Self {
        let port = spec.port;
        let container_port = if port < 1024 { port + config.map_privileged_container_ports } else { port };
        let route_kind = match &spec.protocol {
            _ if port == 0 || reserved_ports(config).contains(&container_port) => {
                Err(Problem::new("PortUnavailable", format!("port {port} is reserved or invalid")))
            }
            Protocol::Http | Protocol::Https => Ok(Kind::HTTPRoute),
            Protocol::Tcp => Ok(Kind::TCPRoute),
            Protocol::Tls => Ok(Kind::TLSRoute),
            Protocol::Other(other) => {
                Err(Problem::new("UnsupportedProtocol", format!("{other:?} is not HTTP, HTTPS, TLS or TCP")))
            }
        };
        Self {
            owner,
            spec,
            name: &spec.name,
            hostname: if route_kind == Ok(Kind::TCPRoute) { "" } else { &spec.hostname },
            port,
            container_port,
            route_kind: route_kind.as_ref().ok().copied(),
            certificates: Vec::new(),
            tls: ApiGatewayTls::default(),
            policy: Ok(ApiGatewayListener::default()),
            attached_routes: 0,
            rejected: route_kind.err(),
            conflict: None,
            bad_certificate: None,
        }
    }

    pub(super) fn section(&self) -> Section {
        Section {
            port: self.port,
            terminates_tls_routes: self.route_kind == Some(Kind::TLSRoute) && !self.tls.passthrough,
        }
    }

    pub(super) fn entry_protocol(&self) -> &'static str {
        if self.route_kind == Some(Kind::HTTPRoute) { "http" } else { "tcp" }
    }

    fn uses_tls(&self) -> bool {
        matches!(self.spec.protocol, Protocol::Https | Protocol::Tls) || self.spec.tls.is_some()
    }

    fn read_tls(&mut self) -> Result<(), Problem> {
        let unsupported = |message: &str| Err(Problem::new("UnsupportedValue", message));
        let Some(tls) = &self.spec.tls else { return Ok(()) };
        if self.spec.protocol == Protocol::Http {
            return unsupported("tls needs the protocol HTTPS");
        }
        if self.route_kind == Some(Kind::TLSRoute) && tls.mode == TlsMode::Passthrough {
            self.tls.passthrough = true;
            return match tls.frontend_validation {
                None => Ok(()),
                Some(_) => unsupported("tls.frontendValidation needs the mode Terminate"),
            };
        }
        if tls.mode != TlsMode::Terminate {
            return unsupported("tls.mode must be Terminate, or Passthrough with the protocol TLS");
        }
        for (option, value) in &tls.options {
            match option.strip_prefix(TLS_OPTION) {
                Some("tls_min_version") => self.tls.min_version = value.into(),
                Some("tls_max_version") => self.tls.max_version = value.into(),
                Some("tls_cipher_suites") => {
                    self.tls.cipher_suites = value.split(',').map(|name| name.trim().into()).collect();
                }
                Some(_) => return unsupported(&format!("unknown TLS option {option}")),
                None => {}
            }
        }
        let listener = ApiGatewayListener { tls: self.tls.clone(), ..ApiGatewayListener::default() };
        entry::check_listener("http", listener)
            .or_else(|refusal| unsupported(&format!("tls.options: {refusal}")))
    }

    fn terminates_tls(&self) -> bool {
        self.uses_tls() && !self.tls.passthrough
    }

    fn read_client_cas(&mut self, context: &Context<'a, '_>) -> Result<(), Problem> {
        if let Some(validation) =
            policies::client_validation(context.spec, self).filter(|_| self.terminates_tls())
        {
            self.tls.client_ca = policies::client_cas(context, validation)?;
            self.tls.client_certificate_optional = validation.mode == ValidationMode::InsecureFallback;
            self.tls.accept_untrusted = self.tls.client_certificate_optional;
        }
        Ok(())
    }

    fn read_certificates(&mut self, context: &Context<'a, '_>) -> Result<(), Problem> {
        const REASON: &str = "InvalidCertificateRef";
        if !self.terminates_tls() {
            return Ok(());
        }
        let references = self.spec.tls.as_ref().map_or(&[][..], |tls| &tls.certificate_refs);
        if references.is_empty() {
            return Err(Problem::new(REASON, "tls.certificateRefs is empty"));
        }
        for (i, reference) in references.iter().enumerate() {
            let location = match self.is_declared_by_gateway() {
                true => json!([self.name, i]),
                false => json!([self.owner.namespace, self.owner.name, self.name, i]),
            };
            let certificate = Certificate::read(
                context.snapshot,
                context.grants,
                self.owner,
                reference,
                &location,
                REASON,
            )?;
            self.certificates.push(certificate);
        }
        Ok(())
    }

    /// Returns a problem if the gateway's pods have not yet mounted one of the listener's certificates.
    pub(super) fn unmounted(&self) -> Option<Problem> {
        let message = || format!("a certificate of listener {} waits for new gateway pods", self.name);
        self.certificates.iter().any(|one| !one.is_mounted).then(|| Problem::new("Pending", message()))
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
        } else if self.spec.protocol != other.spec.protocol {
            ("ProtocolConflict", "the same port and another protocol")
        } else if self.hostname == other.hostname {
            ("HostnameConflict", "the same port and hostname")
        } else if other_is_earlier
            && other.rejected.is_none()
            && self.section() == other.section()
            && self.tls != other.tls
        {
            ("ProtocolConflict", "the same port and other TLS options")
        } else if other_is_earlier && other.rejected.is_none() && self.policy != other.policy {
            ("ProtocolConflict", "the same port and another GatewayPolicy")
        } else {
            return None;
        };
        Some(Problem::new(reason, format!("listener {} has {what}", other.name)))
    }

    /// Whether the listener restricts clients with access rules, or requires a token or client certificate.
    pub(super) fn is_guarded(&self) -> bool {
        let needs_certificate = !self.tls.client_ca.is_empty() && !self.tls.client_certificate_optional;
        needs_certificate || self.policy.as_ref().is_ok_and(|policy| sources::guards(policy).contains(&true))
    }

    /// Whether the listener requests a client certificate, but accepts an invalid or missing one.
    pub(super) fn has_insecure_fallback(&self) -> bool {
        self.tls.accept_untrusted
    }

    /// Whether the Gateway declares the listener, as opposed to a ListenerSet.
    pub(super) fn is_declared_by_gateway(&self) -> bool {
        self.owner.kind == Kind::Gateway
    }

    /// Whether the listener reserves its port and hostname, even while it is not served.
    pub(super) fn reserves_hostname(&self) -> bool {
        self.is_declared_by_gateway() || (self.rejected.is_none() && self.conflict.is_none())
    }

    pub(super) fn admits_routes_of(&self, snapshot: &Snapshot, namespace: &str) -> bool {
        let allowed = &self.spec.allowed_routes;
        namespaces::admits(snapshot, allowed, &FromNamespaces::Same, &self.owner.namespace, namespace)
    }

    /// Why the listener is not served.
    pub(super) fn problem(&self) -> Option<&Problem> {
        self.rejected.as_ref().or(self.conflict.as_ref()).or(self.bad_certificate.as_ref())
    }

    fn route_kinds(&self) -> impl Iterator<Item = Kind> {
        let grpc = (self.route_kind == Some(Kind::HTTPRoute)).then_some(Kind::GRPCRoute);
        self.route_kind.into_iter().chain(grpc)
    }

    /// Whether the protocol and `allowedRoutes.kinds` admit a kind of route.
    pub(super) fn supports(&self, kind: Kind) -> bool {
        let kinds = &self.spec.allowed_routes.kinds;
        self.route_kinds().any(|own| own == kind)
            && (kinds.is_empty() || kinds.iter().any(|k| names(k, kind)))
    }

    /// Returns the problem with the listener's first invalid certificate reference or route kind.
    pub(super) fn unresolved(&self) -> Option<Problem> {
        let mut kinds = self.spec.allowed_routes.kinds.iter();
        self.bad_certificate.clone().or_else(|| {
            let bad = kinds.find(|k| !self.route_kinds().any(|kind| names(k, kind)))?;
            Some(Problem::new("InvalidRouteKinds", format!("this listener cannot serve {}", bad.kind)))
        })
    }

    /// Builds this listener's item for `owner`'s `status.listeners`. `pending` says why the Gateway's config entry is not in effect.
    pub(super) fn status(
        &self,
        owner: &Object,
        pending: Option<&Problem>,
        statuses: &Statuses<'_>,
    ) -> ListenerStatus {
        // For a listener of a ListenerSet, the Gateway API lets `Programmed` carry the conflict's own reason instead of `Invalid`.
        let conflict = self.conflict.clone().filter(|_| !self.is_declared_by_gateway());
        let invalid =
            conflict.or_else(|| self.problem().map(|problem| Problem::new("Invalid", &*problem.message)));
        let unmounted = self.unmounted();
        let conditions = [
            Condition::unless("Accepted", self.rejected.as_ref().or(self.conflict.as_ref())),
            match &self.conflict {
                Some(problem) => Condition::new("Conflicted", true, problem.reason, &problem.message),
                None => Condition::new("Conflicted", false, "NoConflicts", ""),
            },
            Condition::unless("ResolvedRefs", self.unresolved().as_ref()),
            Condition::unless("Programmed", invalid.as_ref().or(pending).or(unmounted.as_ref())),
        ];
        let old = owner.status.listeners.iter().flatten().find(|old| old.name == self.name);
        let supported = self.route_kinds().filter(|kind| self.supports(*kind));
        let with_group =
            |kind: Kind| GroupKind { group: Some(GATEWAY_GROUP.to_owned()), kind: kind.to_string() };
        ListenerStatus {
            name: self.name.to_owned(),
            supported_kinds: supported.map(with_group).collect(),
            attached_routes: self.attached_routes,
            conditions: statuses.conditions(owner, old.map(|old| &old.conditions[..]), &conditions),
        }
    }
}

fn names(item: &GroupKind, kind: Kind) -> bool {
    kind.is(item.group.as_deref().unwrap_or(GATEWAY_GROUP), &item.kind)
}
