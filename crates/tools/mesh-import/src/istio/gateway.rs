//! The intermediate representation of gateways and listeners, shared by the Istio and Gateway API converters.

use super::{Converter, gateway_order::Order, numbered, slug};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS, size},
    cluster::{Cluster, matches},
    names::Name,
    object::{Field, Labels, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{ApiGatewayListener, ResourceReference};

/// A listener's protocol, which determines the routes that it accepts.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    Http,
    Tcp,
    Passthrough,
}

pub(crate) struct Listener<'a> {
    pub field: Field<'a>,
    /// `None` if the listener's Gateway is not in the input.
    pub protocol: Option<Protocol>,
    pub entry: ApiGatewayListener,
    /// The listener's host patterns, as (namespace, pattern). Only routes from that namespace may use the pattern, unless it is `*`.
    pub hosts: Vec<(&'a str, String)>,
    /// Whether the listener only redirects to HTTPS.
    pub redirects: bool,
}

impl Listener<'_> {
    /// Returns the port, or 0 if the listener's Gateway is not in the input.
    pub fn port(&self) -> u32 {
        self.entry.port.try_into().unwrap_or_default()
    }

    pub fn serves(&self, protocol: Protocol) -> bool {
        self.protocol.is_none_or(|own| own == protocol)
    }

    /// The host patterns that routes of a namespace may use.
    pub fn hosts_for(&self, namespace: &str) -> Vec<String> {
        let open = self.hosts.iter().filter(|(owner, _)| *owner == "*" || *owner == namespace);
        open.map(|(_, host)| host.clone()).collect()
    }

    /// Returns the transport settings that all listeners of a port must share.
    fn transport(&self) -> impl PartialEq {
        let tls = &self.entry.tls;
        (self.protocol, tls.certificates.is_empty(), tls.client_ca.clone(), tls.client_certificate_optional)
    }
}

const DEFAULT_LABELS: [(&str, &str); 2] = [("istio", "ingressgateway"), ("app", "istio-ingressgateway")];

/// How many of a gateway's pods a policy selects.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Coverage {
    None,
    /// The input does not show the pods' namespace or labels.
    Unknown,
    Part,
    All,
}

/// An API gateway under construction.
pub(crate) struct Gateway<'a> {
    pub name: Name,
    pub origin: &'a Object,
    pub listeners: Vec<Listener<'a>>,
    /// The labels of the gateway's pods in Istio.
    pub labels: Labels<'a>,
    /// The gateway's pods in the input, as indexes into [`Cluster::workloads`].
    pub workloads: Vec<usize>,
    /// The service accounts of the gateway's pods.
    pub accounts: BTreeSet<Name>,
    /// Whether the gateway's pods are known from the input, rather than assumed.
    pub has_pods: bool,
    /// Whether this is a placeholder for a Gateway that is not in the input. No entry is written for it.
    pub closed: bool,
    /// The ports and server names already used by TCP routes.
    pub streams: BTreeSet<(u32, String)>,
    pub order: Order,
    /// The gateway's own `numTrustedProxies`.
    pub trusted_hops: Option<u32>,
    by_object: BTreeMap<Name, Vec<usize>>,
    by_port: BTreeMap<u32, Vec<usize>>,
    listener_names: BTreeSet<Name>,
}

impl<'a> Gateway<'a> {
    pub fn new(name: Name, origin: &'a Object) -> Self {
        Self {
            name,
            origin,
            listeners: Vec::new(),
            labels: Labels::new(),
            workloads: Vec::new(),
            accounts: BTreeSet::new(),
            has_pods: false,
            closed: false,
            streams: BTreeSet::new(),
            order: Order::default(),
            trusted_hops: None,
            by_object: BTreeMap::new(),
            by_port: BTreeMap::new(),
            listener_names: BTreeSet::new(),
        }
    }

    /// Reads `numTrustedProxies` from the annotations of the gateway's pods.
    pub fn read_topology(&mut self, annotations: &Field<'a>) {
        let Some(text) = annotations.labels().get("proxy.istio.io/config").copied() else { return };
        if !annotations.object.work(text.len(), 1) {
            return;
        }
        let config = serde_saphyr::from_str::<serde_json::Value>(text).unwrap_or_default();
        let hops = config["gatewayTopology"]["numTrustedProxies"].as_u64();
        self.trusted_hops = hops.and_then(|hops| hops.try_into().ok()).or(self.trusted_hops);
    }

    /// Adds a listener, unless its port already has a listener with different transport security.
    pub fn add(&mut self, mut listener: Listener<'a>) {
        let (object, hosts) = (listener.field.object, listener.hosts.len());
        if !object.reserve(2, size_of::<Listener<'_>>() + size(&listener.entry) + hosts * ITEM_BYTES) {
            return;
        }
        if let Some(first) = self.on_port(listener.port()).next() {
            if first.transport() != listener.transport() {
                let text =
                    format!("port {} has another protocol or TLS mode in {}", first.port(), first.entry.name);
                return listener.field.lost(text);
            }
            let (own, other) = (&listener.entry.tls, &first.entry.tls);
            let is_stricter = own.min_version > other.min_version
                || !(own.cipher_suites.is_empty() || own.cipher_suites == other.cipher_suites);
            if is_stricter {
                return listener
                    .field
                    .lost(format!("{} on the same port accepts weaker TLS", first.entry.name));
            }
            if (&own.min_version, &own.max_version, &own.cipher_suites)
                != (&other.min_version, &other.max_version, &other.cipher_suites)
            {
                listener.field.differs(format!("the TLS versions and ciphers of {} apply", first.entry.name));
            }
        }
        let name = numbered(&Name::new("", &slug(&listener.entry.name)), |name| {
            object.work(4, LOOKUP_STEPS) && self.listener_names.contains(name)
        });
        listener.entry.name = name.name.clone();
        listener.entry.protocol =
            if listener.protocol == Some(Protocol::Http) { "http" } else { "tcp" }.into();
        listener.entry.tls.passthrough = listener.protocol == Some(Protocol::Passthrough);
        self.listener_names.insert(name);
        self.by_object.entry(listener.field.object.id()).or_default().push(self.listeners.len());
        self.by_port.entry(listener.port()).or_default().push(self.listeners.len());
        self.listeners.push(listener);
    }

    /// The listeners that one Gateway object declares, with their positions.
    pub fn listeners_of(&self, object: &Name) -> impl Iterator<Item = (usize, &Listener<'a>)> {
        self.by_object.get(object).into_iter().flatten().map(|&i| (i, &self.listeners[i]))
    }

    pub fn on_port(&self, port: u32) -> impl Iterator<Item = &Listener<'a>> {
        self.by_port.get(&port).into_iter().flatten().map(|&i| &self.listeners[i])
    }

    /// Sets `Hostname` on a port's listeners if they all serve the same single host and `wanted` accepts that host.
    pub fn name_hosts(&mut self, wanted: impl Fn(&str) -> bool) {
        for indexes in self.by_port.values() {
            let hosts: BTreeSet<_> =
                indexes.iter().flat_map(|&i| &self.listeners[i].hosts).map(|h| h.1.clone()).collect();
            let Some(host) = hosts.first().filter(|host| hosts.len() == 1 && *host != "*" && wanted(host))
            else {
                continue;
            };
            for &i in indexes {
                if self.listeners[i].protocol == Some(Protocol::Http) {
                    self.listeners[i].entry.hostname = host.into();
                }
            }
        }
    }

    /// Builds a parent reference from a route in `namespace` to one listener, or to all if `listener` is `None`.
    pub fn parent(&self, listener: Option<usize>, namespace: &str) -> ResourceReference {
        ResourceReference {
            kind: "api-gateway".into(),
            name: self.name.name.clone(),
            section_name: listener.map(|i| self.listeners[i].entry.name.clone()).unwrap_or_default(),
            namespace: self.name.namespace_from(namespace),
            ..ResourceReference::default()
        }
    }

    /// Returns which of the gateway's pods a policy selects. `namespace` is the policy's namespace, or `None` for the root namespace.
    pub fn coverage(
        &self,
        cluster: &Cluster<'_>,
        namespace: Option<&str>,
        selector: &Labels<'_>,
    ) -> Coverage {
        let is_there = |own: &str| namespace.is_none_or(|wanted| wanted == own);
        if !self.workloads.is_empty() {
            let pods = self.workloads.iter().map(|&i| &cluster.workloads[i]);
            return match pods
                .filter(|pod| is_there(&pod.object.namespace) && matches(selector, &pod.labels))
                .count()
            {
                0 => Coverage::None,
                count if count == self.workloads.len() => Coverage::All,
                _ => Coverage::Part,
            };
        }
        let is_egress = |labels: &Labels<'_>| labels.values().any(|value| value.contains("egress"));
        // Treat a missing `gateway-name` label as a mismatch. Only the Gateway API controller sets that label, so other gateways cannot
        // have it.
        let contradicts = |(key, value): (&&str, &&str)| {
            self.labels.get(key).map_or_else(|| key.ends_with("/gateway-name"), |own| own != value)
        };
        let is_known = |(key, value): (&&str, &&str)| {
            self.labels.get(key) == Some(value)
                || (self.is_default_installation() && DEFAULT_LABELS.contains(&(*key, *value)))
        };
        if self.closed
            || selector.iter().any(contradicts)
            || (is_egress(selector) && !is_egress(&self.labels))
            || (self.has_pods && !is_there(&self.name.namespace))
        {
            Coverage::None
        } else if selector.iter().all(is_known) && (self.has_pods || namespace.is_none()) {
            Coverage::All
        } else {
            // A match cannot be ruled out. The pods may have labels that the input does not show, and an Istio Gateway can select pods in
            // any namespace.
            Coverage::Unknown
        }
    }

    /// Whether the gateway selects Istio's default ingress gateway in the root namespace.
    pub fn is_default_installation(&self) -> bool {
        !self.has_pods
            && !self.labels.is_empty()
            && self.labels.iter().all(|(key, value)| DEFAULT_LABELS.contains(&(*key, *value)))
    }
}

/// Whether `pattern` covers `host`, which may itself be a pattern.
pub(crate) fn host_within(host: &str, pattern: &str) -> bool {
    host == pattern || pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
}

/// The hosts that both lists of patterns match.
pub(crate) fn common_hosts(a: &[String], b: &[String]) -> Vec<String> {
    let inner = |hosts: &[String], patterns: &[String]| {
        let within = hosts.iter().filter(|host| patterns.iter().any(|pattern| host_within(host, pattern)));
        within.cloned().collect::<Vec<_>>()
    };
    let mut seen = BTreeSet::new();
    inner(b, a).into_iter().chain(inner(a, b)).filter(|host| seen.insert(host.clone())).collect()
}

impl<'a> Converter<'_, 'a> {
    /// Adds a placeholder for a Gateway that is not in the input, so that its routes can be written.
    pub fn add_placeholder(&mut self, origin: &'a Object, name: &Name) -> usize {
        origin.reserve(2, size_of::<Gateway<'_>>() + size_of::<Listener<'_>>() + 8 * ITEM_BYTES);
        let mut gateway = Gateway::new(name.clone(), origin);
        let (field, entry, hosts) =
            (origin.root(), ApiGatewayListener::default(), vec![("*", "*".to_owned())]);
        gateway.listeners.push(Listener { field, protocol: None, entry, hosts, redirects: false });
        gateway.by_object.insert(name.clone(), vec![0]);
        gateway.closed = true;
        self.gateways.push(gateway);
        self.gateways.len() - 1
    }

    /// Returns a reference to a Secret's certificate, and writes the certificate entry if the Secret is in the input.
    pub fn certificate(&mut self, secret: &Name, gateway: &Name, field: &Field<'a>) -> ResourceReference {
        let value = |keys: [&str; 2]| keys.iter().find_map(|key| self.cx.cluster.secret(secret, key));
        match value(["tls.crt", "cert"]).zip(value(["tls.key", "key"])) {
            Some((certificate, key)) => {
                field.object.reserve(1, certificate.len() + key.len());
                let entry = self.cx.entries.certificate(secret, field.object);
                (entry.certificate, entry.private_key) = (certificate.into(), key.into());
            }
            None => field.todo(format!(
                "write the inline-certificate {secret} with tls.crt and tls.key of the Secret"
            )),
        }
        ResourceReference {
            kind: "inline-certificate".into(),
            name: secret.name.clone(),
            namespace: secret.namespace_from(&gateway.namespace),
            ..ResourceReference::default()
        }
    }

    pub(super) fn write_gateways(&mut self) {
        self.write_priorities();
        for gateway in self.gateways.iter().filter(|gateway| !gateway.closed) {
            for listener in &gateway.listeners {
                let mut entry = listener.entry.clone();
                if listener.protocol == Some(Protocol::Http) {
                    // Always set `trusted_hops`, because Istio's gateways append the client's address to `X-Forwarded-For` and set
                    // `X-Forwarded-Proto`.
                    entry.trusted_hops = gateway.trusted_hops.or(Some(self.config.trusted_hops));
                    entry.route_priorities = gateway.order.needs_priorities;
                }
                self.cx.entries.api_gateway(&gateway.name, listener.field.object).listeners.push(entry);
            }
        }
    }
}
