//! Turns Kubernetes Services into the instances that the catalog should have.

pub use super::endpoints::Cluster;

use super::{
    Config,
    catalog::{Check, Instance, Instances, Origin, meta},
    endpoints::{Port, Target},
};
use crate::annotations::{Annotations, Invalid};
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use sha1::{Digest, Sha1};
use std::collections::{BTreeMap, HashMap, btree_map::Entry};
use types::validate::{METADATA_PAIRS_MAX, metadata};

const NAME_LEN_MAX: usize = 255;
/// The number of metadata pairs that describe an endpoint.
const ENDPOINT_PAIRS: usize = 4;

/// The desired state of the catalog.
#[derive(Debug, Default)]
pub struct Desired {
    /// The service instances that the catalog should contain.
    pub instances: Instances,
    /// Why a Service is not fully synced.
    pub problems: BTreeMap<Origin, String>,
}

/// The settings from a Service's annotations that all its instances share.
struct Template<'a> {
    name: String,
    port: Port<'a>,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    weight: u16,
}

/// Returns the desired instances of all Services. `owner` identifies this cluster.
///
/// A Service with an invalid annotation gets no new instances. Its existing instances in `registered` keep their settings, so that a typo
/// causes no outage. They still follow the Service's endpoints, so that their addresses do not go stale.
pub fn desired<'a>(
    config: &Config,
    owner: &str,
    services: impl IntoIterator<Item = &'a Service>,
    cluster: &Cluster<'a>,
    registered: &Instances,
) -> Desired {
    let mut desired = Desired::default();
    let owned = registered.values().filter(|instance| instance.owner() == Some(owner));
    let registered_names: HashMap<_, _> = owned.map(|instance| (instance.origin(), &instance.name)).collect();
    for service in services {
        let (Some(spec), Some(namespace), Some(name)) =
            (&service.spec, &service.metadata.namespace, &service.metadata.name)
        else {
            continue;
        };
        let origin = Origin { namespace: namespace.clone(), name: name.clone() };
        let consul_namespace = config.namespaces.of(namespace);
        match Template::new(config, owner, &origin, service, spec) {
            Ok(None) => {}
            Ok(Some(template)) => {
                // Validate the namespace before writing. The servers' error for an invalid name looks like an outage, and would block the
                // sync of all Services.
                if let Err(reason) = types::validate::owner_name("Consul namespace", &consul_namespace) {
                    desired.problems.insert(origin, reason.to_string());
                    continue;
                }
                for target in cluster.targets(config, service, spec, template.port) {
                    desired.add(template.instance(&origin, &consul_namespace, &target));
                }
            }
            Err(invalid) => {
                if let Some(name) = registered_names.get(&origin) {
                    for target in cluster.targets(config, service, spec, Port::None) {
                        let id = instance_id(name, target.identity);
                        let kept = registered.get(&(consul_namespace.clone(), id));
                        if let Some(kept) = kept.filter(|kept| kept.origin() == origin) {
                            desired
                                .add(Instance { check: check(&origin, &kept.id, &target), ..kept.clone() });
                        }
                    }
                }
                desired.problems.insert(origin, invalid.to_string());
            }
        }
    }
    desired
}

/// The catalog name of a Service, or `None` if it is not synced.
///
/// # Errors
/// An annotation is invalid.
pub fn catalog_name(config: &Config, service: &Service, namespace: &str) -> Result<Option<String>, Invalid> {
    let Some(spec) = &service.spec else { return Ok(None) };
    let name = service.metadata.name.clone().unwrap_or_default();
    let origin = Origin { namespace: namespace.to_owned(), name };
    Ok(Template::new(config, "", &origin, service, spec)?.map(|template| template.name))
}

impl Desired {
    fn add(&mut self, instance: Instance) {
        match self.instances.entry(instance.key()) {
            Entry::Vacant(entry) => drop(entry.insert(instance)),
            Entry::Occupied(first) if first.get().port != instance.port => {
                let (other, origin) = (first.get().origin(), instance.origin());
                if other != origin {
                    let problem = format!(
                        "Service {other} already registers {:?} at the same address; set another \
                         consul.hashicorp.com/service-name",
                        instance.name
                    );
                    self.problems.insert(origin, problem);
                }
            }
            Entry::Occupied(_) => {}
        }
    }
}

impl<'a> Template<'a> {
    fn new(
        config: &Config,
        owner: &str,
        origin: &Origin,
        service: &Service,
        spec: &'a ServiceSpec,
    ) -> Result<Option<Self>, Invalid> {
        let annotations = Annotations(service.metadata.annotations.as_ref());
        let type_is_synced = match spec.type_.as_deref().unwrap_or("ClusterIP") {
            "ClusterIP" => config.sync_cluster_ip_services,
            "ExternalName" => false,
            _ => true,
        };
        let eligible = type_is_synced && config.allows(&origin.namespace);
        if !eligible || !annotations.boolean("service-sync")?.unwrap_or(config.default) {
            return Ok(None);
        }
        let name = match annotations.text("service-name") {
            Some(name) if name.len() > NAME_LEN_MAX || name.contains(char::is_control) => {
                let reason =
                    format_args!("a name has at most {NAME_LEN_MAX} bytes and no control characters");
                return Err(Invalid::new("service-name", reason));
            }
            Some(name) => name.to_owned(),
            None if config.add_namespace_suffix => {
                format!("{}{}-{}", config.consul_prefix, origin.name, origin.namespace)
            }
            None => format!("{}{}", config.consul_prefix, origin.name),
        };
        let weight = match annotations.number("service-weight")? {
            Some(0) => return Err(Invalid::new("service-weight", "\"0\" is not from 1 to 65535")),
            weight => weight.unwrap_or(1),
        };
        let mut tags = annotations.list("service-tags");
        tags.retain(|tag| *tag != config.k8s_tag);
        tags.insert(0, config.k8s_tag.clone());
        let (port, meta) = (port(annotations, spec)?, service_meta(annotations, owner, origin, spec)?);
        Ok(Some(Self { name, port, tags, meta, weight }))
    }

    fn instance(&self, origin: &Origin, namespace: &str, target: &Target<'_>) -> Instance {
        let mut meta = self.meta.clone();
        if let Some(endpoint) = target.endpoint {
            let reference = endpoint.target_ref.as_ref();
            let pairs: [_; ENDPOINT_PAIRS] = [
                ("external-k8s-ref-kind", reference.and_then(|r| r.kind.clone())),
                ("external-k8s-ref-name", reference.and_then(|r| r.name.clone())),
                ("external-k8s-node-name", endpoint.node_name.clone()),
                ("external-k8s-topology-zone", endpoint.zone.clone()),
            ];
            meta.extend(pairs.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        }
        let id = instance_id(&self.name, target.identity);
        Instance {
            namespace: namespace.to_owned(),
            check: check(origin, &id, target),
            id,
            name: self.name.clone(),
            address: target.address.to_owned(),
            port: target.port,
            tags: self.tags.clone(),
            meta,
            weight: self.weight,
        }
    }
}

fn port<'a>(annotations: Annotations<'_>, spec: &'a ServiceSpec) -> Result<Port<'a>, Invalid> {
    let mut ports = spec.ports.iter().flatten();
    let Some(text) = annotations.text("service-port") else {
        return Ok(ports.next().map_or(Port::None, Port::Of));
    };
    let named = ports.find(|port| port.name.as_deref() == Some(text)).map(Port::Of);
    named.or_else(|| text.parse().ok().filter(|number| *number != 0).map(Port::Number)).ok_or_else(|| {
        Invalid::new(
            "service-port",
            format_args!("{text:?} is neither a port number nor a port of this Service"),
        )
    })
}

fn service_meta(
    annotations: Annotations<'_>,
    owner: &str,
    origin: &Origin,
    spec: &ServiceSpec,
) -> Result<BTreeMap<String, String>, Invalid> {
    let mut pairs = BTreeMap::new();
    for (key, value) in annotations.with_prefix("service-meta-") {
        metadata(&[(key.into(), value.into())].into(), false)
            .map_err(|violation| Invalid::new(&format!("service-meta-{key}"), violation))?;
        pairs.insert(key.to_owned(), value.to_owned());
    }
    let own = [
        (meta::SOURCE, meta::KUBERNETES),
        (meta::NAMESPACE, &origin.namespace),
        (meta::SERVICE, &origin.name),
        (meta::OWNER, owner),
    ];
    let room = METADATA_PAIRS_MAX - ENDPOINT_PAIRS;
    if pairs.len() + own.len() > room {
        return Err(Invalid::new("service-meta-*", format_args!("more than {} keys", room - own.len())));
    }
    pairs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let ports = spec.ports.iter().flatten().filter_map(|port| Some((port.name.as_ref()?, port.port)));
    for (name, number) in ports.take(room - pairs.len()) {
        pairs.entry(format!("port-{name}")).or_insert_with(|| number.to_string());
    }
    Ok(pairs)
}

fn instance_id(name: &str, address: &str) -> String {
    format!("{name}-{}", types::text::hex(&Sha1::digest(format!("{name}-{address}"))[..6]))
}

fn check(origin: &Origin, id: &str, target: &Target<'_>) -> Option<Check> {
    let passing = target.ready?;
    let pod = target.endpoint.map(|endpoint| endpoint.target_ref.as_ref().and_then(|r| r.name.as_ref()));
    let output = match pod {
        _ if passing => "Kubernetes health checks passing".to_owned(),
        Some(Some(pod)) => format!("Pod \"{}/{pod}\" is not ready", origin.namespace),
        Some(None) => format!("Endpoint {} is not ready", target.identity),
        None => format!("Service \"{origin}\" has no ready endpoints"),
    };
    Some(Check { id: format!("{}/{id}", origin.namespace), passing, output })
}
