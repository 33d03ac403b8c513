//! An `api-gateway` as a Gateway, and a `tcp-route` as a TCPRoute or TLSRoute.

use super::{CONSUL, GATEWAY_API, Writer, compact, object_name, spec};
use crate::{Level, names::Name};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use types::entry::{ApiGateway, ApiGatewayListener, ResourceReference, ServiceRef, TcpRoute};

/// Merges listeners that share a port, combining their certificates. A Gateway cannot have two listeners with the same port and hostname.
fn merged(gateway: &ApiGateway) -> Vec<ApiGatewayListener> {
    let mut out = Vec::<ApiGatewayListener>::new();
    for listener in &gateway.listeners {
        match out.iter_mut().find(|first| first.port == listener.port && first.hostname == listener.hostname)
        {
            Some(first) if first.tls.certificates.is_empty() => first.tls = listener.tls.clone(),
            Some(first) => first.tls.certificates.extend(listener.tls.certificates.iter().cloned()),
            None => out.push(listener.clone()),
        }
    }
    out
}

impl Writer<'_> {
    pub(super) fn gateway(&mut self, gateway: &ApiGateway) {
        let name = Name::new(self.namespace(), &self.entry.name);
        let namespaces =
            self.index.route_namespaces.get(&name).filter(|all| all.iter().any(|ns| *ns != name.namespace));
        let allowed_routes = namespaces.map(|namespaces| {
            let expression =
                json!({ "key": "kubernetes.io/metadata.name", "operator": "In", "values": namespaces });
            json!({ "namespaces": { "from": "Selector", "selector": { "matchExpressions": [expression] } } })
        });
        let (mut listeners, mut validations, mut redirects) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        let merged = merged(gateway);
        for listener in &merged {
            let tls = &listener.tls;
            if listener.route_priorities {
                let (field, hint) =
                    (format!("Listeners[{}]", listener.name), "HTTPRoutes have no priorities");
                if self.index.blocking_gateways.contains(&name) {
                    let text = format!(
                        "{hint}, which keep routes that stop requests in place, so the listener is left out; use -apply"
                    );
                    self.note(Level::Lost, field, &text);
                    continue;
                }
                self.note(
                    Level::Differs,
                    field,
                    &format!("{hint}, so the most specific match applies instead of the first"),
                );
            }
            let protocol = match (listener.protocol.as_str(), tls.certificates.is_empty()) {
                _ if tls.passthrough => "TLS",
                ("http", true) => "HTTP",
                ("http", false) => "HTTPS",
                (_, true) => "TCP",
                (_, false) => {
                    let text = "a Gateway does not terminate TLS for TCP, so the listener is left out";
                    self.note(Level::Lost, format!("Listeners[{}]", listener.name), text);
                    continue;
                }
            };
            let hostname =
                Some(&listener.hostname).filter(|hostname| !["", "*"].contains(&hostname.as_str()));
            listeners.push(compact(json!({
                "name": object_name(&listener.name),
                "port": listener.port,
                "protocol": protocol,
                "hostname": hostname,
                "tls": self.listener_tls(listener),
                "allowedRoutes": allowed_routes,
            })));
            if !tls.client_ca.is_empty() {
                validations.insert(listener.port, self.client_validation(listener));
            }
            if tls.redirect_from != 0 {
                redirects.insert(tls.redirect_from, (listener.port, hostname));
            }
            let policy = compact(json!({
                "default": spec(&listener.defaults),
                "override": spec(&listener.overrides),
                "trustedHops": listener.trusted_hops,
                "access": listener.access.iter().map(spec).collect::<Vec<_>>(),
            }));
            if let Json::Object(mut policy) = policy
                && !policy.is_empty()
            {
                let section = object_name(&listener.name);
                let target = json!({ "group": GATEWAY_API, "kind": "Gateway", "name": object_name(&name.name), "sectionName": section });
                policy.insert("targetRef".to_owned(), target);
                self.add_resource("GatewayPolicy", &format!("{}.{section}", name.name), policy.into());
            }
        }
        for (from, (to, hostname)) in redirects {
            let section = format!("redirect-{from}");
            listeners.push(compact(
                json!({ "name": section, "port": from, "protocol": "HTTP", "hostname": hostname }),
            ));
            let redirect = json!({ "type": "RequestRedirect", "requestRedirect": { "scheme": "https", "port": to, "statusCode": 301 } });
            let parent = json!({ "name": object_name(&name.name), "sectionName": section });
            let route = json!({ "parentRefs": [parent], "rules": [{ "filters": [redirect] }] });
            let route_name = Name::new(&name.namespace, &format!("{}.{section}", name.name));
            self.add_spec(GATEWAY_API, "v1", "HTTPRoute", &route_name, route);
        }
        let per_port: Vec<Json> = validations.into_values().collect();
        let tls =
            (!per_port.is_empty()).then(|| json!({ "frontend": { "default": {}, "perPort": per_port } }));
        let spec = compact(json!({ "gatewayClassName": "consul", "listeners": listeners, "tls": tls }));
        self.add_spec(GATEWAY_API, "v1", "Gateway", &name, spec);
    }

    fn listener_tls(&mut self, listener: &ApiGatewayListener) -> Json {
        let tls = &listener.tls;
        if tls.certificates.is_empty() {
            return json!(tls.passthrough.then(|| json!({ "mode": "Passthrough" })));
        }
        let options = [
            ("min_version", tls.min_version.to_string()),
            ("max_version", tls.max_version.to_string()),
            ("cipher_suites", tls.cipher_suites.join(",")),
        ];
        let options = options.into_iter().filter(|(_, value)| !value.is_empty());
        let options: Json =
            options.map(|(key, value)| (format!("api-gateway.{CONSUL}/tls_{key}"), value)).collect();
        let mut secrets = Vec::new();
        for certificate in &tls.certificates {
            let secret = self.referenced(certificate);
            self.grant("Gateway", ("", "Secret"), &secret);
            secrets.push(self.reference(&secret));
            secrets.dedup();
        }
        compact(json!({ "mode": "Terminate", "certificateRefs": secrets, "options": options }))
    }

    fn client_validation(&mut self, listener: &ApiGatewayListener) -> Json {
        let name = Name::new(self.namespace(), &format!("{}.client-ca-{}", self.entry.name, listener.port));
        self.add_object("v1", "ConfigMap", &name, json!({ "data": { "ca.crt": listener.tls.client_ca } }));
        // Always require a valid client certificate. The other mode, `AllowInsecureFallback`, would also admit invalid ones.
        let mode = "AllowValidOnly";
        if listener.tls.client_certificate_optional {
            let text = "a Gateway cannot make a valid client certificate optional, so it is required";
            self.note(Level::Differs, format!("Listeners[{}]", listener.name), text);
        }
        let reference = json!({ "group": "", "kind": "ConfigMap", "name": object_name(&name.name) });
        json!({ "port": listener.port, "tls": { "validation": { "caCertificateRefs": [reference], "mode": mode } } })
    }

    fn referenced(&self, reference: &ResourceReference) -> Name {
        Name::new(reference.owner(&self.entry.tenancy).namespace(), &reference.name)
    }

    fn reference(&self, to: &Name) -> Json {
        let namespace = (to.namespace != self.namespace()).then_some(&to.namespace);
        compact(json!({ "name": object_name(&to.name), "namespace": namespace }))
    }

    /// Returns a route's parent references, limited to the listeners that pass `accepts`.
    ///
    /// If a Gateway has listeners that only redirect, a reference to the whole Gateway becomes one reference per other listener.
    pub(super) fn parents(
        &self,
        parents: &[ResourceReference],
        accepts: impl Fn(&ApiGatewayListener) -> bool,
    ) -> Vec<Json> {
        let mut out = Vec::new();
        for parent in parents {
            let name = self.referenced(parent);
            let listeners = self.index.gateways.get(&name).map_or(&[][..], |gateway| &gateway.listeners);
            let merged_name = |l: &ApiGatewayListener| {
                listeners
                    .iter()
                    .find(|first| first.port == l.port && first.hostname == l.hostname)
                    .map(|first| first.name.as_str())
            };
            let sections = match parent.section_name.as_str() {
                "" if listeners.iter().all(|l| l.tls.redirect_from == 0 && accepts(l)) => vec![None],
                "" => listeners.iter().filter(|l| accepts(l)).map(merged_name).collect(),
                section => match listeners.iter().find(|l| l.name == section) {
                    Some(listener) => accepts(listener).then(|| merged_name(listener)).into_iter().collect(),
                    None => vec![Some(section)],
                },
            };
            for section in sections {
                let mut reference = self.reference(&name);
                reference["sectionName"] = json!(section.map(object_name));
                let reference = compact(reference);
                if !out.contains(&reference) {
                    out.push(reference);
                }
            }
        }
        out
    }

    /// Builds a backend reference: to a Service if the input has it, or else to a MeshService, which can name any mesh service.
    pub(super) fn backend(&mut self, route_kind: &str, service: &ServiceRef) -> Json {
        let name = Name::new(service.owner(&self.entry.tenancy).namespace(), service);
        let mut backend = self.reference(&name);
        if let Some(port) = self.index.service_ports.get(&name) {
            backend["port"] = (*port).into();
            self.grant(route_kind, ("", "Service"), &name);
        } else {
            (backend["group"], backend["kind"]) = (CONSUL.into(), "MeshService".into());
            self.add_spec(CONSUL, "v1alpha1", "MeshService", &name, json!({ "name": name.name }));
            self.grant(route_kind, (CONSUL, "MeshService"), &name);
        }
        backend
    }

    pub(super) fn tcp_route(&mut self, route: &TcpRoute) {
        for (kind, passthrough) in [("TCPRoute", false), ("TLSRoute", true)] {
            let is_known =
                route.parents.iter().any(|parent| self.index.gateways.contains_key(&self.referenced(parent)));
            let parents =
                self.parents(&route.parents, |l| l.protocol == "tcp" && l.tls.passthrough == passthrough);
            let has_names = !route.server_names.is_empty();
            if parents.is_empty() || (has_names && !passthrough) || (!is_known && !has_names && passthrough) {
                continue;
            }
            let backends: Vec<Json> =
                route.services.iter().map(|service| self.backend(kind, &service.name)).collect();
            let spec = compact(
                json!({ "parentRefs": parents, "hostnames": route.server_names, "rules": [{ "backendRefs": backends }] }),
            );
            let name = Name::new(self.namespace(), &self.entry.name);
            self.add_spec(GATEWAY_API, "v1alpha2", kind, &name, spec);
        }
    }
}
