//! Decides whether a Gateway is accepted, and computes its status.

use super::{
    addresses,
    certificates::Certificate,
    changes::Desired,
    class::{self, Class, Classes},
    keys::{EntryKey, Key, Kind},
    listener_sets::{self, ListenerSet},
    listeners::{self, Context, Listener, Section},
    mounts,
    object::Object,
    order::Port,
    release::Release,
    snapshot::Snapshot,
    sources::Hold,
    spec::{class::Config, gateway::GatewaySpec, status::Status},
    status::{Condition, Problem, Statuses},
    workload,
};
use std::collections::BTreeMap;
use types::entry::EntryKind;

/// The kinds of the owned objects that are named after their Gateway.
const WORKLOAD_KINDS: [Kind; 3] = [Kind::ServiceAccount, Kind::Service, Kind::Deployment];

/// The condition that a Gateway has only while it accepts clients without a valid certificate.
const INSECURE: &str = "InsecureFrontendValidationMode";

/// A Gateway whose GatewayClass this controller serves.
pub(super) struct Gateway<'a> {
    pub(super) key: &'a Key,
    pub(super) object: &'a Object,
    pub(super) spec: &'a GatewaySpec,
    pub(super) namespace: String,
    /// The Gateway's own listeners, followed by the listeners of its ListenerSets.
    pub(super) listeners: Vec<Listener<'a>>,
    sets: Vec<ListenerSet<'a>>,
    /// The client certificate for backends with TLS. If it is invalid, none is presented.
    pub(super) backend_certificate: Result<Option<Certificate<'a>>, Problem>,
    /// The parameters of the Gateway's class, or why the Gateway is not accepted.
    pub(super) config: Result<&'a Config, Problem>,
    /// The source objects of all the Gateway's entries: the Gateway, its class and the class parameters.
    pub(super) sources: Vec<Key>,
}

pub(super) type Gateways<'a> = BTreeMap<&'a Key, Gateway<'a>>;

pub(super) fn resolve<'a, 's: 'a>(
    classes: &'a Classes<'_>,
    desired: &mut Desired<'s>,
    statuses: &mut Statuses<'_>,
) -> Gateways<'a> {
    let Desired { release, snapshot, .. } = *desired;
    let sets = listener_sets::Index::new(snapshot);
    let no_config = Config::default();
    let mut gateways = Gateways::new();
    let mut names = BTreeMap::new();
    for object in snapshot.by_age(Kind::Gateway) {
        let key = &object.key;
        let namespace = release.namespaces.of(&key.namespace);
        let name = EntryKey::new(EntryKind::ApiGateway, &namespace, &key.name);
        let class =
            object.content::<GatewaySpec>().map(|spec| (spec, classes.get(spec.gateway_class_name.as_str())));
        let (spec, config) = match class {
            Ok((spec, Some(Class::Ours(config)))) => (spec, config.as_deref().map_err(Clone::clone)),
            Ok((_, None | Some(Class::OfAnotherRelease))) => continue,
            Ok((_, Some(Class::Malformed))) | Err(_) => {
                if freeze(object, classes, desired, statuses) {
                    names.entry(name).or_insert(key);
                }
                continue;
            }
        };
        let parameters = config.as_ref().map_or(&no_config, |config| *config);
        let context =
            Context { snapshot, grants: &desired.backends.grants, gateway: object, spec, config: parameters };
        let mut listeners = listeners::resolve(&context);
        let sets = listener_sets::merge(&context, &sets, &mut listeners);
        let sources = class::sources(snapshot, &spec.gateway_class_name).chain([key.clone()]).collect();
        let backend_certificate = backend_certificate(&context);
        let mut gateway =
            Gateway { key, object, spec, namespace, listeners, sets, backend_certificate, config, sources };
        gateway.find_mounts(snapshot);
        if gateway.has_malformed_input() {
            desired.sources.hold(key, Hold::Closed);
        }
        match gateway.check(release, snapshot, names.get(&name).copied()) {
            Ok(()) => drop(names.insert(name, key)),
            Err(problem) => gateway.config = Err(problem),
        }
        gateways.insert(key, gateway);
    }
    gateways
}

/// Leaves a Gateway unchanged while it or its class is malformed. Returns whether this release runs the Gateway.
fn freeze(
    gateway: &Object,
    classes: &Classes<'_>,
    desired: &mut Desired<'_>,
    statuses: &mut Statuses<'_>,
) -> bool {
    desired.sources.hold(&gateway.key, Hold::Frozen);
    let is_running = workload::exists(gateway, desired);
    if let Err(malformed) = gateway.content::<GatewaySpec>() {
        let class = malformed.links.gateway_class_name.as_deref();
        if class.map_or(is_running, |name| matches!(classes.get(name), Some(Class::Ours(_)))) {
            statuses.set_malformed(gateway, &malformed.message);
        }
    }
    is_running
}

fn backend_certificate<'a>(context: &Context<'a, '_>) -> Result<Option<Certificate<'a>>, Problem> {
    const REASON: &str = "InvalidClientCertificateRef";
    let Context { snapshot, grants, gateway, spec, .. } = *context;
    let read =
        |reference| Certificate::read(snapshot, grants, &gateway.key, reference, &"backend".into(), REASON);
    spec.tls.backend.client_certificate_ref.as_ref().map(read).transpose()
}

impl<'a> Gateway<'a> {
    /// Identifies the config entry listener for a port number.
    pub(super) fn port(&self, number: u16) -> Port {
        Port::new(&self.namespace, &self.key.name, &Section::main(number).name())
    }

    pub(super) fn entry_key(&self) -> EntryKey {
        EntryKey::new(EntryKind::ApiGateway, &self.namespace, &self.key.name)
    }

    fn find_mounts(&mut self, snapshot: &Snapshot) {
        let Some(deployment) = snapshot.get(&self.owned_key(Kind::Deployment)) else { return };
        let served = self.listeners.iter_mut().filter(|listener| listener.problem().is_none());
        let of_listeners = served.flat_map(|listener| &mut listener.certificates);
        let all = of_listeners.chain(self.backend_certificate.iter_mut().flatten());
        mounts::assign(deployment, all.map(|one| (workload::secret_name(self.key, one), one)).collect());
    }

    /// Whether a malformed object disables one of the Gateway's listeners or certificates.
    fn has_malformed_input(&self) -> bool {
        let mut problems = self
            .listeners
            .iter()
            .filter_map(Listener::problem)
            .chain(self.backend_certificate.as_ref().err());
        problems.any(|problem| problem.is_malformed) || self.sets.iter().any(ListenerSet::is_malformed)
    }

    /// Validates the Gateway. `older` is another Gateway that already uses the same name in the Consul namespace.
    fn check(&self, release: &Release, snapshot: &Snapshot, older: Option<&Key>) -> Result<(), Problem> {
        let invalid = |message: String| Err(Problem::new("Invalid", message));
        let name = &self.key.name;
        if name.len() > 63 || name.contains('.') || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
            return invalid(
                "the name must suit a Service: a letter first, no dots, at most 63 characters".to_owned(),
            );
        }
        if !release.mesh_namespaces.admits(&self.key.namespace) {
            return invalid(
                "connectInject.k8sAllowNamespaces or k8sDenyNamespaces excludes the namespace".to_owned(),
            );
        }
        addresses::check_types(self.spec)?;
        if self.spec.infrastructure.parameters_ref.is_some() {
            return Err(Problem::new("InvalidParameters", "infrastructure.parametersRef is not supported"));
        }
        if let Some(older) = older {
            return invalid(format!("{older} has the same name in Consul namespace {}", self.namespace));
        }
        let entry = self.entry_key();
        if !self.has_external_entries()
            && snapshot.entries.get(&entry).is_some_and(|stored| !release.owns(stored))
        {
            return invalid(format!("{entry} exists and was not written by this release"));
        }
        let copies = self.certificates().filter_map(|certificate| workload::copy_key(self.key, certificate));
        for key in WORKLOAD_KINDS.into_iter().map(|kind| self.owned_key(kind)).chain(copies) {
            if snapshot
                .objects
                .get(&key)
                .is_some_and(|found| !found.metadata.is_owned_by(&self.object.metadata))
            {
                return invalid(format!("{key} exists and does not belong to this Gateway"));
            }
        }
        Ok(())
    }

    pub(super) fn has_external_entries(&self) -> bool {
        listeners::has_external_entries(self.object)
    }

    pub(super) fn owned_key(&self, kind: Kind) -> Key {
        Key { kind, ..self.key.clone() }
    }

    pub(super) fn served(&self) -> impl Iterator<Item = &Listener<'a>> {
        self.listeners.iter().filter(|listener| listener.problem().is_none())
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate<'a>> {
        self.served()
            .flat_map(|listener| &listener.certificates)
            .chain(self.backend_certificate.iter().flatten())
    }

    /// Names a config entry of this Gateway as `<gateway>_<suffix>`. Kubernetes names have no underscore, so it cannot collide.
    pub(super) fn entry_name(&self, suffix: &str) -> String {
        format!("{}_{suffix}", self.key.name)
    }

    /// Adds the Gateway's config entries and Kubernetes objects to the desired state, and sets its status.
    pub(super) fn build(&self, desired: &mut Desired<'_>, statuses: &mut Statuses<'_>) {
        // A Gateway that turns invalid stops serving, but keeps its pods and its load balancer's address.
        WORKLOAD_KINDS.into_iter().for_each(|kind| desired.keep(self.owned_key(kind)));
        let own = || self.listeners.iter().filter(|listener| listener.is_declared_by_gateway());
        let not_valid = listeners::not_valid(own());
        let none_served =
            || not_valid.clone().unwrap_or_else(|| Problem::new("ListenersNotValid", "no listeners"));
        let config =
            self.config.clone().and_then(|c| self.served().next().map(|_| c).ok_or_else(none_served));
        let addresses = addresses::assigned(workload::existing_service(self, desired.snapshot));
        let (pending, unready) = match &config {
            Err(problem) => (Some(Problem::new("Invalid", &*problem.message)), None),
            Ok(config) => {
                let pending =
                    self.write_entries(desired).err().map(|message| Problem::new("Pending", message));
                (pending, workload::build(self, config, desired).err())
            }
        };
        // `is_serving` ignores a pending rollout,
        // so that a new certificate in one ListenerSet does not change the status of other ListenerSets.
        let is_serving = pending.is_none() && unready.is_none();
        let rollout = workload::pending_rollout(self, desired.snapshot);
        let not_programmed = pending.as_ref().or(unready.as_ref()).or(rollout.as_ref());
        let unresolved = self.backend_certificate.as_ref().err().cloned().or_else(|| {
            let listener = own().find(|listener| listener.unresolved().is_some())?;
            Some(Problem::new(
                "ListenersNotResolved",
                format!("listener {} has an invalid reference", listener.name),
            ))
        });
        let mut conditions = vec![
            Condition::accepted(config.as_ref().err(), not_valid.as_ref()),
            Condition::unless("Programmed", not_programmed),
            Condition::unless("ResolvedRefs", unresolved.as_ref()),
        ];
        let mut old = self.object.status.conditions.clone().unwrap_or_default();
        if self.listeners.iter().any(Listener::has_insecure_fallback) {
            let message = "clients without a valid certificate are accepted";
            conditions.push(Condition::new(INSECURE, true, "ConfigurationChanged", message));
        } else {
            old.retain(|condition| condition.r#type != INSECURE);
        }
        let mut attached = 0_u32;
        for set in &self.sets {
            attached += u32::from(set.report(&self.listeners, config.is_ok(), is_serving, statuses));
        }
        let status = Status {
            addresses: Some(addresses),
            attached_listener_sets: Some(attached),
            conditions: Some(statuses.conditions(self.object, Some(&old), &conditions)),
            listeners: Some(own().map(|l| l.status(self.object, pending.as_ref(), statuses)).collect()),
            ..Status::default()
        };
        statuses.set(self.object, status);
    }
}
