//! ServiceEntry: destinations outside the mesh.

mod export;

use super::{Converter, NETWORKING, exported_to, host::Host, slug};
use crate::{
    budget::{ITEM_BYTES, size},
    cluster::declared_protocol,
    names::Name,
    object::{Field, Object},
};
use export::Written;
use std::net::IpAddr;
use types::{
    Str,
    entry::{Destination, EntryBody, EntryKind, IntentionSource, LinkedService},
};

/// The path of the system CA bundle on Debian and Alpine.
pub(super) const SYSTEM_CAS: &str = "/etc/ssl/certs/ca-certificates.crt";
const TERMINATING_GATEWAY: &str = "terminating-gateway";

fn has_instances(object: &Object) -> bool {
    let (spec, hosts) = (object.spec(), object.spec().get("hosts").strings());
    let is_other =
        |endpoint: &Field<'_>| endpoint.get("address").str().is_none_or(|address| hosts != [address]);
    spec.get("workloadSelector").exists() || spec.get("endpoints").items().iter().any(is_other)
}

/// Strips the prefix length from a single-host CIDR. Returns `None` for a wider range.
fn single_address(text: &str) -> Option<Str> {
    let (address, length) = text.split_once('/').unwrap_or((text, ""));
    let whole = if address.parse::<IpAddr>().ok()?.is_ipv4() { "32" } else { "128" };
    (length.is_empty() || length == whole).then(|| address.into())
}

/// The TLS origination settings that a DestinationRule's traffic policy specifies for `port`.
fn origination(policy: &Field<'_>, port: u32, host: &str) -> Option<LinkedService> {
    let own = policy
        .get("portLevelSettings")
        .items()
        .into_iter()
        .find(|item| item.at("port.number").u32() == Some(port));
    let tls = own.as_ref().unwrap_or(policy).get("tls");
    tls.get("mode").word(&["DISABLE", "SIMPLE", "MUTUAL"]).filter(|mode| *mode != "DISABLE")?;
    tls.todo("see that the files of the CA, certificate and key exist on the terminating gateway");
    Some(LinkedService {
        ca_file: tls.get("caCertificates").str().unwrap_or(SYSTEM_CAS).into(),
        cert_file: tls.get("clientCertificate").text(),
        key_file: tls.get("privateKey").text(),
        sni: tls.get("sni").str().unwrap_or(host).into(),
        ..LinkedService::default()
    })
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn read_service_entries(&mut self) {
        for object in self.cx.objects(NETWORKING, "ServiceEntry") {
            let has_instances = has_instances(object);
            for field in object.spec().get("hosts").items() {
                let Some(host) = field.str() else { continue };
                if let Some(service) = self.cluster_service(host, object) {
                    let text = format!("the Service {service} has this name and takes precedence");
                    // Report a behaviour difference if the Service is in another namespace, because Istio may then prefer a ServiceEntry in
                    // the caller's namespace.
                    if service.namespace == object.namespace {
                        field.ignored(text);
                    } else {
                        field.differs(text);
                    }
                    continue;
                }
                let service = has_instances.then(|| {
                    let own = || Name::new(&object.namespace, &slug(&object.name));
                    self.cx.host(host, &object.namespace).unwrap_or_else(own)
                });
                self.hosts.entry(host.to_ascii_lowercase()).or_insert(Host {
                    service,
                    policy: None,
                    routed: false,
                });
            }
        }
    }

    fn cluster_service(&self, host: &str, entry: &Object) -> Option<Name> {
        self.cx.host(host, &entry.namespace).filter(|name| self.cx.cluster.services.contains_key(name))
    }

    /// Returns a destination name for each port of a ServiceEntry. It avoids the names of Kubernetes Services, which would otherwise get
    /// the ServiceEntry's policies.
    fn port_names(&self, object: &'a Object) -> Vec<(Name, Field<'a>)> {
        let ports = object.spec().get("ports").items();
        let name = |port: &Field<'_>| {
            let wanted = match ports.len() {
                1 => slug(&object.name),
                _ => format!("{}-{}", slug(&object.name), port.get("number").text()),
            };
            self.numbered(&Name::new(&object.namespace, &wanted), |name| {
                self.cx.cluster.services.contains_key(name)
            })
        };
        ports.iter().map(|port| (name(port), port.clone())).collect()
    }

    pub(super) fn service_entry_names(&self, id: &Name) -> Vec<Name> {
        let Some(object) = self.cx.object(NETWORKING, "ServiceEntry", id) else { return vec![id.clone()] };
        let hosts = object.spec().get("hosts").strings().into_iter();
        match has_instances(object) {
            true => hosts.filter_map(|host| self.service(host, &object.namespace)).collect(),
            false => self.port_names(object).into_iter().map(|(name, _)| name).collect(),
        }
    }

    pub(super) fn write_service_entries(&mut self) -> Vec<Written<'a>> {
        let mut written = Vec::new();
        for object in self.cx.objects(NETWORKING, "ServiceEntry") {
            let spec = object.spec();
            spec.get("location").word(&["MESH_EXTERNAL", "MESH_INTERNAL"]);
            spec.get("resolution").word(&["NONE", "STATIC", "DNS", "DNS_ROUND_ROBIN", "DYNAMIC_DNS"]);
            let hosts = spec.get("hosts").strings();
            if !has_instances(object) {
                let is_service = |host: &&str| self.cluster_service(host, object).is_some();
                if !hosts.is_empty() && hosts.iter().all(is_service) && !spec.get("addresses").exists() {
                    spec.skip();
                    continue;
                }
                let ports = self.port_names(object);
                written.extend(ports.iter().filter_map(|(name, port)| self.write_destination(name, port)));
                continue;
            }
            let names: Vec<_> = self.service_entry_names(&object.id()).iter().map(Name::to_string).collect();
            spec.lost(format!(
                "register its endpoints as instances of {}, with sidecars or behind a terminating gateway; \
                 callers use NAME.virtual.consul or an upstream",
                names.first().unwrap_or(&object.name)
            ));
        }
        written
    }

    /// The hosts or addresses by which a proxy recognizes connections to a port.
    fn addresses(&self, spec: &Field<'a>, by_name: bool) -> Vec<Str> {
        let address = |item: &Field<'a>| {
            let address = item.str().and_then(single_address);
            address.or_else(|| item.malformed("a single address; a destination cannot be a range"))
        };
        let host = |item: &Field<'a>| {
            let host =
                item.str().filter(|host| !host.contains('*')).map(|host| host.to_ascii_lowercase().into());
            host.or_else(|| item.malformed("a host name; a destination cannot be a wildcard"))
        };
        let listed = spec.get("addresses").items();
        let mut out: Vec<Str> = listed.iter().filter_map(address).collect();
        if by_name || listed.is_empty() {
            let is_external = |item: &&Field<'a>| {
                item.str().is_none_or(|host| self.cluster_service(host, spec.object).is_none())
            };
            out.extend(spec.get("hosts").items().iter().filter(is_external).filter_map(host));
        }
        out.sort();
        out.dedup();
        out
    }

    fn write_destination(&mut self, wanted: &Name, port: &Field<'a>) -> Option<Written<'a>> {
        let (object, spec) = (port.object, port.object.spec());
        port.get("name").skip();
        let declared = port.get("protocol").str().unwrap_or("TCP").to_ascii_lowercase();
        let protocol = declared_protocol(&declared).unwrap_or("tcp");
        let by_name = protocol != "tcp" || matches!(declared.as_str(), "tls" | "https");
        let addresses = self.addresses(&spec, by_name);
        let Some(number) = port.get("number").u32().filter(|_| !addresses.is_empty() && declared != "udp")
        else {
            port.lost("it has no TCP port with an address");
            return None;
        };
        if !by_name && !spec.get("addresses").exists() {
            port.differs("a host is recognized by its TLS server name; for other TCP, list its addresses");
        }
        if port.get("targetPort").u32().is_some_and(|target| target != number) {
            port.get("targetPort").lost(format!("connections go to port {number}; call the target port"));
        }
        let hosts = spec.get("hosts").strings();
        let known =
            || hosts.iter().filter_map(|name| Some((*name, self.hosts.get(&name.to_ascii_lowercase())?)));
        let tls = known().find_map(|(name, host)| origination(host.policy.as_ref()?, number, name));
        let direct = tls.is_none() && !known().any(|(_, host)| host.routed);
        object.reserve(4, size(&addresses)).then_some(())?;
        let name = self.destination_name(wanted);
        let destination = Destination { addresses, port: number.into(), direct, ..Default::default() };
        let defaults = self.cx.entries.defaults(&name, object);
        (defaults.protocol, defaults.destination) = (protocol.into(), Some(destination.clone()));
        let has_policy = self.cx.entries.get(EntryKind::ServiceIntentions, wanted).is_some();
        if has_policy && name != *wanted {
            port.differs(format!(
                "the intentions of {wanted} may be meant for it, so {name} denies all callers"
            ));
            self.admit_callers(&name, Some(&[]), object);
        }
        self.admit_callers(&name, exported_to(object).as_deref(), object);
        if !direct {
            let linked = LinkedService { name: name.reference_from("default"), ..tls.unwrap_or_default() };
            self.cx
                .entries
                .terminating_gateway(&Name::new("", TERMINATING_GATEWAY), object)
                .services
                .push(linked);
            spec.get("hosts").differs("calls go through a terminating gateway");
            spec.todo(format!("start the gateway: praetor connect envoy -gateway=terminating -register -service {TERMINATING_GATEWAY}"));
        }
        Some(Written { object, name, protocol, destination, has_policy })
    }

    /// Returns `wanted`, with a numeric suffix if another service has that name. A `service-intentions` entry does not make a name taken,
    /// because it may belong to this same destination.
    fn destination_name(&self, wanted: &Name) -> Name {
        self.numbered(wanted, |name| match self.cx.entries.get(EntryKind::ServiceDefaults, name) {
            Some(EntryBody::ServiceDefaults(other)) if other.destination.is_some() => true,
            _ => {
                self.cx.cluster.services.contains_key(name)
                    || self.cx.entries.get(EntryKind::ServiceResolver, name).is_some()
                    || self.cx.entries.get(EntryKind::ServiceRouter, name).is_some()
            }
        })
    }

    /// Adds intentions that allow callers from the namespaces to which the ServiceEntry is exported. Otherwise the namespace's wildcard
    /// intentions would apply to this external destination.
    fn admit_callers(&mut self, name: &Name, exported: Option<&[&str]>, object: &'a Object) {
        let has = |name: &Name| self.cx.entries.get(EntryKind::ServiceIntentions, name).is_some();
        if has(name) || (exported.is_none() && !has(&Name::new(&name.namespace, "*"))) {
            return;
        }
        let source = |namespace: &str, action: &str| IntentionSource {
            name: "*".into(),
            namespace: namespace.into(),
            action: action.into(),
            ..IntentionSource::default()
        };
        object.reserve(exported.map_or(0, <[_]>::len) + 1, size_of::<IntentionSource>() + ITEM_BYTES);
        let sources = &mut self.cx.entries.intentions(name, object).sources;
        sources.extend(exported.into_iter().flatten().map(|namespace| source(namespace, "allow")));
        sources.push(source("*", if exported.is_some() { "deny" } else { "allow" }));
    }
}
