//! Istio's Gateway: its servers become the listeners of one API gateway per selector.

use super::{
    Converter, NETWORKING,
    gateway::{Gateway, Listener, Protocol},
    gateway_route::Binding,
    route::{Action, Route},
    slug,
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    names::Name,
    object::{Field, Labels, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{ApiGatewayListener, ApiGatewayTls, EntryBody, EntryKind, HttpRedirect, ResourceReference},
};

/// The index of the API gateway for each Gateway object.
pub(super) type Servers = BTreeMap<Name, usize>;

const PROTOCOLS: [&str; 10] =
    ["HTTP", "HTTPS", "HTTP2", "GRPC", "GRPC-WEB", "TLS", "TCP", "MONGO", "MYSQL", "REDIS"];
const TLS_MODES: [&str; 6] =
    ["PASSTHROUGH", "SIMPLE", "MUTUAL", "OPTIONAL_MUTUAL", "ISTIO_MUTUAL", "AUTO_PASSTHROUGH"];

fn tls_version(field: &Field<'_>) -> Str {
    let version = field.word(&["TLS_AUTO", "TLSV1_0", "TLSV1_1", "TLSV1_2", "TLSV1_3"]);
    version
        .and_then(|v| v.strip_prefix("TLSV"))
        .map(|number| format!("TLSv{number}").into())
        .unwrap_or_default()
}

/// Converts an OpenSSL cipher suite name, such as `ECDHE-RSA-AES128-GCM-SHA256`, to its IANA name.
fn cipher_suite(name: &str) -> Option<Str> {
    let exchanges = [("ECDHE-ECDSA-", "ECDHE_ECDSA"), ("ECDHE-RSA-", "ECDHE_RSA"), ("", "RSA")];
    let (rest, exchange) =
        exchanges.iter().find_map(|(prefix, exchange)| Some((name.strip_prefix(prefix)?, exchange)))?;
    let cipher = match rest {
        "AES128-GCM-SHA256" => "AES_128_GCM_SHA256",
        "AES256-GCM-SHA384" => "AES_256_GCM_SHA384",
        "AES128-SHA" => "AES_128_CBC_SHA",
        "AES256-SHA" => "AES_256_CBC_SHA",
        "CHACHA20-POLY1305" if *exchange != "RSA" => "CHACHA20_POLY1305_SHA256",
        _ => return None,
    };
    Some(format!("TLS_{exchange}_WITH_{cipher}").into())
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn istio_gateways(&mut self) -> Servers {
        let mut groups = BTreeMap::<Labels<'a>, Vec<&'a Object>>::new();
        for object in self.by_age(NETWORKING, "Gateway") {
            groups.entry(object.spec().get("selector").labels()).or_default().push(object);
        }
        let mut servers = Servers::new();
        let mut taken: BTreeSet<Name> =
            self.cx.objects(crate::gateway_api::GROUP, "Gateway").iter().map(Object::id).collect();
        for (selector, objects) in groups {
            let mut gateway = self.gateway_for(selector, &objects, &mut taken);
            let mut redirects = Vec::new();
            for object in objects {
                servers.insert(object.id(), self.gateways.len());
                for server in object.spec().get("servers").items() {
                    match self.listener(&gateway, &server) {
                        Some(listener) if listener.redirects => redirects.push(listener),
                        Some(listener) => gateway.add(listener),
                        None => {}
                    }
                }
            }
            self.add_redirects(gateway, redirects);
        }
        servers
    }

    fn gateway_for(
        &self,
        selector: Labels<'a>,
        objects: &[&'a Object],
        taken: &mut BTreeSet<Name>,
    ) -> Gateway<'a> {
        let (first, root) = (objects[0], self.config.root.as_str());
        let label = selector.get("istio").or_else(|| selector.values().next());
        let label = slug(label.copied().unwrap_or(&first.name));
        let namespace =
            if objects.iter().all(|o| o.namespace == first.namespace) { &first.namespace } else { root };
        let name = self.numbered(&Name::new(namespace, &label), |name| taken.contains(name));
        taken.insert(name.clone());
        let mut gateway = Gateway::new(name, first);
        let cluster = self.cx.cluster;
        let pods = if selector.is_empty() { Vec::new() } else { cluster.matching_workloads(None, &selector) };
        for workload in pods.iter().map(|&i| &cluster.workloads[i]) {
            if !first.reserve(1 + workload.labels.len(), ITEM_BYTES) {
                break;
            }
            gateway.accounts.insert(Name::new(&workload.object.namespace, workload.account));
            gateway.labels.extend(&workload.labels);
            gateway.read_topology(&workload.pod.at("metadata.annotations"));
        }
        gateway.labels.extend(selector);
        gateway.has_pods = !pods.is_empty();
        gateway.workloads = pods;
        if !gateway.has_pods {
            let label = label.strip_prefix("istio-").unwrap_or(&label);
            gateway.accounts.insert(Name::new(root, &format!("istio-{label}-service-account")));
        }
        gateway
    }

    fn listener(&mut self, gateway: &Gateway<'a>, server: &Field<'a>) -> Option<Listener<'a>> {
        let (object, port, tls) = (server.object, server.get("port"), server.get("tls"));
        server.get("name").skip();
        port.get("targetPort").skip();
        let (number, declared) = (port.get("number").u32(), port.get("protocol").word(&PROTOCOLS));
        let name =
            port.get("name").str().map_or_else(|| number.unwrap_or_default().to_string(), str::to_owned);
        let host = |text: &'a str| {
            let (owner, host) = text.split_once('/').unwrap_or(("*", text));
            (if owner == "." { object.namespace.as_str() } else { owner }, host.to_ascii_lowercase())
        };
        let hosts: Vec<_> = server.get("hosts").strings().into_iter().map(host).collect();
        let (Some(number @ 1..=65535), Some(declared)) = (number, declared) else {
            server.lost("it has no usable port number and protocol");
            return None;
        };
        let mut entry = ApiGatewayListener {
            name: format!("{}-{name}", object.name).into(),
            port: number.into(),
            ..ApiGatewayListener::default()
        };
        let is_http = declared.starts_with("HTTP") || declared.starts_with("GRPC");
        let mut protocol = if is_http { Protocol::Http } else { Protocol::Tcp };
        let is_secure = matches!(declared, "HTTPS" | "TLS");
        let redirects = tls.get("httpsRedirect").bool() == Some(true) && is_http && !is_secure;
        match tls.get("mode").word(&TLS_MODES).unwrap_or("PASSTHROUGH") {
            "PASSTHROUGH" if is_secure => protocol = Protocol::Passthrough,
            "PASSTHROUGH" => {}
            _ if redirects => tls.skip(),
            "ISTIO_MUTUAL" | "AUTO_PASSTHROUGH" => {
                server.lost("use a terminating gateway for egress, and a mesh gateway between clusters");
                return None;
            }
            mode => entry.tls = self.server_tls(gateway, &tls, mode),
        }
        if !server.is_converted() {
            server.differs("the listener is left out, because one of its settings is lost");
            return None;
        }
        if protocol == Protocol::Tcp && is_secure && hosts.iter().all(|(_, host)| host != "*") {
            server.get("hosts").differs("a client with any server name reaches it");
        }
        if let 8080 | 8443 = number {
            let outer = if number == 8080 { 80 } else { 443 };
            port.todo(format!("Istio's ingress Service passes port {outer} to {number}; give the gateway's Service the same ports"));
        }
        Some(Listener { field: server.clone(), protocol: Some(protocol), entry, hosts, redirects })
    }

    fn server_tls(&mut self, gateway: &Gateway<'a>, tls: &Field<'a>, mode: &str) -> ApiGatewayTls {
        let mut out = ApiGatewayTls {
            min_version: tls_version(&tls.get("minProtocolVersion")),
            max_version: tls_version(&tls.get("maxProtocolVersion")),
            ..ApiGatewayTls::default()
        };
        // Cipher suites are not configurable for TLS 1.3.
        let suites = tls.get("cipherSuites");
        let names = suites.strings();
        if out.min_version != "TLSv1_3" {
            out.cipher_suites = names.iter().filter_map(|name| cipher_suite(name)).collect();
            if out.cipher_suites.is_empty() && !names.is_empty() {
                suites.lost("none of them is available");
            } else if out.cipher_suites.len() < names.len() {
                suites.differs("only some of them are available");
            }
        }
        let mut credentials = tls.get("credentialNames").items();
        credentials.extend(tls.get("credentialName").present());
        let cluster = self.cx.cluster;
        let mut client_ca = None;
        for field in
            credentials.into_iter().take_while(|_| tls.object.work(gateway.accounts.len(), 4 * LOOKUP_STEPS))
        {
            let Some(name) = field.str() else { continue };
            // Istio reads Secrets in the namespace of the gateway's pods.
            let homes = gateway.accounts.iter().map(|account| account.namespace.as_str());
            let mut secrets = homes.chain([tls.object.namespace.as_str()]).map(|home| Name::new(home, name));
            let secret = secrets
                .find(|secret| ["tls.crt", "cert"].iter().any(|key| cluster.secret(secret, key).is_some()));
            let secret = secret.unwrap_or_else(|| Name::new(&gateway.name.namespace, name));
            let separate = Name::new(&secret.namespace, &format!("{name}-cacert"));
            let ca = |secret: &Name| ["ca.crt", "cacert"].iter().find_map(|key| cluster.secret(secret, key));
            client_ca = client_ca.or_else(|| ca(&separate)).or_else(|| ca(&secret));
            out.certificates.push(self.certificate(&secret, &gateway.name, &field));
        }
        let files = tls.get("serverCertificate");
        if let (Some(certificate), Some(key)) = (files.str(), tls.get("privateKey").str()) {
            let name = Name::new(&gateway.name.namespace, &slug(certificate));
            let entry = self.cx.entries.entry(EntryKind::FileSystemCertificate, &name, tls.object);
            if let EntryBody::FileSystemCertificate(body) = &mut entry.body {
                (body.certificate, body.private_key) = (certificate.into(), key.into());
            }
            files.todo("mount the certificate and its key at the same paths of the gateway");
            let kind = "file-system-certificate".into();
            out.certificates.push(ResourceReference {
                kind,
                name: name.name,
                ..ResourceReference::default()
            });
        }
        if out.certificates.is_empty() {
            tls.lost("it names no certificate");
        } else if mode != "SIMPLE" {
            out.client_certificate_optional = mode == "OPTIONAL_MUTUAL";
            match client_ca {
                Some(pem) => out.client_ca = pem.into(),
                None => tls.get("mode").lost("add the Secret with the clients' CA in ca.crt to the input"),
            }
        }
        out
    }

    /// Applies the HTTP-to-HTTPS `redirects` to `gateway`, then registers the gateway.
    fn add_redirects(&mut self, mut gateway: Gateway<'a>, redirects: Vec<Listener<'a>>) {
        let is_secure = |l: &Listener<'a>| {
            l.port() == 443
                && (l.entry.tls.passthrough
                    || (l.serves(Protocol::Http) && !l.entry.tls.certificates.is_empty()))
        };
        let port = redirects.first().map_or(0, Listener::port);
        let is_simple = gateway.listeners.iter().any(is_secure)
            && gateway.on_port(port).next().is_none()
            && redirects.iter().all(|listener| listener.port() == port);
        let first = gateway.listeners.len();
        if is_simple {
            gateway
                .listeners
                .iter_mut()
                .filter(|l| is_secure(l))
                .for_each(|l| l.entry.tls.redirect_from = port);
        } else {
            redirects.into_iter().for_each(|listener| gateway.add(listener));
        }
        gateway.name_hosts(|host| host.starts_with("*."));
        let mut action = Action::default();
        action.settings.policy.redirect =
            Some(HttpRedirect { scheme: "https".into(), ..HttpRedirect::default() });
        let binding = |(listener_index, listener): (usize, &Listener<'a>)| {
            let route = Route::new(&listener.field, 1, Default::default(), action.clone());
            let hosts = listener.hosts.iter().map(|(_, host)| host.clone()).collect();
            (
                listener.field.object,
                Binding::new(self.gateways.len(), Some(listener_index), hosts, vec![route]),
            )
        };
        let bindings: Vec<_> = gateway.listeners.iter().enumerate().skip(first).map(binding).collect();
        self.gateways.push(gateway);
        for (object, binding) in bindings {
            self.write_http_routes(object, vec![binding], "http");
        }
    }
}
