//! Resolves the backend references of routes.

use super::{
    backend_tls::Policies,
    failing,
    grants::Grants,
    keys::{CONSUL_GROUP, Key, Kind},
    membership::Membership,
    release::Release,
    snapshot::Snapshot,
    spec::{
        built_in::{Service, ServicePort, ServiceType},
        meta::Reference,
        route::MeshService,
    },
    status::Problem,
};
use types::{
    Str,
    entry::{ExternalService, ExternalTls, HttpService, ServiceRef},
};

/// The values of `appProtocol` that mean HTTP/2.
const HTTP2: [&str; 4] = ["kubernetes.io/h2c", "h2c", "http2", "grpc"];
/// The values of `appProtocol` that mean TLS.
const SECURE: [&str; 2] = ["kubernetes.io/wss", "https"];

pub(super) enum Backend {
    /// A mesh service and its `Port`, which is `None` for the default port.
    Mesh(ServiceRef, Option<u32>),
    /// A backend outside the mesh, with its name in the config entry's `ExternalServices`.
    External(String, External),
}

/// A port of a Service outside the mesh.
#[derive(Default)]
pub(super) struct External {
    addresses: Vec<String>,
    http2: bool,
    /// The port's BackendTLSPolicy and its TLS settings, which are `None` if the policy is invalid.
    pub(super) policy: Option<(Key, Option<ExternalTls>)>,
    is_unresolved: bool,
}

impl External {
    /// Returns a placeholder backend for an invalid reference. A GRPCRoute gets a backend without addresses, so that its calls fail with
    /// the gRPC status that the Gateway API specifies.
    pub(super) fn invalid(route: Kind) -> Self {
        Self { is_unresolved: route != Kind::GRPCRoute, ..Self::default() }
    }

    pub(super) fn has_invalid_policy(&self) -> bool {
        matches!(self.policy, Some((_, None)))
    }

    /// Builds this backend's element of the route entry's `ExternalServices`. With TLS passthrough, any BackendTLSPolicy is ignored.
    pub(super) fn item(&self, name: &str, is_passthrough: bool) -> ExternalService {
        if self.is_unresolved || self.has_invalid_policy() && !is_passthrough {
            return failing::unresolved(name);
        }
        let tls = self.policy.as_ref().filter(|_| !is_passthrough).and_then(|(_, tls)| tls.clone());
        let addresses = self.addresses.iter().map(Str::new).collect();
        ExternalService { name: name.into(), addresses, http2: self.http2, tls, ..ExternalService::default() }
    }
}

/// Builds a backend for the `Services` list of an `http-route` rule.
pub(super) fn service(name: ServiceRef, port: Option<u32>) -> HttpService {
    HttpService { name, port: port.unwrap_or(0), ..HttpService::default() }
}

pub(super) struct Backends<'a> {
    pub(super) release: &'a Release,
    pub(super) snapshot: &'a Snapshot,
    pub(super) grants: Grants<'a>,
    pub(super) membership: Membership<'a>,
    pub(super) policies: Policies<'a>,
}

impl<'a> Backends<'a> {
    pub(super) fn new(release: &'a Release, snapshot: &'a Snapshot) -> Self {
        let membership = Membership::new(release, snapshot);
        Self {
            release,
            snapshot,
            grants: Grants::new(snapshot),
            membership,
            policies: Policies::new(snapshot),
        }
    }

    pub(super) fn find(&self, route: &Key, reference: &Reference, needs_grant: bool) -> Result<Key, Problem> {
        let kinds = [Kind::Service, Kind::MeshService];
        let Some(kind) = kinds.into_iter().find(|kind| reference.is(*kind, Kind::Service)) else {
            let message =
                format!("backend {:?} is not a Service or a {CONSUL_GROUP} MeshService", reference.name);
            return Err(Problem::new("InvalidKind", message));
        };
        let key = reference.target(kind, route);
        if needs_grant {
            self.grants.require(route, &key)?;
        }
        match self.snapshot.objects.get(&key) {
            Some(_) => Ok(key),
            None => Err(Problem::new("BackendNotFound", format!("{key} does not exist"))),
        }
    }

    /// Resolves a backend for a `service-router`, which can reach only the default ports of mesh services.
    pub(super) fn resolve_for_sidecars(
        &mut self,
        route: Kind,
        key: &Key,
        number: u16,
    ) -> Result<HttpService, Problem> {
        let message = match self.resolve(route, key, number)? {
            Backend::Mesh(name, None) => return Ok(service(name, None)),
            Backend::Mesh(..) => {
                format!("port {number} of {key} is not the default port of its mesh service")
            }
            Backend::External(..) => format!("{key} is not in the mesh"),
        };
        Err(Problem::new("BackendNotFound", message))
    }

    /// Resolves a port of a Service or MeshService to a backend for this kind of route.
    pub(super) fn resolve(&mut self, route: Kind, key: &Key, number: u16) -> Result<Backend, Problem> {
        let namespace = Str::from(self.release.namespaces.of(&key.namespace));
        let in_mesh = |name: &str, port| Backend::Mesh(ServiceRef { namespace, ..name.into() }, port);
        if key.kind == Kind::MeshService {
            let spec: &MeshService = self.snapshot.require(key, "BackendNotFound")?;
            if !spec.peer.is_empty() {
                return Err(Problem::new("BackendNotFound", format!("{key}: spec.peer is not supported")));
            }
            return Ok(in_mesh(spec.name.as_ref().unwrap_or(&key.name), None));
        }
        let service: &Service = self.snapshot.require(key, "BackendNotFound")?;
        let is_tcp = |port: &&ServicePort| port.protocol.as_ref().is_none_or(|protocol| protocol == "TCP");
        let port = service.spec.ports.iter().filter(is_tcp).find(|port| port.port == number);
        if self.membership.is_in_mesh(key) {
            return Ok(in_mesh(
                &key.name,
                port.and_then(|port| self.membership.mesh_port(key, service, port)),
            ));
        }
        if service.spec.r#type == ServiceType::ExternalName {
            return Err(Problem::new(
                "InvalidKind",
                format!("{key}: the type ExternalName is not supported"),
            ));
        }
        let Some(port) = port else {
            return Err(Problem::new("BackendNotFound", format!("{key} has no TCP port {number}")));
        };
        let protocol = port.app_protocol.to_lowercase();
        let is_http = matches!(route, Kind::HTTPRoute | Kind::GRPCRoute);
        let policy = self.policies.of(key, &port.name);
        if is_http && policy.is_none() && SECURE.contains(&protocol.as_str()) {
            let message =
                format!("port {number} of {key} has appProtocol {protocol} but no BackendTLSPolicy");
            return Err(Problem::new("UnsupportedProtocol", message));
        }
        let external = External {
            addresses: self.membership.addresses(key, &port.name),
            http2: route == Kind::GRPCRoute || is_http && HTTP2.contains(&protocol.as_str()),
            policy,
            is_unresolved: false,
        };
        Ok(Backend::External(format!("{}.{}.{number}", key.name, key.namespace), external))
    }
}
