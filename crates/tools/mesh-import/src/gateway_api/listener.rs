//! Gateways of the Gateway API and their listeners.

use super::{GROUP, Routes, is_waypoint, referenced};
use crate::{
    cluster::Selector,
    istio::gateway::{Gateway, Listener, Protocol},
    names::Name,
    object::{Field, Labels, Object},
};
use types::entry::{ApiGatewayListener, ApiGatewayTls};

impl<'a> Routes<'_, '_, 'a> {
    /// Converts a Gateway to an API gateway, and returns its index in the list of gateways.
    pub(super) fn gateway(&mut self, object: &'a Object) -> Option<usize> {
        let spec = object.spec();
        let class = spec.get("gatewayClassName").text();
        let controller = self.to.cx.object(GROUP, "GatewayClass", &Name::new("", &class));
        let controller = controller.and_then(|class| class.spec().get("controllerName").str());
        if is_waypoint(object) {
            spec.ignored("sidecars do the work of a waypoint");
            return None;
        }
        if class != "istio" && controller != Some("istio.io/gateway-controller") {
            spec.lost(format!("the class {class:?} is not that of Istio's ingress gateways"));
            return None;
        }
        let annotations = object.root().at("metadata.annotations").labels();
        if annotations.keys().any(|key| key.contains("service-type") || key.contains("load-balancer")) {
            object.root().at("metadata.annotations").todo("set the Service's type and annotations in the GatewayClassConfig; the default is a public LoadBalancer");
        }
        let mut gateway = Gateway::new(object.id(), object);
        // If `infrastructure` sets labels, the pods do not inherit the Gateway's own labels.
        if object.body.peek("spec").and_then(|spec| spec.peek("infrastructure")?.peek("labels")).is_none() {
            gateway.labels = object.root().at("metadata.labels").labels();
        }
        for key in ["gateway.networking.k8s.io/gateway-name", "istio.io/gateway-name"] {
            gateway.labels.insert(key, &object.name);
        }
        let account =
            annotations.get("gateway.istio.io/service-account").map(|account| (*account).to_owned());
        gateway.accounts.insert(Name::new(
            &object.namespace,
            &account.unwrap_or_else(|| format!("{}-{class}", object.name)),
        ));
        gateway.has_pods = true;
        gateway.read_topology(&object.root().at("metadata.annotations"));
        for field in spec.get("listeners").items() {
            self.listener(&field).into_iter().for_each(|listener| gateway.add(listener));
        }
        gateway.name_hosts(|_| true);
        self.to.gateways.push(gateway);
        Some(self.to.gateways.len() - 1)
    }

    fn listener(&mut self, field: &Field<'a>) -> Option<Listener<'a>> {
        let (tls, name) = (field.get("tls"), field.get("name").text());
        let host = field.get("hostname").str().unwrap_or("*").to_ascii_lowercase();
        let (Some(port @ 1..=65535), Some(declared)) =
            (field.get("port").u32(), field.get("protocol").word(&["HTTP", "HTTPS", "TLS", "TCP"]))
        else {
            field.lost("it has no usable port and protocol");
            return None;
        };
        let mut entry = ApiGatewayListener { name, port: port.into(), ..ApiGatewayListener::default() };
        let mut protocol = if declared.starts_with("HTTP") { Protocol::Http } else { Protocol::Tcp };
        if matches!(declared, "HTTPS" | "TLS") {
            match tls.get("mode").word(&["Terminate", "Passthrough"]) {
                Some("Passthrough") => protocol = Protocol::Passthrough,
                _ => entry.tls = self.terminate(&tls, port),
            }
        }
        // Call `admits` only for its side effect: it marks `allowedRoutes` as read.
        self.admits(field, field.object);
        if !field.is_converted() {
            field.differs("the listener is left out, because one of its settings is lost");
            return None;
        }
        if protocol == Protocol::Tcp && host != "*" {
            field.get("hostname").differs("a client with any server name reaches it");
        }
        Some(Listener {
            field: field.clone(),
            protocol: Some(protocol),
            entry,
            hosts: vec![("*", host)],
            redirects: false,
        })
    }

    fn terminate(&mut self, tls: &Field<'a>, port: u32) -> ApiGatewayTls {
        let (object, mut out) = (tls.object, ApiGatewayTls::default());
        let cluster = self.to.cx.cluster;
        let mut own_ca = None;
        for reference in tls.get("certificateRefs").items() {
            let (secret, kind) = (referenced(&reference), reference.get("kind").str().unwrap_or("Secret"));
            if reference.get("group").text().is_empty()
                && kind == "Secret"
                && self.grants.allows(object, kind, &secret)
            {
                own_ca = own_ca.or_else(|| cluster.secret(&secret, "ca.crt"));
                out.certificates.push(self.to.certificate(&secret, &object.id(), &reference));
            } else {
                reference.lost("it is not a Secret, or no ReferenceGrant in the input allows it");
            }
        }
        let frontend = object.spec().at("tls.frontend");
        let own =
            frontend.get("perPort").items().into_iter().find(|item| item.get("port").u32() == Some(port));
        let settings = own.map_or_else(|| frontend.get("default"), |item| item.get("tls"));
        let validation =
            tls.get("frontendValidation").present().unwrap_or_else(|| settings.get("validation"));
        let mode = tls
            .get("options")
            .get("gateway.istio.io/tls-terminate-mode")
            .word(&["MUTUAL", "OPTIONAL_MUTUAL"]);
        if validation.exists() || mode.is_some() {
            let ca = |reference: &Field<'a>| {
                let (name, kind) = (referenced(reference), reference.get("kind").str()?);
                reference.get("group").skip();
                let data = || {
                    self.to
                        .cx
                        .object("", kind, &name)?
                        .body
                        .peek("data")?
                        .peek("ca.crt")?
                        .text()
                        .map(str::to_owned)
                };
                if kind == "Secret" { cluster.secret(&name, "ca.crt") } else { data() }
                    .filter(|_| self.grants.allows(object, kind, &name))
            };
            let listed: Option<Vec<_>> = validation.get("caCertificateRefs").items().iter().map(ca).collect();
            let pem = if validation.exists() { listed.map(|all| all.join("\n")) } else { own_ca };
            let fallback = validation.get("mode").word(&["AllowValidOnly", "AllowInsecureFallback"])
                == Some("AllowInsecureFallback");
            out.client_certificate_optional = fallback || mode == Some("OPTIONAL_MUTUAL");
            match pem.filter(|pem| !pem.is_empty()) {
                Some(pem) => out.client_ca = pem.into(),
                None => tls.lost("add the object with the clients' CA in ca.crt to the input"),
            }
        }
        let is_unknown =
            |parent: &Field<'a>, known: &[&str]| parent.members().iter().any(|(key, _)| !known.contains(key));
        if is_unknown(&frontend, &["default", "perPort"]) || !settings.is_converted() {
            tls.lost("the validation of client certificates has a setting that is lost");
        } else if out.certificates.is_empty() {
            tls.lost("it names no certificate");
        }
        out
    }

    pub(super) fn admits(&self, listener: &Field<'a>, route: &Object) -> bool {
        let (allowed, namespace) = (listener.get("allowedRoutes"), route.namespace.as_str());
        let kind = |item: &Field<'a>| (item.get("group").str().unwrap_or(GROUP), item.get("kind").str());
        let kinds: Vec<_> = allowed.get("kinds").items().iter().map(kind).collect();
        let known = self.to.cx.cluster.namespaces.get(namespace);
        let mut labels: Labels<'_> =
            known.map(|object| object.root().at("metadata.labels").labels()).unwrap_or_default();
        labels.insert("kubernetes.io/metadata.name", namespace);
        let selector = allowed.at("namespaces.selector");
        // If the Namespace is not in the input, its labels are unknown, so `matchExpressions` cannot be evaluated.
        let is_selected = Selector::read(&selector).is_some_and(|selector| selector.matches(&labels))
            && (known.is_some() || !selector.get("matchExpressions").exists());
        let is_open = match allowed.at("namespaces.from").word(&["Same", "All", "Selector"]) {
            Some("All") => true,
            Some("Selector") => is_selected,
            _ => namespace == listener.object.namespace,
        };
        is_open && (kinds.is_empty() || kinds.contains(&(GROUP, Some(&route.kind))))
    }
}
