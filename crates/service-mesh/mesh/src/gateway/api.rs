//! API gateways, which route external clients to mesh services according to separate route entries.
//!
//! Routes are bound to listeners here, from the current entries. Each rule is compiled as the router of a synthetic service, so its
//! backends resolve as they do for any other caller.

mod access;
mod backends;
mod certificates;
mod connections;
mod external;
mod hostnames;
mod limits;
mod referenced;
mod requests;
#[cfg(test)]
mod tests;

use super::{binds, edge};
use crate::{
    bind_host::BindHost,
    clusters::Clusters,
    http::{self, alpn},
    input::{entry_body, mesh},
    kind::Kind,
    planning::Planning,
    resources::Resources,
    routes,
    settings::Settings,
    tls::{self, Identity},
    upstream::named,
};
use connect_ca::CertFacts;
use proxy_plan::{
    Action, Certificate, Chain, ClientAuth, Edge, Handler, KeyPair, Redirect, Route, Secret, SecretValue,
    Source,
};
use referenced::Referenced;
use service_config::api_gateway::{
    FILES, INLINE, default_jwt, is_attached, override_jwt, with_inherited_tls,
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{ApiGateway, ApiGatewayListener, ConfigEntry, EntryBody, EntryKind, Mesh, ResourceReference},
    names::fold,
    query::{Query, QueryResult},
    record::AccessLogs,
};

/// Builds an API gateway's resources. Returns `None` until all required inputs are available.
pub(crate) fn api_gateway(planning: Planning<'_>) -> Option<Resources> {
    let Planning { agent, inputs, service, requester, traced } = planning;
    let tenancy = &service.tenancy;
    let name = &service.service.0;
    let entry = inputs.entry(tenancy, EntryKind::ApiGateway, name);
    let (roots, mesh_config, leaf) =
        (inputs.read(Query::CaRoots), inputs.shared(tenancy, EntryKind::Mesh), inputs.leaf(tenancy, name));
    let referenced = Referenced::read(inputs, tenancy, name);
    // Watch JWT providers in advance. Otherwise adding the first JWT rule would close the listener while the providers load.
    let _ = inputs.shared(tenancy, EntryKind::JwtProvider);
    let (entry, roots, mesh_config, leaf, referenced) = (entry?, roots?, mesh_config?, leaf?, referenced?);
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let body = &match entry_body(&entry) {
        Some(EntryBody::ApiGateway(body)) => with_inherited_tls(body),
        _ => ApiGateway::default(),
    };
    let public_leaf = match body.tls.as_ref().is_some_and(|tls| tls.enabled) {
        true => Some(inputs.leaf_for(tenancy, name, certificates::hosts(agent))?),
        false => None,
    };
    let mesh = mesh(&mesh_config);
    let identity = Identity { leaf: &leaf, roots, tls: mesh.and_then(|m| m.tls.as_ref()), qualifier: "" };
    let public = public_leaf.as_ref().map(|leaf| Identity { leaf, qualifier: "?hosts", ..identity });
    let proxy = service.proxy.as_deref();
    let settings = Settings::new(proxy.and_then(|p| p.config.as_ref()));
    let gateway = Gateway {
        name,
        body,
        edge: edge::limits(&settings),
        settings: &settings,
        mesh_certificate: public.as_ref().map(|public| Certificate::Secret(public.name())),
        clusters: Clusters::of_gateway(agent, inputs, &identity, tenancy),
        referenced: &referenced,
        mesh,
        logs: proxy.and_then(|p| p.access_logs.as_deref()),
    };
    let mut out = Resources::new(service, &settings, requester);
    out.extend(agent, service, &roots.trust_domain, requester);
    out.observe(service, &settings, requester, traced);
    identity.add_secrets(&mut out);
    public.iter().for_each(|public| public.add_secrets(&mut out));
    let addresses: BTreeSet<BindHost> =
        binds(inputs, service, &settings).into_iter().map(|(_, address, _)| address).collect();
    // Listeners on the same port share a protocol and are merged.
    let mut ports = BTreeMap::<i64, Vec<&ApiGatewayListener>>::new();
    body.listeners.iter().for_each(|listener| ports.entry(listener.port).or_default().push(listener));
    let authenticates = gateway.authenticates();
    for merged in ports.values() {
        let Some(listener) = merged.iter().min_by_key(|l| l.tls.certificates.is_empty()) else { continue };
        let port = Port { listener, merged };
        port.report_ignored_tls(&mut out, public.is_some());
        if listener.tls.redirect_from != 0 {
            gateway.add(&mut out, listener.tls.redirect_from.into(), &addresses, &gateway.redirect(listener));
        }
        let made = match listener.protocol.as_str() {
            "tcp" if gateway.routes_by_sni(&port) => gateway.chains_by_server_name(&mut out, &port),
            "tcp" => gateway.connections(&mut out, &port),
            _ => gateway.requests(&mut out, &port),
        };
        let made = made
            .and_then(|made| made.map(|chains| gateway.with_route_certificates(&port, chains)).transpose());
        match made {
            Ok(Some(mut chains)) => {
                if listener.protocol == "tcp" {
                    let guard = access::of_connections(listener);
                    let open = chains.1.iter_mut().filter(|chain| chain.handler != Handler::Close);
                    open.for_each(|chain| chain.access.clone_from(&guard));
                }
                gateway.add(&mut out, listener.port, &addresses, &chains);
            }
            // The listener has no bound routes, or its inputs are still loading.
            Ok(None) => {}
            // The listener failed to build. Do not let the proxy keep the previous version, whose access rules may admit more clients.
            Err(why) if authenticates => out.report(Kind::Listener, &listener.name, why),
            Err(why) => out.refused.push((Kind::Listener, listener.name.clone(), why)),
        }
    }
    gateway.apply_route_limits(&mut out);
    gateway.clusters.add_authorizers(&mut out, &[]);
    Some(out)
}

/// The listeners of an `api-gateway` config entry that share a port.
struct Port<'a> {
    /// The listener whose settings apply: the first with TLS, or else the first.
    listener: &'a ApiGatewayListener,
    merged: &'a [&'a ApiGatewayListener],
}

impl Port<'_> {
    /// Reports listeners whose TLS versions or cipher suites are overridden by another listener on the same port.
    fn report_ignored_tls(&self, out: &mut Resources, is_enabled: bool) {
        let params = |l: &ApiGatewayListener| {
            tls::params(&l.tls.min_version, &l.tls.max_version, &l.tls.cipher_suites)
        };
        let applied = params(self.listener);
        let terminates = |l: &ApiGatewayListener| {
            !l.tls.certificates.is_empty() || l.tls.sds.is_some() || (is_enabled && !l.tls.passthrough)
        };
        for other in self.merged.iter().filter(|l| terminates(l) && params(l) != applied) {
            let why = format!(
                "it shares the port of listener {}, whose TLS versions and cipher suites apply",
                self.listener.name
            );
            out.report(Kind::Listener, &other.name, why);
        }
    }
}

/// A listener's name prefix, its handler, and the service protocol that determines its ALPN list.
type Serving = (String, Handler, &'static str);

/// A listener's name prefix and filter chains.
type Chains = (String, Vec<Chain>);

struct Gateway<'a> {
    name: &'a Str,
    body: &'a ApiGateway,
    edge: Edge,
    settings: &'a Settings,
    /// The certificate from the mesh CA for listeners without another, if the gateway's `TLS` is enabled.
    mesh_certificate: Option<Certificate>,
    clusters: Clusters<'a>,
    referenced: &'a Referenced,
    mesh: Option<&'a Mesh>,
    logs: Option<&'a AccessLogs>,
}

/// A gateway certificate that has been added to the proxy's resources as an SDS secret.
struct Added<'a> {
    name: Str,
    /// The certificate's PEM; `None` for a file-system certificate.
    pem: Option<&'a str>,
}

impl Gateway<'_> {
    /// Whether any listener or route restricts access, or has TLS settings that an earlier listener may lack.
    fn authenticates(&self) -> bool {
        let restricts = |l: &ApiGatewayListener| {
            !l.tls.client_ca.is_empty()
                || l.tls.sds.is_some()
                || !l.access.is_empty()
                || override_jwt(l).or(default_jwt(l)).is_some()
        };
        self.body.listeners.iter().any(restricts)
            || self.body.tls.is_some()
            || self.has_route_certificates()
            || self.referenced.http_routes().any(|(_, route, _)| route.rules.iter().any(requests::denies))
    }

    fn add_certificate(
        &self,
        out: &mut Resources,
        reference: &ResourceReference,
    ) -> Result<Added<'_>, String> {
        let kind = if reference.kind == FILES { FILES } else { INLINE };
        let owner = reference.owner(self.clusters.tenancy);
        let Some(certificate) = self.referenced.certificate(&owner, kind, &reference.name) else {
            let hint = if kind == INLINE { ", or the gateway's token lacks mesh:read" } else { "" };
            return Err(format!("there is no {kind} {:?}{hint}", reference.name));
        };
        if certificate.certificate.is_empty() || certificate.private_key.is_empty() {
            return Err(format!("{kind} {:?} lacks Certificate or PrivateKey", reference.name));
        }
        let name = format!("{kind}:{}", named(&reference.name, &owner, self.clusters.tenancy, &[]));
        let source = if kind == FILES { Source::File } else { Source::Inline };
        let pair = KeyPair {
            chain: source(certificate.certificate.clone()),
            key: source(certificate.private_key.as_str().into()),
        };
        out.add_secret(Secret { name: name.as_str().into(), value: SecretValue::Certificate(pair) });
        Ok(Added { name: name.into(), pem: (kind == INLINE).then_some(&certificate.certificate) })
    }

    /// Builds the filter chains that redirect plaintext HTTP requests to the TLS `listener`.
    fn redirect(&self, listener: &ApiGatewayListener) -> Chains {
        let name = format!("ingress_redirect_{}", listener.tls.redirect_from);
        let port = listener.port.try_into().ok().filter(|port| *port != 443);
        let redirect = Redirect { status: 301, https: true, port, ..Redirect::default() };
        let route = Route { action: Action::Redirect(Box::new(redirect)), ..Route::default() };
        let mut http =
            http::routed(&name, "http", routes::inline(&name, &name, vec![route], true), self.logs);
        http.normalize.strip_host_port = true;
        self.set_headers(&mut http, listener);
        ("http".to_owned(), vec![http::chain(Handler::Http(http))])
    }

    /// Applies the limit on request headers, and the settings for the headers that Envoy adds.
    fn set_headers(&self, http: &mut proxy_plan::Http, listener: &ApiGatewayListener) {
        http.max_request_headers_kb = listener.max_request_headers_kb.filter(|size| *size > 0);
        http.server_header =
            self.settings.text("envoy_server_header_name").replace(char::is_control, "").into();
        http.suppress_envoy_headers = self.settings.flag("envoy_suppress_envoy_headers");
    }

    /// Returns the listeners on `port` that a route attaches to through its `parents`.
    fn parents<'p>(
        &self,
        route: &ConfigEntry,
        parents: &[ResourceReference],
        port: &Port<'p>,
    ) -> Vec<&'p ApiGatewayListener> {
        let gateway = (self.clusters.tenancy, self.name.as_str());
        port.merged
            .iter()
            .copied()
            .filter(|listener| is_attached((&route.tenancy, parents), gateway, listener))
            .collect()
    }

    fn is_bound(&self, route: &ConfigEntry, parents: &[ResourceReference], port: &Port<'_>) -> bool {
        !self.parents(route, parents, port).is_empty()
    }

    /// Adds the listeners' certificates, without duplicates.
    fn add_certificates<'l>(
        &self,
        out: &mut Resources,
        listeners: impl Iterator<Item = &'l ApiGatewayListener>,
    ) -> Result<Vec<Certificate>, String> {
        let mut certificates = Vec::new();
        let mut used = BTreeSet::new();
        for reference in listeners.flat_map(|listener| &listener.tls.certificates) {
            let name = self.add_certificate(out, reference)?.name;
            if used.insert(fold(&name)) {
                certificates.push(Certificate::Secret(name));
            }
        }
        Ok(certificates)
    }

    /// A filter chain that terminates TLS with the settings of a port.
    fn terminating(
        &self,
        port: &Port<'_>,
        certificates: Vec<Certificate>,
        handler: Handler,
        protocol: &'static str,
    ) -> Chain {
        let tls = &port.listener.tls;
        let params = tls::params(&tls.min_version, &tls.max_version, &tls.cipher_suites);
        let mut server = self.clusters.identity.anonymous_server(params, certificates, alpn(protocol));
        if !tls.client_ca.is_empty() {
            // Inline the client CAs instead of using a secret, so that a CA change drains the connections admitted under the old CAs.
            server.clients = ClientAuth::Ca {
                roots: tls.client_ca.clone(),
                optional: tls.client_certificate_optional,
                accept_untrusted: tls.accept_untrusted,
            };
        }
        Chain { tls: Some(Box::new(server)), ..http::chain(handler) }
    }

    /// Builds a listener's filter chains. If the listener has certificates, the chains terminate TLS with them.
    fn secured(
        &self,
        out: &mut Resources,
        port: &Port<'_>,
        (name, handler, protocol): Serving,
    ) -> Result<Chains, String> {
        if port.listener.tls.certificates.is_empty() {
            let sds = port
                .listener
                .tls
                .sds
                .clone()
                .map(|sds| Certificate::Sds(sds.cluster_name, sds.cert_resource));
            let chain = match sds.or_else(|| self.mesh_certificate.clone()) {
                Some(certificate) => self.terminating(port, vec![certificate], handler, protocol),
                None => http::chain(handler),
            };
            return Ok((name, vec![chain]));
        }
        let chain = |certificates| self.terminating(port, certificates, handler.clone(), protocol);
        let (mut found, mut seen) = (Vec::new(), BTreeMap::<String, u32>::new());
        let (mut used, mut has_files) = (BTreeSet::new(), false);
        for reference in port.merged.iter().flat_map(|listener| &listener.tls.certificates) {
            let Added { name, pem } = self.add_certificate(out, reference)?;
            if !used.insert(fold(&name)) {
                continue;
            }
            has_files |= pem.is_none();
            let facts = pem.and_then(|pem| CertFacts::read_pem(pem).ok());
            let names: BTreeSet<String> = facts.iter().flat_map(CertFacts::server_names).collect();
            names.iter().for_each(|name| *seen.entry(name.clone()).or_default() += 1);
            found.push((names, Certificate::Secret(name)));
        }
        // The agent cannot read the host names in file-system certificates. In that case, put all certificates in one chain and let the
        // gateway select by SNI.
        if found.len() == 1 || has_files {
            return Ok((name, vec![chain(found.into_iter().map(|(_, certificate)| certificate).collect())]));
        }
        let mut chains = Vec::new();
        for (names, certificate) in found {
            // A host name that appears in several certificates is left out of every chain's SNI match.
            let own: Vec<String> = names.into_iter().filter(|name| seen.get(name) == Some(&1)).collect();
            if !own.is_empty() {
                chains.push(Chain { matches: http::server_names(own), ..chain(vec![certificate]) });
            }
        }
        chains.push(chain(Vec::new()));
        Ok((name, chains))
    }

    fn add(&self, out: &mut Resources, port: i64, addresses: &BTreeSet<BindHost>, (name, chains): &Chains) {
        for address in addresses {
            let listener =
                edge::listener(&format!("{name}:{address}:{port}"), chains.clone(), self.edge, self.logs);
            out.add_listener_at(address, port, listener);
        }
    }
}
