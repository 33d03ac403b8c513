//! BackendTLSPolicy: TLS from a gateway to a Service outside the mesh.

use super::{
    CONTROLLER,
    class::{Class, Classes},
    endpoints::{Concern, Followed},
    snapshot::{CA_KEY, GATEWAY_GROUP, Key, Kind, Snapshot, items, text, without_nulls},
    status::{Condition, Problem, Statuses},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The API's limit for `status.ancestors`.
const ANCESTORS_MAX: usize = 16;

struct Policy<'a> {
    object: &'a Value,
    /// The entry's `TLS`, or why the policy is not accepted.
    tls: Result<Value, Problem>,
    /// The first CA that cannot be used.
    unresolved: Option<Problem>,
}

pub(super) struct Policies<'a> {
    snapshot: &'a Snapshot,
    all: BTreeMap<&'a Key, Policy<'a>>,
    /// The oldest policy for each Service and port name. The name is empty for the whole Service.
    targets: BTreeMap<(Key, String), &'a Key>,
    /// The Gateways with a route to each Service.
    users: BTreeMap<Key, BTreeSet<Key>>,
}

impl<'a> Policies<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        let mut out =
            Self { snapshot, all: BTreeMap::new(), targets: BTreeMap::new(), users: BTreeMap::new() };
        for (key, object) in snapshot.by_age(Kind::BackendTLSPolicy) {
            for target in targets(key, object) {
                out.targets.entry(target).or_insert(key);
            }
            out.all.insert(key, Policy::read(snapshot, key, object));
        }
        out
    }

    /// The policy for a named port of a Service, with the entry's `TLS` unless it is invalid.
    pub(super) fn of(&self, service: &Key, port: &str) -> Option<(Key, Option<Value>)> {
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

    /// Why one target of a policy does not get it.
    fn problem(&self, key: &Key, target: &(Key, String), followed: &Followed) -> Option<Problem> {
        let (service, section) = target;
        let ports =
            self.snapshot.objects.get(service).map_or(&[][..], |found| items(&found["spec"]["ports"]));
        if !section.is_empty() && !ports.iter().any(|port| port["name"] == *section) {
            return Some(Problem::new("TargetNotFound", format!("{service} has no port {section}")));
        }
        if let Some(older) = self.targets.get(target).filter(|first| **first != key) {
            return Some(Problem::new("Conflicted", format!("{older} has the same target")));
        }
        (followed.services.get(service) == Some(&Concern::Mesh)).then(|| {
            Problem::new("Invalid", format!("{service} is reached through the mesh, which has its own TLS"))
        })
    }

    /// Sets the status of every policy, with one ancestor for each Gateway that uses a target.
    pub(super) fn report(&self, classes: &Classes<'_>, followed: &Followed, statuses: &mut Statuses<'_>) {
        for (&key, policy) in &self.all {
            let mut problems = BTreeMap::<&Key, Option<Problem>>::new();
            for target in targets(key, policy.object) {
                for gateway in self.users.get(&target.0).into_iter().flatten() {
                    let first = problems.entry(gateway).or_default();
                    *first = first.take().or_else(|| self.problem(key, &target, followed));
                }
            }
            let gateway_of = |item: &Value| key.target(Kind::Gateway, &item["ancestorRef"]);
            let is_foreign = |item: &Value| {
                let gateway = self.snapshot.objects.get(&gateway_of(item));
                let class = gateway.and_then(|found| classes.get(text(&found["spec"]["gatewayClassName"])));
                item["controllerName"] != CONTROLLER || matches!(class, Some(Class::OfAnotherRelease))
            };
            // Items keep their places, as the parents of a route do.
            let mut ancestors = items(&policy.object["status"]["ancestors"]).to_vec();
            ancestors.retain(|item| is_foreign(item) || problems.contains_key(&gateway_of(item)));
            for (gateway, problem) in problems {
                let place =
                    ancestors.iter().position(|item| !is_foreign(item) && gateway_of(item) == *gateway);
                let conditions = [
                    Condition::unless("Accepted", problem.as_ref().or(policy.tls.as_ref().err())),
                    Condition::unless("ResolvedRefs", policy.unresolved.as_ref()),
                ];
                let old = place.map_or(&Value::Null, |i| &ancestors[i]["conditions"]);
                let item = json!({
                    "ancestorRef": {
                        "group": GATEWAY_GROUP,
                        "kind": "Gateway",
                        "namespace": gateway.namespace,
                        "name": gateway.name,
                    },
                    "controllerName": CONTROLLER,
                    "conditions": statuses.conditions(policy.object, old, &conditions),
                });
                match place {
                    Some(i) => ancestors[i] = item,
                    None if ancestors.len() < ANCESTORS_MAX => ancestors.push(item),
                    None => {}
                }
            }
            statuses.set(key, policy.object, json!({ "ancestors": ancestors }));
        }
    }
}

/// The Services that a policy names, each with its `sectionName`.
fn targets(key: &Key, policy: &Value) -> Vec<(Key, String)> {
    let services =
        items(&policy["spec"]["targetRefs"]).iter().filter(|to| Kind::Service.is_named_by(to, Kind::Service));
    let one = |to: &Value| {
        (Key::new(Kind::Service, &key.namespace, text(&to["name"])), text(&to["sectionName"]).to_owned())
    };
    services.map(one).collect()
}

impl<'a> Policy<'a> {
    fn read(snapshot: &Snapshot, key: &Key, object: &'a Value) -> Self {
        let validation = &object["spec"]["validation"];
        let cas: Vec<_> =
            items(&validation["caCertificateRefs"]).iter().map(|to| ca(snapshot, key, to)).collect();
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

/// The PEM text that a reference of a policy names.
fn ca(snapshot: &Snapshot, policy: &Key, reference: &Value) -> Result<String, Problem> {
    if !Kind::ConfigMap.is_named_by(reference, Kind::ConfigMap) {
        return Err(Problem::new("InvalidKind", format!("the CA {} is not a ConfigMap", reference["name"])));
    }
    let key = Key::new(Kind::ConfigMap, &policy.namespace, text(&reference["name"]));
    let invalid = |why: &str| Problem::new("InvalidCACertificateRef", format!("{key}: {why}"));
    let found = snapshot.objects.get(&key).ok_or_else(|| invalid("it does not exist"))?;
    let pem = text(&found["data"][CA_KEY]).trim();
    // An empty `CA` would mean the system's.
    if pem.is_empty() || check(&json!({ "CA": pem, "SNI": "backend" })).is_err() {
        return Err(invalid(&format!("the key {CA_KEY} must consist of PEM certificates")));
    }
    Ok(format!("{pem}\n"))
}

fn tls(validation: &Value, cas: &str) -> Result<Value, String> {
    let well_known = &validation["wellKnownCACertificates"];
    if if cas.is_empty() { *well_known != "System" } else { !well_known.is_null() } {
        return Err("validation needs either caCertificateRefs or wellKnownCACertificates: System".to_owned());
    }
    let name = |item: &Value| match text(&item["type"]) {
        "Hostname" => Ok(text(&item["hostname"]).to_owned()),
        "URI" => Ok(text(&item["uri"]).to_owned()),
        other => Err(format!("subjectAltNames of type {other:?} are not supported")),
    };
    let names = items(&validation["subjectAltNames"]).iter().map(name).collect::<Result<Vec<_>, _>>()?;
    let tls = without_nulls(json!({ "CA": cas, "SNI": validation["hostname"], "SubjectAltNames": names }));
    check(&tls).map(|()| tls)
}

fn check(tls: &Value) -> Result<(), String> {
    let entry =
        json!({ "Kind": "http-route", "Name": "tls", "ExternalServices": [{ "Name": "tls", "TLS": tls }] });
    entries::read(&entry).map(drop).map_err(|refusal| refusal.to_string())
}
