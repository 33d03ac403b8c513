//! A Gateway: whether it is accepted, its config entry and its status.

use super::{
    certificates::{self, Certificate},
    changes::{Desired, is_owned_by},
    class::{self, Class, Classes, Config, Release},
    listener_sets::{self, ListenerSet},
    listeners::{self, Listener},
    order::Port,
    policies,
    snapshot::{EntryKey, Key, Kind, Snapshot, items, text},
    status::{Condition, Problem, Statuses},
    workload,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The objects that have the name of their Gateway.
const NAMESAKES: [Kind; 3] = [Kind::ServiceAccount, Kind::Service, Kind::Deployment];

/// The condition that a Gateway has only while it accepts clients without a valid certificate.
const INSECURE: &str = "InsecureFrontendValidationMode";

/// A Gateway of one of our classes.
pub(super) struct Gateway<'a> {
    pub(super) key: &'a Key,
    pub(super) object: &'a Value,
    /// The Consul namespace.
    pub(super) namespace: String,
    /// Its own listeners, and then those of its ListenerSets.
    pub(super) listeners: Vec<Listener<'a>>,
    sets: Vec<ListenerSet<'a>>,
    /// The client certificate for backends with TLS. If it is invalid, none is presented.
    backend_certificate: Result<Option<Certificate<'a>>, Problem>,
    /// The parameters of its class, or why it is not accepted.
    pub(super) config: Result<&'a Config, Problem>,
    /// The objects that all its entries are derived from: itself, its class and the parameters of that.
    pub(super) sources: Vec<Key>,
}

pub(super) type Gateways<'a> = BTreeMap<&'a Key, Gateway<'a>>;

pub(super) fn resolve<'a>(
    release: &Release,
    snapshot: &'a Snapshot,
    classes: &'a Classes<'_>,
) -> Gateways<'a> {
    let (mut gateways, mut names) = (Gateways::new(), BTreeMap::new());
    let mut sets = BTreeMap::<_, Vec<_>>::new();
    for (key, set) in snapshot.by_age(Kind::ListenerSet) {
        if let Some(parent) = listener_sets::parent(key, set) {
            sets.entry(parent).or_default().push((key, set));
        }
    }
    let no_config = Config::default();
    for (key, object) in snapshot.by_age(Kind::Gateway) {
        let Some(Class::Ours(config)) = classes.get(text(&object["spec"]["gatewayClassName"])) else {
            continue;
        };
        let config = config.as_deref().map_err(Clone::clone);
        let parameters = config.as_ref().map_or(&no_config, |config| *config);
        let mut listeners = listeners::resolve(snapshot, (key, object), parameters);
        let sets = sets.remove(key).unwrap_or_default();
        let sets = listener_sets::merge(snapshot, (key, object), parameters, sets, &mut listeners);
        let sources = class::sources(snapshot, text(&object["spec"]["gatewayClassName"]))
            .chain([key.clone()])
            .collect();
        let mut gateway = Gateway {
            key,
            object,
            namespace: release.namespaces.of(&key.namespace),
            listeners,
            sets,
            backend_certificate: certificates::for_backends(snapshot, key, object),
            config,
            sources,
        };
        let name = (gateway.namespace.clone(), &key.name);
        match gateway.check(release, snapshot, names.get(&name).copied()) {
            Ok(()) => drop(names.insert(name, key)),
            Err(problem) => gateway.config = Err(problem),
        }
        gateways.insert(key, gateway);
    }
    gateways
}

/// The name of the config entry's listener for a port. It serves all the Gateway's listeners on that port.
pub(super) fn section(port: u16) -> String {
    format!("port-{port}")
}

impl<'a> Gateway<'a> {
    /// The listener of its entry for a port.
    pub(super) fn port(&self, number: u16) -> Port {
        Port::new(&self.namespace, &self.key.name, &section(number))
    }

    /// `older` is a Gateway that already has this name in the Consul namespace.
    fn check(&self, release: &Release, snapshot: &Snapshot, older: Option<&Key>) -> Result<(), Problem> {
        let invalid = |message: String| Err(Problem::new("Invalid", message));
        let (spec, name) = (&self.object["spec"], &self.key.name);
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
        let is_any_ip =
            |a: &Value| text(&a["value"]).is_empty() && matches!(text(&a["type"]), "" | "IPAddress");
        if !items(&spec["addresses"]).iter().all(is_any_ip) {
            return Err(Problem::new(
                "UnsupportedAddress",
                "spec.addresses supports only an IPAddress without a value",
            ));
        }
        if !spec["infrastructure"]["parametersRef"].is_null() {
            return Err(Problem::new("InvalidParameters", "infrastructure.parametersRef is not supported"));
        }
        if let Some(older) = older {
            return invalid(format!("{older} has the same name in Consul namespace {}", self.namespace));
        }
        let entry =
            EntryKey::of(&json!({ "Kind": "api-gateway", "Namespace": self.namespace, "Name": name }));
        if !self.has_external_entries()
            && snapshot.entries.get(&entry).is_some_and(|stored| !release.owns(stored))
        {
            return invalid(format!("{entry} exists and was not written by this release"));
        }
        let copies = self.certificates().filter_map(|certificate| workload::copy_key(self, certificate));
        for key in NAMESAKES.into_iter().map(|kind| self.namesake(kind)).chain(copies) {
            if snapshot.objects.get(&key).is_some_and(|found| !is_owned_by(found, self.object)) {
                return invalid(format!("{key} exists and does not belong to this Gateway"));
            }
        }
        Ok(())
    }

    pub(super) fn has_external_entries(&self) -> bool {
        listeners::has_external_entries(self.object)
    }

    pub(super) fn namesake(&self, kind: Kind) -> Key {
        Key { kind, ..self.key.clone() }
    }

    fn served(&self) -> impl Iterator<Item = &Listener<'a>> {
        self.listeners.iter().filter(|listener| listener.problem().is_none())
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate<'a>> {
        self.served()
            .flat_map(|listener| &listener.certificates)
            .chain(self.backend_certificate.iter().flatten())
    }

    /// The name of an entry that belongs to this Gateway. No Kubernetes name has an underscore, so it is unique.
    pub(super) fn entry_name(&self, suffix: &str) -> String {
        format!("{}_{suffix}", self.key.name)
    }

    /// Adds the Gateway's entries and objects, and sets its status.
    pub(super) fn build(&self, desired: &mut Desired<'_>, statuses: &mut Statuses<'_>) {
        // A Gateway that turns invalid stops serving, but keeps its pods and its load balancer's address.
        NAMESAKES.into_iter().for_each(|kind| desired.keep(self.namesake(kind)));
        let own = || self.listeners.iter().filter(|listener| listener.is_the_gateways());
        let not_valid = listeners::not_valid(own());
        let none_served =
            || not_valid.clone().unwrap_or_else(|| Problem::new("ListenersNotValid", "no listeners"));
        let config =
            self.config.clone().and_then(|c| self.served().next().map(|_| c).ok_or_else(none_served));
        let addresses = workload::addresses(self, desired.snapshot);
        let (pending, unready) = match &config {
            Err(problem) => (Some(Problem::new("Invalid", &*problem.message)), None),
            Ok(config) => {
                let pending =
                    self.write_entries(desired).err().map(|message| Problem::new("Pending", message));
                let unready = workload::build(self, config, desired).err();
                let no_address = || Problem::new("AddressNotAssigned", "the Service has no address yet");
                (pending, unready.or_else(|| addresses.is_empty().then(no_address)))
            }
        };
        let not_programmed = pending.as_ref().or(unready.as_ref());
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
        let mut old = items(&self.object["status"]["conditions"]).to_vec();
        if self.listeners.iter().any(Listener::has_insecure_fallback) {
            let message = "clients without a valid certificate are accepted";
            conditions.push(Condition::new(INSECURE, true, "ConfigurationChanged", message));
        } else {
            old.retain(|condition| condition["type"] != INSECURE);
        }
        let mut attached = 0_u32;
        for set in &self.sets {
            attached +=
                u32::from(set.report(&self.listeners, config.is_ok(), not_programmed.is_none(), statuses));
        }
        let status = json!({
            "addresses": addresses,
            "attachedListenerSets": attached,
            "conditions": statuses.conditions(self.object, &old.into(), &conditions),
            "listeners": Value::from_iter(own().map(|l| l.status(self.object, pending.as_ref(), statuses))),
        });
        statuses.set(self.key, self.object, status);
    }

    /// Adds the entry of a mounted certificate, and returns a reference to it. The first error is left in `outcome`.
    fn write_certificate(
        &self,
        certificate: &Certificate<'_>,
        desired: &mut Desired<'_>,
        outcome: &mut Result<(), String>,
    ) -> Value {
        let (name, directory) = (self.entry_name(&certificate.id), workload::directory(certificate));
        let entry = json!({
            "Kind": "file-system-certificate",
            "Name": name,
            "Certificate": format!("{directory}/tls.crt"),
            "PrivateKey": format!("{directory}/tls.key"),
        });
        let written = desired.entry(self.key, &self.sources, &self.namespace, entry);
        if outcome.is_ok() {
            *outcome = written.map(drop);
        }
        json!({ "Kind": "file-system-certificate", "Name": name })
    }

    fn write_entries(&self, desired: &mut Desired<'_>) -> Result<(), String> {
        let mut ports = BTreeMap::<u16, (&Listener<'_>, Vec<Value>)>::new();
        if self.has_external_entries() {
            let key = EntryKey::of(
                &json!({ "Kind": "api-gateway", "Namespace": self.namespace, "Name": self.key.name }),
            );
            return desired
                .snapshot
                .entries
                .get(&key)
                .map(drop)
                .ok_or_else(|| format!("{key} does not exist"));
        }
        // If the servers refuse the entry, the stored one may lack a guard, so guarded listeners are closed.
        // The second attempt also does without the settings that older servers cannot store.
        let failure = desired.failure("api-gateway", &self.namespace, &self.key.name);
        let mut outcome = failure.clone().map_or(Ok(()), Err);
        for listener in self.served().filter(|listener| failure.is_none() || !listener.is_guarded()) {
            let (_, references) = ports.entry(listener.port).or_insert((listener, Vec::new()));
            for certificate in &listener.certificates {
                references.push(self.write_certificate(certificate, desired, &mut outcome));
            }
        }
        if ports.is_empty() {
            return outcome;
        }
        // Listeners of an entry cannot share a port with different hostnames, so the routes carry the hostnames.
        let listeners = ports.into_values().map(|(listener, references)| {
            let mut fields = listener.policy.clone().unwrap_or_default();
            fields["Name"] = section(listener.port).into();
            fields["Port"] = listener.container_port.into();
            fields["Protocol"] =
                if listener.route_kind == Some(Kind::HTTPRoute) { "http" } else { "tcp" }.into();
            let has_priorities = desired.order.is_enabled(&self.port(listener.port));
            fields["RoutePriorities"] =
                (has_priorities && fields["Protocol"] == "http").then_some(true).into();
            fields["TLS"] = listener.tls_options.clone();
            fields["TLS"]["Certificates"] = references.into();
            if failure.is_some() {
                fields["TLS"]["AcceptUntrusted"] = Value::Null;
            }
            fields
        });
        let mut entry =
            json!({ "Kind": "api-gateway", "Name": self.key.name, "Listeners": Value::from_iter(listeners) });
        if let Ok(Some(certificate)) = &self.backend_certificate {
            let reference = self.write_certificate(certificate, desired, &mut outcome);
            entry["BackendCertificate"] = failure.is_none().then_some(reference).into();
        }
        self.keep_guards(&entry, desired)?;
        let policy = policies::oldest(desired.snapshot, self.key);
        let sources: Vec<_> = self.sources.iter().cloned().chain(policy).collect();
        let stored = desired.entry(self.key, &sources, &self.namespace, entry);
        let conditions = items(&outcome.and(stored)?["Status"]["Conditions"]);
        let no_provider = conditions.iter().find(|condition| condition["Reason"] == "InvalidJWTProviders");
        no_provider.map_or(Ok(()), |condition| Err(text(&condition["Message"]).to_owned()))
    }

    /// Fails, and leaves the stored entry and its certificates, if `new` lacks a guard that was deleted with its CRD.
    fn keep_guards(&self, new: &Value, desired: &mut Desired<'_>) -> Result<(), String> {
        let key_of = |kind: &str, name: &Value| {
            EntryKey::of(&json!({ "Kind": kind, "Namespace": self.namespace, "Name": name }))
        };
        let key = key_of("api-gateway", &new["Name"]);
        let stored = desired.snapshot.entries.get(&key);
        let Some(stored) = stored.filter(|stored| desired.sources.drops_jwt(stored, new)) else {
            return Ok(());
        };
        let certificates = items(&stored["Listeners"]).iter().flat_map(|l| items(&l["TLS"]["Certificates"]));
        for certificate in certificates.chain(stored.get("BackendCertificate")) {
            desired.keep_entry(key_of("file-system-certificate", &certificate["Name"]));
        }
        desired.keep_entry(key.clone());
        Err(format!(
            "{key} is not updated, because it has a JWT requirement or access rules whose GatewayPolicy was deleted with its CRD; \
             apply the policy again, or delete the entry to drop them"
        ))
    }
}
