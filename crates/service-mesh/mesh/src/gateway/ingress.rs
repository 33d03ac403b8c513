//! Ingress gateways, which route external clients to mesh services.

use super::{binds, edge};
use crate::{
    bind_host::BindHost,
    clusters::{self, Clusters},
    headers,
    http::{self, alpn, sees_requests},
    input::{AgentContext, entry_body, mesh},
    kind::Kind,
    paths,
    planning::Planning,
    resources::Resources,
    routes::{self, Caller},
    settings::Settings,
    tls::{self, Identity},
};
use entries::proxy::ingress::{
    certificate_hosts, listener_sds, service_sds, uses_mesh_certificate, without_port,
};
use proxy_plan::{Certificate, Chain as FilterChain, Edge, Handler, ServerTls, VirtualHost};
use serde_json::{Value as Json, json};
use service_config::chain::{Chain, Node, Overrides};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Opaque, Str,
    entry::{
        EntryBody, EntryKind, GatewaySds, IngressDefaults, IngressGateway, IngressListener, IngressService,
        Mesh, ServiceRef,
    },
    names::fold,
    query::{GatewayService, Query, QueryResult},
    record::AccessLogs,
};

/// Builds an ingress gateway's resources. Returns `None` until all required inputs are available.
pub(crate) fn ingress(planning: Planning<'_>) -> Option<Resources> {
    let Planning { agent, inputs, service, requester, traced } = planning;
    let tenancy = &service.tenancy;
    let (name, none) = (service.service.0.clone(), IngressGateway::default());
    let entry = inputs.entry(tenancy, EntryKind::IngressGateway, &name)?;
    let body = match entry_body(&entry) {
        Some(EntryBody::IngressGateway(body)) => &**body,
        _ => &none,
    };
    let (roots, mesh_config) = (inputs.read(Query::CaRoots), inputs.shared(tenancy, EntryKind::Mesh));
    // Put the public host names in a separate leaf certificate. This keeps the gateway's mesh certificate small, which matters because
    // sidecars copy it into the `x-forwarded-client-cert` header.
    let (hosts, left_out) = hosts(agent, body);
    let qualifier = if hosts.is_empty() { "" } else { "?hosts" };
    let (leaf, public_leaf) = (inputs.leaf(tenancy, &name), inputs.leaf_for(tenancy, &name, hosts));
    let exposed =
        inputs.read(Query::GatewayServices { tenancy: tenancy.clone(), gateway: service.service.clone() });
    let (roots, mesh_config, leaf, exposed) = (roots?, mesh_config?, leaf?, exposed?);
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::GatewayServices(exposed) = &*exposed else { return None };
    let mesh = mesh(&mesh_config);
    let identity = Identity { leaf: &leaf, roots, tls: mesh.and_then(|m| m.tls.as_ref()), qualifier: "" };
    let public_leaf = public_leaf?;
    let public = Identity { leaf: &public_leaf, qualifier, ..identity };
    let proxy = service.proxy.as_deref();
    let settings = Settings::new(proxy.and_then(|p| p.config.as_ref()));
    let gateway = Gateway {
        clusters: Clusters::of_gateway(agent, inputs, &identity, tenancy),
        caller: Caller { inputs, instance: service, proxy: requester },
        edge: edge::limits(&settings),
        public: &public,
        body,
        exposed,
        mesh,
        logs: proxy.and_then(|p| p.access_logs.as_deref()),
    };
    let mut out = Resources::new(service, &settings, requester);
    out.observe(service, &settings, requester, traced);
    identity.add_secrets(&mut out);
    public.add_secrets(&mut out);
    if let Some(why) = left_out {
        out.report(Kind::Secret, &name, why);
    }
    // Each listener has its own port, so the ports of the bind addresses are ignored.
    let addresses: BTreeSet<BindHost> =
        binds(inputs, service, &settings).into_iter().map(|(_, address, _)| address).collect();
    for listener in &body.listeners {
        let backends = gateway.backends(listener, &mut out);
        addresses.iter().for_each(|address| gateway.add(&mut out, listener, &backends, address));
    }
    Some(out)
}

/// Returns the DNS names for the gateway's public certificate, and the reason if some are omitted.
fn hosts(agent: &AgentContext, body: &IngressGateway) -> (Vec<Str>, Option<String>) {
    if !body.listeners.iter().any(|listener| uses_mesh_certificate(body, listener)) {
        return (Vec::new(), None);
    }
    let own = agent.domains.iter().flat_map(|domain| {
        [format!("*.ingress.{domain}"), format!("*.ingress.{}.{domain}", agent.datacenter)]
    });
    let (mut hosts, left_out) = certificate_hosts(body);
    hosts.extend(own.map(Str::from));
    (hosts.into_iter().collect(), left_out)
}

struct Gateway<'a> {
    clusters: Clusters<'a>,
    caller: Caller<'a>,
    edge: Edge,
    /// The certificate for clients outside the mesh.
    public: &'a Identity<'a>,
    body: &'a IngressGateway,
    exposed: &'a [GatewayService],
    mesh: Option<&'a Mesh>,
    logs: Option<&'a AccessLogs>,
}

/// A service behind a listener.
struct Backend {
    service: Arc<IngressService>,
    chain: Chain,
}

/// Converts a service's limits and the gateway's defaults to upstream settings.
fn limits(service: &IngressService, defaults: Option<&IngressDefaults>) -> Settings {
    let limit = |own: u32, all: fn(&IngressDefaults) -> u32| {
        let number = if own > 0 { own } else { defaults.map_or(0, all) };
        if number > 0 { number.into() } else { Json::Null }
    };
    let own = service.passive_health_check.as_ref();
    let found = own.or_else(|| defaults.and_then(|d| d.passive_health_check.as_ref()));
    let value = json!({
        "limits": {
            "max_connections": limit(service.max_connections, |d| d.max_connections),
            "max_pending_requests": limit(service.max_pending_requests, |d| d.max_pending_requests),
            "max_concurrent_requests": limit(service.max_concurrent_requests, |d| d.max_concurrent_requests),
        },
        "passive_health_check": found.map(service_config::merge::passive_json),
    });
    Settings::new(Some(&Opaque::from_json(&value)))
}

impl Gateway<'_> {
    /// Returns the listener's services whose discovery chains are loaded, and adds their clusters.
    fn backends(&self, listener: &IngressListener, out: &mut Resources) -> Vec<Backend> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        for service in &listener.services {
            let names: Vec<ServiceRef> = match service.name.as_str() {
                "*" => {
                    let owner = service.name.owner(self.clusters.tenancy);
                    let own = self.exposed.iter().filter(|row| {
                        row.from_wildcard
                            && row.port == listener.port
                            && row.service.owner(self.clusters.tenancy) == owner
                    });
                    own.map(|row| row.service.clone()).collect()
                }
                _ => vec![service.name.clone()],
            };
            for name in names {
                let named = IngressService { name: name.clone(), ..service.clone() };
                let owner = name.owner(self.clusters.tenancy);
                let key = (owner.clone(), fold(&name));
                if seen.contains(&key) {
                    continue;
                }
                let overrides = Overrides { protocol: listener.protocol.clone(), ..Overrides::default() };
                match self.clusters.chain(&owner, &name, &Str::default(), &overrides) {
                    Some(Ok(chain)) => {
                        // A wildcard service (`*`) exposes only the services whose protocol matches the listener's.
                        if service.name == "*" && !chain.customized.is_empty() {
                            continue;
                        }
                        self.clusters.add_all(out, &chain, &limits(service, self.body.defaults.as_ref()));
                        seen.insert(key);
                        found.push(Backend { service: Arc::new(named), chain });
                    }
                    Some(Err(text)) => out.refused.push((Kind::Cluster, name.name, text)),
                    None => {}
                }
            }
        }
        found
    }

    fn add(&self, out: &mut Resources, listener: &IngressListener, backends: &[Backend], address: &BindHost) {
        let port = listener.port;
        let is_http = sees_requests(&listener.protocol);
        let name = match backends.first() {
            Some(first) if !is_http => format!("{}:{address}:{port}", first.service.name.name),
            // A TCP listener is omitted until its service's discovery chain is loaded.
            None if !is_http => return,
            _ => format!("{}:{address}:{port}", listener.protocol),
        };
        let tls = self.tls(listener);
        let own_sds = |b: &Backend| service_sds(self.body, listener, &b.service);
        let mut chains = Vec::new();
        if is_http {
            let mut taken = BTreeSet::from([Str::new_static("*")]);
            for (backend_with_sds, sds) in backends.iter().filter_map(|b| Some((b, own_sds(b)?))) {
                let route = format!("{port}_{}", backend_with_sds.service.name);
                let hosts = backend_with_sds.service.hosts.iter().map(|host| fold(without_port(host)));
                let hosts: Vec<Str> = hosts.filter(|host| taken.insert(host.clone())).collect();
                if hosts.is_empty() {
                    let why = "a service with its own certificate needs a host name of its own";
                    out.report(Kind::Listener, &backend_with_sds.service.name, why.to_owned());
                    continue;
                }
                chains.push(FilterChain {
                    matches: http::server_names(hosts),
                    tls: Some(self.server_tls(listener, Some(sds))),
                    ..http::chain(self.handler(out, &route, listener, &[backend_with_sds]))
                });
            }
            let others: Vec<&Backend> = backends.iter().filter(|b| own_sds(b).is_none()).collect();
            chains.push(FilterChain {
                tls,
                ..http::chain(self.handler(out, &port.to_string(), listener, &others))
            });
        } else if let Some(first) = backends.first() {
            let Some(Node::Resolver(resolver)) = first.chain.nodes.get(&first.chain.start) else { return };
            let owner = &first.chain.tenancy;
            let host =
                [first.service.name.as_str(), owner.namespace(), owner.partition(), &first.chain.datacenter]
                    .join(".");
            let handler =
                clusters::tcp_handler(&first.chain, resolver, &format!("upstream.{host}"), self.logs);
            chains.push(FilterChain { tls, ..http::chain(handler) });
        }
        out.add_listener_at(address, port, edge::listener(&name, chains, self.edge, self.logs));
    }

    /// Adds the route table `name` for these services, and returns the HTTP handler that uses it.
    fn handler(
        &self,
        out: &mut Resources,
        name: &str,
        listener: &IngressListener,
        backends: &[&Backend],
    ) -> Handler {
        let hosts = self.virtual_hosts(out, listener.port, backends);
        let filters = routes::filters(hosts.iter().flat_map(|host| &host.routes));
        let routes = out.add_routes(routes::table(name, hosts));
        let mut http =
            http::routed(&format!("ingress_upstream_{name}"), &listener.protocol, routes, self.logs);
        http.filters = filters;
        paths::protect_gateway(&mut http, self.mesh, false);
        Handler::Http(http)
    }

    fn virtual_hosts(&self, out: &mut Resources, port: i64, backends: &[&Backend]) -> Vec<VirtualHost> {
        // Give each domain to only one virtual host, because Envoy rejects duplicates. Configured hosts are assigned first, so that they
        // win over the generated `host:port` variants.
        let mut taken = BTreeSet::new();
        let configured: Vec<Vec<String>> = backends
            .iter()
            .map(|b| self.hosts(b).into_iter().filter(|host| taken.insert(fold(host))).collect())
            .collect();
        let mut virtual_hosts = Vec::new();
        for (Backend { service, chain }, hosts) in backends.iter().zip(configured) {
            let mut domains = Vec::new();
            for host in hosts {
                let with_port =
                    (host != "*" && without_port(&host) == host).then(|| format!("{host}:{port}"));
                domains.push(host);
                domains.extend(with_port.filter(|host| taken.insert(fold(host))));
            }
            if domains.is_empty() {
                out.report(Kind::Route, &service.name, "it has no valid host of its own".to_owned());
                continue;
            }
            let (mut routes, mut left_out) = (routes::for_caller(out, chain, self.caller), Vec::new());
            let (headers, host) = headers::plan(
                service.request_headers.as_ref(),
                service.response_headers.as_ref(),
                &mut left_out,
            );
            routes.iter_mut().for_each(|route| headers::rewrite_host(route, host.as_ref()));
            routes::report(out, &service.name, &left_out);
            let (name, domains) =
                (service.name.to_string().into(), domains.into_iter().map(Str::from).collect());
            virtual_hosts.push(VirtualHost { name, domains, routes, headers, ..VirtualHost::default() });
        }
        virtual_hosts
    }

    /// Returns the `Host` patterns that route to a service.
    fn hosts(&self, backend: &Backend) -> Vec<String> {
        let service = &backend.service;
        let (own, tenancy) = (self.clusters.tenancy, &backend.chain.tenancy);
        let owner = match (tenancy.partition() == own.partition(), tenancy.namespace()) {
            (true, "default") => String::new(),
            (true, namespace) => format!("{namespace}."),
            (false, namespace) => format!("{namespace}.{}.", tenancy.partition()),
        };
        let own = format!("{}.ingress.{owner}*", service.name.name);
        match service.hosts.is_empty() {
            true if own.contains(char::is_control) => Vec::new(),
            true => vec![own],
            false => service.hosts.iter().map(Str::to_string).collect(),
        }
    }

    /// Returns the listener's downstream TLS settings, if TLS is enabled.
    fn tls(&self, listener: &IngressListener) -> Option<Box<ServerTls>> {
        match listener_sds(self.body, listener) {
            _ if uses_mesh_certificate(self.body, listener) => Some(self.server_tls(listener, None)),
            None => None,
            sds => Some(self.server_tls(listener, sds)),
        }
    }

    fn server_tls(&self, listener: &IngressListener, sds: Option<GatewaySds>) -> Box<ServerTls> {
        // Each setting is inherited separately, so that setting a listener's cipher suites does not discard the gateway's minimum
        // version.
        let (gateway, own) = (&self.body.tls, listener.tls.as_ref());
        let params = tls::params(
            &own.filter(|own| !own.min_version.is_empty()).unwrap_or(gateway).min_version,
            &own.filter(|own| !own.max_version.is_empty()).unwrap_or(gateway).max_version,
            &own.filter(|own| !own.cipher_suites.is_empty()).unwrap_or(gateway).cipher_suites,
        );
        let certificates =
            Vec::from_iter(sds.map(|sds| Certificate::Sds(sds.cluster_name, sds.cert_resource)));
        Box::new(self.public.anonymous_server(params, certificates, alpn(&listener.protocol)))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Kind, peers::world::World};
    use serde_json::json;

    #[test]
    fn a_listener_inherits_the_tls_settings_that_it_leaves_out() {
        let tls = json!({ "Enabled": true, "TLSMaxVersion": "TLSv1_3" });
        let listeners =
            json!([{ "Port": 443, "Protocol": "tcp", "Services": [{ "Name": "db" }], "TLS": tls }]);
        let tls = json!({ "Enabled": true, "TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "TLSv1_2" });
        let mut world = World::default();
        world.write(json!({ "Kind": "ingress-gateway", "Name": "p", "TLS": tls, "Listeners": listeners }));
        let resources = world.proxy("ingress-gateway", json!({}));
        let params = resources.of_kind(Kind::Listener).map(|(_, listener)| {
            let server_tls =
                &listener.to_json(Kind::Listener)["filter_chains"][0]["transport_socket"]["typed_config"];
            server_tls["common_tls_context"]["tls_params"].clone()
        });
        let expected =
            json!({ "tls_minimum_protocol_version": "TLSv1_2", "tls_maximum_protocol_version": "TLSv1_3" });
        assert_eq!(Vec::from_iter(params), [expected]);
    }
}
