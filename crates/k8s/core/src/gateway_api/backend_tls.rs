//! BackendTLSPolicy: TLS from a gateway to a Service outside the mesh.

use super::{
    class::{self, CONTROLLER, Classes},
    endpoints::{Impact, WatchedEndpoints},
    entry,
    keys::{CA_KEY, GATEWAY_GROUP, Key, Kind},
    object::Object,
    snapshot::Snapshot,
    spec::{
        built_in::{ConfigMap, Service},
        meta::Reference,
        policy::{AltName, AltNameType, BackendTlsPolicy, BackendValidation},
        status::{AncestorStatus, Status},
    },
    status::{Condition, Problem, Statuses},
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{EntryBody, ExternalService, ExternalTls, HttpRoute};

/// The API's limit for `status.ancestors`.
const ANCESTORS_MAX: usize = 16;

struct Policy<'a> {
    object: &'a Object,
    /// The `TLS` field for the config entry, or the reason why the policy is not accepted.
    tls: Result<ExternalTls, Problem>,
    /// The problem with the first unusable CA reference.
    unresolved: Option<Problem>,
}

pub(super) struct Policies<'a> {
    snapshot: &'a Snapshot,
    all: BTreeMap<&'a Key, Policy<'a>>,
    /// The BackendTLSPolicy that applies to each Service and port name. The oldest policy wins. An empty port name stands for the whole
    /// Service.
    targets: BTreeMap<(Key, String), &'a Key>,
    /// For each Service, the Gateways that have a route to it.
    users: BTreeMap<Key, BTreeSet<Key>>,
}

impl<'a> Policies<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        let mut out =
            Self { snapshot, all: BTreeMap::new(), targets: BTreeMap::new(), users: BTreeMap::new() };
        for object in snapshot.by_age(Kind::BackendTLSPolicy) {
            let key = &object.key;
            for target in targets(snapshot, object) {
                out.targets.entry(target).or_insert(key);
            }
            out.all.insert(key, Policy::read(snapshot, object));
        }
        out
    }

    /// Returns the policy for a named Service port and its TLS settings, which are `None` if the policy is invalid.
    pub(super) fn of(&self, service: &Key, port: &str) -> Option<(Key, Option<ExternalTls>)> {
        let find = |section: &str| self.targets.get(&(service.clone(), section.to_owned())).copied();
        let key = find(port).or_else(|| find(""))?;
        Some((key.clone(), self.all.get(key).and_then(|policy| policy.tls.clone().ok())))
    }

    /// Records that a route of `gateway` has these backends.
    pub(super) fn used_by(&mut self, gateway: &Key, services: &BTreeSet<Key>) {
        for service in services {
            self.users.entry(service.clone()).or_default().insert(gateway.clone());
        }
    }

    /// Returns why the policy does not apply to `target`.
    fn problem(
        &self,
        key: &Key,
        target: &(Key, String),
        watched_endpoints: &WatchedEndpoints,
    ) -> Option<Problem> {
        let (service, section) = target;
        let found = self.snapshot.get(service).and_then(|found| found.content::<Service>().ok());
        let ports = found.map_or(&[][..], |found| &found.spec.ports);
        if !section.is_empty() && !ports.iter().any(|port| port.name == *section) {
            return Some(Problem::new("TargetNotFound", format!("{service} has no port {section}")));
        }
        if let Some(older) = self.targets.get(target).filter(|first| **first != key) {
            return Some(Problem::new("Conflicted", format!("{older} has the same target")));
        }
        (watched_endpoints.services.get(service) == Some(&Impact::Mesh)).then(|| {
            Problem::new("Invalid", format!("{service} is reached through the mesh, which has its own TLS"))
        })
    }

    /// Sets the status of every BackendTLSPolicy. Its `ancestors` are the Gateways that route to one of its target Services.
    pub(super) fn report(
        &self,
        classes: &Classes<'_>,
        watched_endpoints: &WatchedEndpoints,
        statuses: &mut Statuses<'_>,
    ) {
        for (&key, policy) in &self.all {
            let mut problems = BTreeMap::<&Key, Option<Problem>>::new();
            for target in targets(self.snapshot, policy.object) {
                for gateway in self.users.get(&target.0).into_iter().flatten() {
                    let first = problems.entry(gateway).or_default();
                    *first = first.take().or_else(|| self.problem(key, &target, watched_endpoints));
                }
            }
            let gateway_of = |item: &AncestorStatus| item.ancestor_ref.target(Kind::Gateway, key);
            let is_foreign = |item: &AncestorStatus| {
                item.controller_name != CONTROLLER
                    || class::is_left_alone(self.snapshot, classes, &gateway_of(item))
            };
            // Preserve the order of the existing ancestors, so that controllers do not keep reordering each other's items.
            let mut ancestors = policy.object.status.ancestors.clone().unwrap_or_default();
            ancestors.retain(|item| is_foreign(item) || problems.contains_key(&gateway_of(item)));
            for (gateway, problem) in problems {
                let position =
                    ancestors.iter().position(|item| !is_foreign(item) && gateway_of(item) == *gateway);
                let conditions = [
                    Condition::unless("Accepted", problem.as_ref().or(policy.tls.as_ref().err())),
                    Condition::unless("ResolvedRefs", policy.unresolved.as_ref()),
                ];
                let old = position.and_then(|i| ancestors[i].conditions.as_deref());
                let item = AncestorStatus {
                    ancestor_ref: ancestor(gateway),
                    controller_name: CONTROLLER.to_owned(),
                    conditions: Some(statuses.conditions(policy.object, old, &conditions)),
                    ..AncestorStatus::default()
                };
                match position {
                    Some(i) => ancestors[i] = item,
                    None if ancestors.len() < ANCESTORS_MAX => ancestors.push(item),
                    None => {}
                }
            }
            statuses.set(policy.object, Status { ancestors: Some(ancestors), ..Status::default() });
        }
    }
}

fn ancestor(gateway: &Key) -> Reference {
    Reference {
        group: Some(GATEWAY_GROUP.to_owned()),
        kind: Some(gateway.kind.to_string()),
        namespace: Some(gateway.namespace.clone()),
        name: gateway.name.clone(),
        ..Reference::default()
    }
}

/// Returns the Services that a policy targets, each with its `sectionName`. Malformed references count as targeting every Service of
/// the namespace.
fn targets(snapshot: &Snapshot, policy: &Object) -> Vec<(Key, String)> {
    let namespace = &policy.key.namespace;
    let references = match policy.content::<BackendTlsPolicy>() {
        Ok(spec) => Some(&spec.target_refs),
        Err(malformed) => malformed.links.target_refs.as_ref(),
    };
    let Some(references) = references else {
        return snapshot
            .within(Kind::Service, namespace)
            .map(|service| (service.key.clone(), String::new()))
            .collect();
    };
    let services = references.iter().filter(|to| to.is(Kind::Service, Kind::Service));
    services.map(|to| (Key::new(Kind::Service, namespace, &to.name), to.section().to_owned())).collect()
}

impl<'a> Policy<'a> {
    fn read(snapshot: &Snapshot, object: &'a Object) -> Self {
        let validation = match snapshot.require::<BackendTlsPolicy>(&object.key, "Invalid") {
            Ok(spec) => &spec.validation,
            Err(problem) => return Self { object, tls: Err(problem), unresolved: None },
        };
        let cas: Vec<_> =
            validation.ca_certificate_refs.iter().map(|to| ca(snapshot, &object.key, to)).collect();
        let unresolved = cas.iter().find_map(|ca| ca.as_ref().err()).cloned();
        let tls = match &unresolved {
            Some(problem) if cas.iter().all(Result::is_err) => {
                Err(Problem::new("NoValidCACertificate", &*problem.message))
            }
            Some(problem) => Err(Problem::new("Invalid", &*problem.message)),
            None => tls(validation, &cas.into_iter().flatten().collect::<String>())
                .map_err(|why| Problem::new("Invalid", why)),
        };
        Self { object, tls, unresolved }
    }
}

/// Resolves a policy's CA reference to PEM text.
fn ca(snapshot: &Snapshot, policy: &Key, reference: &Reference) -> Result<String, Problem> {
    const REASON: &str = "InvalidCACertificateRef";
    if !reference.is(Kind::ConfigMap, Kind::ConfigMap) {
        return Err(Problem::new("InvalidKind", format!("the CA {:?} is not a ConfigMap", reference.name)));
    }
    let key = Key::new(Kind::ConfigMap, &policy.namespace, &reference.name);
    let pem = snapshot.require::<ConfigMap>(&key, REASON)?.data.pem.trim();
    // An empty `CA` would select the system trust store.
    if pem.is_empty()
        || check(ExternalTls { ca: pem.into(), sni: "backend".into(), ..ExternalTls::default() }).is_err()
    {
        return Err(Problem::new(
            REASON,
            format!("{key}: the key {CA_KEY} must consist of PEM certificates"),
        ));
    }
    Ok(format!("{pem}\n"))
}

fn tls(validation: &BackendValidation, cas: &str) -> Result<ExternalTls, String> {
    if validation.well_known_ca_certificates.as_deref() != cas.is_empty().then_some("System") {
        return Err("validation needs either caCertificateRefs or wellKnownCACertificates: System".to_owned());
    }
    let name = |item: &AltName| match &item.r#type {
        AltNameType::Hostname => Ok(item.hostname.clone()),
        AltNameType::Uri => Ok(item.uri.clone()),
        AltNameType::Other(other) => Err(format!("subjectAltNames of type {other:?} are not supported")),
    };
    let tls = ExternalTls {
        ca: cas.into(),
        sni: validation.hostname.clone(),
        subject_alt_names: validation.subject_alt_names.iter().map(name).collect::<Result<_, _>>()?,
        ..ExternalTls::default()
    };
    check(tls.clone()).map(|()| tls)
}

fn check(tls: ExternalTls) -> Result<(), String> {
    let service = ExternalService { name: "tls".into(), tls: Some(tls), ..ExternalService::default() };
    let route = HttpRoute { external_services: vec![service], ..HttpRoute::default() };
    entry::check(EntryBody::HttpRoute(Box::new(route))).map_err(|refusal| refusal.to_string())
}
