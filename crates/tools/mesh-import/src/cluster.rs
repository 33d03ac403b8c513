//! Indexes the Kubernetes objects that are not converted, but supply names, ports, service accounts and certificates.

use crate::{
    budget::{Budget, Cost, ITEM_BYTES, LOOKUP_STEPS},
    names::Name,
    object::{Field, Labels, Object},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The annotation that names the service of a ServiceAccount's pods.
const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";

pub(crate) struct Port {
    pub port: u32,
    /// The target port. `None` for a named port that no workload in the input defines.
    pub target: Option<u32>,
    /// `http`, `http2`, `grpc` or `tcp`, if `appProtocol` or the port's name says so.
    pub protocol: Option<&'static str>,
}

pub(crate) struct Service<'a> {
    pub object: &'a Object,
    pub selector: Labels<'a>,
    pub ports: Vec<Port>,
    /// Indexes into [`Cluster::workloads`].
    pub workloads: Vec<usize>,
}

/// A pod, or an object with a pod template.
pub(crate) struct Workload<'a> {
    pub object: &'a Object,
    /// The pod or its template, with `metadata` and `spec`.
    pub pod: Field<'a>,
    pub labels: Labels<'a>,
    pub account: &'a str,
    /// The Services that select the workload.
    pub services: Vec<Name>,
}

/// A Kubernetes Service with at least one pod that a workload selector matches.
#[derive(PartialEq, Debug)]
pub(crate) struct Selected {
    pub service: Name,
    /// False if the Service has, or may have, pods that the selector does not match.
    pub all_pods: bool,
}

/// An index of items by `(namespace, label key, label value)`. The namespace `None` covers all namespaces.
struct LabelIndex<'a, T>(HashMap<(Option<&'a str>, &'a str, &'a str), Vec<T>>);

impl<'a, T: Clone> LabelIndex<'a, T> {
    fn insert(&mut self, namespace: &'a str, labels: &Labels<'a>, item: &T) {
        // Also index every item under the empty label, so that an empty selector finds all items.
        for (key, value) in labels.iter().chain([(&"", &"")]) {
            for namespace in [None, Some(namespace)] {
                self.0.entry((namespace, *key, *value)).or_default().push(item.clone());
            }
        }
    }

    /// Returns candidates for a label selector: the items that have its least common label. The caller must check the other labels.
    fn candidates<'s>(&'s self, namespace: Option<&'s str>, labels: &Labels<'s>) -> &'s [T] {
        let index: &'s HashMap<(Option<&'s str>, &'s str, &'s str), Vec<T>> = &self.0;
        let list = |(key, value): (&&'s str, &&'s str)| {
            index.get(&(namespace, *key, *value)).map_or(&[][..], Vec::as_slice)
        };
        labels.iter().chain([(&"", &"")]).map(list).min_by_key(|list| list.len()).unwrap_or_default()
    }
}

pub(crate) fn matches(selector: &Labels<'_>, labels: &Labels<'_>) -> bool {
    selector.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// A Kubernetes label selector.
pub(crate) struct Selector<'a> {
    labels: Labels<'a>,
    /// The selector's `matchExpressions`, as `(key, operator, values)`.
    expressions: Vec<(&'a str, &'a str, Vec<&'a str>)>,
    is_understood: bool,
}

impl<'a> Selector<'a> {
    pub fn read(field: &Field<'a>) -> Option<Self> {
        let expression = |item: &Field<'a>| {
            let operator = item.get("operator").word(&["In", "NotIn", "Exists", "DoesNotExist"]);
            (
                item.get("key").str().unwrap_or_default(),
                operator.unwrap_or_default(),
                item.get("values").strings(),
            )
        };
        let expressions = field.get("matchExpressions").items().iter().map(expression).collect();
        let labels = field.get("matchLabels").labels();
        field.exists().then(|| Self { labels, expressions, is_understood: field.is_converted() })
    }

    /// The cost of evaluating the selector once, in steps of the import's work budget.
    pub fn weight(&self) -> usize {
        self.labels.len() + self.expressions.iter().map(|(.., values)| 1 + values.len()).sum::<usize>()
    }

    /// Whether the selector uses no label other than `key`.
    pub fn reads_only(&self, key: &str) -> bool {
        self.labels.keys().chain(self.expressions.iter().map(|(key, ..)| key)).all(|read| *read == key)
    }

    pub fn matches(&self, labels: &Labels<'_>) -> bool {
        let holds = |(key, operator, values): &(&str, &str, Vec<&str>)| match (*operator, labels.get(key)) {
            ("In", value) => value.is_some_and(|value| values.contains(value)),
            ("NotIn", value) => value.is_none_or(|value| !values.contains(value)),
            ("Exists", value) => value.is_some(),
            ("DoesNotExist", value) => value.is_none(),
            _ => false,
        };
        self.is_understood && matches(&self.labels, labels) && self.expressions.iter().all(holds)
    }
}

/// The protocol that an `appProtocol` or a port name such as `http-web` declares.
pub(crate) fn declared_protocol(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    match name.split('-').next().unwrap_or_default() {
        "http" | "kubernetes.io/ws" => Some("http"),
        "http2" | "kubernetes.io/h2c" => Some("http2"),
        "grpc" if name.starts_with("grpc-web") => Some("http2"),
        "grpc" => Some("grpc"),
        "tcp" | "tls" | "https" | "mongo" | "mysql" | "redis" | "kubernetes.io/wss" => Some("tcp"),
        _ => None,
    }
}

/// The Services, workloads, Secrets and Namespaces of the input. None of their fields is reported as lost.
pub(crate) struct Cluster<'a> {
    budget: &'a Budget,
    pub services: BTreeMap<Name, Service<'a>>,
    pub workloads: Vec<Workload<'a>>,
    pub namespaces: BTreeMap<&'a str, &'a Object>,
    secrets: HashMap<Name, &'a Object>,
    workloads_by_label: LabelIndex<'a, usize>,
    services_by_selector: LabelIndex<'a, Name>,
    /// Services without a workload in the input, indexed by the rarest label of their selector.
    bare_services: LabelIndex<'a, Name>,
    /// Services without a workload in the input, grouped by selector keys and indexed by every selector label.
    bare_by_keys: BTreeMap<Vec<&'a str>, LabelIndex<'a, Name>>,
    accounts: BTreeMap<Name, BTreeSet<Name>>,
    annotated_accounts: BTreeSet<Name>,
}

impl<'a> Cluster<'a> {
    pub fn new(objects: &'a [Object], budget: &'a Budget) -> Self {
        let mut cluster = Self {
            budget,
            services: BTreeMap::new(),
            workloads: Vec::new(),
            namespaces: BTreeMap::new(),
            secrets: HashMap::new(),
            workloads_by_label: LabelIndex(HashMap::new()),
            services_by_selector: LabelIndex(HashMap::new()),
            bare_services: LabelIndex(HashMap::new()),
            bare_by_keys: BTreeMap::new(),
            accounts: BTreeMap::new(),
            annotated_accounts: BTreeSet::new(),
        };
        let mut services = Vec::new();
        for object in objects {
            match (object.group.as_str(), object.kind.as_str()) {
                ("", "Service") => services.push(object),
                ("", "Secret") => _ = cluster.secrets.insert(object.id(), object),
                ("", "Namespace") => _ = cluster.namespaces.insert(&object.name, object),
                ("", "ServiceAccount") => {
                    let annotations = object.body.peek("metadata").and_then(|m| m.peek("annotations"));
                    if annotations.is_some_and(|all| all.peek(SERVICE_NAME).is_some()) {
                        cluster.annotated_accounts.insert(object.id());
                    }
                }
                ("", "Pod") => cluster.add_workload(object.root()),
                ("batch", "CronJob") => cluster.add_workload(object.spec().at("jobTemplate.spec.template")),
                ("", "ReplicationController")
                | ("apps" | "extensions", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet")
                | ("batch", "Job")
                | ("argoproj.io", "Rollout") => cluster.add_workload(object.spec().get("template")),
                _ => continue,
            }
            object.root().skip();
        }
        services.into_iter().for_each(|object| cluster.add_service(object));
        for (name, service) in cluster.services.iter().filter(|(_, service)| service.workloads.is_empty()) {
            let labels = service.selector.iter().map(|(key, value)| Labels::from([(*key, *value)]));
            if let Some(rarest) =
                labels.min_by_key(|label| cluster.services_by_selector.candidates(None, label).len())
            {
                cluster.bare_services.insert(&service.object.namespace, &rarest, name);
                let keys = service.selector.keys().copied().collect();
                let index = cluster.bare_by_keys.entry(keys).or_insert_with(|| LabelIndex(HashMap::new()));
                if service.object.reserve(service.selector.len() + 2, 4 * ITEM_BYTES) {
                    index.insert(&service.object.namespace, &service.selector, name);
                }
            }
        }
        cluster
    }

    fn add_workload(&mut self, pod: Field<'a>) {
        let (object, labels) = (pod.object, pod.at("metadata.labels").labels());
        let account = pod.at("spec.serviceAccountName").str().or_else(|| pod.at("spec.serviceAccount").str());
        if !object.reserve(labels.len() + 2, 3 * ITEM_BYTES) {
            return;
        }
        self.workloads_by_label.insert(&object.namespace, &labels, &self.workloads.len());
        let account = account.filter(|account| !account.is_empty()).unwrap_or("default");
        self.workloads.push(Workload { object, pod, labels, account, services: Vec::new() });
    }

    fn add_service(&mut self, object: &'a Object) {
        let (name, selector) = (object.id(), object.spec().get("selector").labels());
        if !object.reserve(selector.len() + 2, 4 * ITEM_BYTES) {
            return;
        }
        let mut workloads = Vec::new();
        if !selector.is_empty() {
            workloads = self.matching_workloads(Some(&object.namespace), &selector);
            self.services_by_selector.insert(&object.namespace, &selector, &name);
        }
        workloads.retain(|_| object.reserve(2, ITEM_BYTES));
        for &i in &workloads {
            let workload = &mut self.workloads[i];
            workload.services.push(name.clone());
            self.accounts
                .entry(Name::new(&object.namespace, workload.account))
                .or_default()
                .insert(name.clone());
        }
        let container_port = |wanted: &str| {
            let containers = workloads
                .iter()
                .take_while(|_| object.work(1, 1))
                .flat_map(|&i| self.workloads[i].pod.at("spec.containers").items());
            let mut ports = containers.flat_map(|container| container.get("ports").items());
            ports.find(|port| port.get("name").str() == Some(wanted))?.get("containerPort").u32()
        };
        let port = |field: &Field<'a>| {
            let (name, port) = (field.get("name").str().unwrap_or_default(), field.get("port").u32()?);
            let target = match field.get("targetPort").str() {
                Some(target) => target.parse().ok().or_else(|| container_port(target)),
                None => Some(port),
            };
            let protocol = declared_protocol(field.get("appProtocol").str().unwrap_or(name));
            Some(Port { port, target, protocol })
        };
        let ports = object.spec().get("ports").items().iter().filter_map(port).collect();
        self.services.insert(name, Service { object, selector, ports, workloads });
    }

    /// Charges the budget for comparing each item with a selector. Returns the items, or none if the budget is exhausted.
    fn charged<'i, T>(&self, items: &'i [T], selector: &Labels<'_>) -> &'i [T] {
        if self.budget.spend(Cost::work(items.len(), LOOKUP_STEPS + 2 * selector.len())) {
            items
        } else {
            &[]
        }
    }

    /// Indexes of the workloads with these labels, in one namespace or in all.
    pub fn matching_workloads(&self, namespace: Option<&str>, selector: &Labels<'_>) -> Vec<usize> {
        let candidates =
            self.charged(self.workloads_by_label.candidates(namespace, selector), selector).iter().copied();
        candidates.filter(|&i| matches(selector, &self.workloads[i].labels)).collect()
    }

    /// Returns the Services whose pods match `selector`, in one namespace or in all, sorted by name.
    ///
    /// If the input has no pods for a Service, it matches when its own selector is a superset or subset of `selector`.
    pub fn selected(&self, namespace: Option<&str>, selector: &Labels<'_>) -> Vec<Selected> {
        let workloads = self.matching_workloads(namespace, selector);
        let mut names: BTreeSet<&Name> =
            workloads.iter().flat_map(|&i| self.charged(&self.workloads[i].services, selector)).collect();
        let narrower = self.charged(self.services_by_selector.candidates(namespace, selector), selector);
        names.extend(narrower.iter().filter(|name| matches(selector, &self.services[*name].selector)));
        for (key, value) in selector {
            let wider = self.bare_services.candidates(namespace, &Labels::from([(*key, *value)]));
            names.extend(
                self.charged(wider, selector)
                    .iter()
                    .filter(|name| matches(&self.services[*name].selector, selector)),
            );
        }
        let selected = |name: &Name| {
            let service = &self.services[name];
            let all_known = self
                .charged(&service.workloads, selector)
                .iter()
                .all(|&i| matches(selector, &self.workloads[i].labels));
            let all_pods =
                matches(selector, &service.selector) || (all_known && !service.workloads.is_empty());
            Selected { service: name.clone(), all_pods }
        };
        names.into_iter().map(selected).collect()
    }

    /// Returns the Services whose pods might match `selector`. These are the Services with no workload in the input whose own selector does
    /// not contradict it.
    pub fn undecided(&self, namespace: Option<&str>, selector: &Labels<'_>) -> Vec<Name> {
        let mut out = Vec::new();
        for (keys, index) in &self.bare_by_keys {
            let shared =
                self.charged(keys, selector).iter().filter_map(|key| Some((*key, *selector.get(key)?)));
            let shared: Labels<'_> = shared.collect();
            let candidates = self.charged(index.candidates(namespace, &shared), selector).iter();
            out.extend(candidates.filter(|name| matches(&shared, &self.services[*name].selector)).cloned());
        }
        out
    }

    /// Whether the input has a workload in a namespace.
    pub fn has_workloads(&self, namespace: &str) -> bool {
        !self.workloads_by_label.candidates(Some(namespace), &Labels::new()).is_empty()
    }

    /// The Services whose pods run with a service account.
    pub fn account_services(&self, account: &Name) -> impl Iterator<Item = &Name> {
        self.accounts.get(account).into_iter().flatten()
    }

    /// Returns advice for service accounts whose pods would log in under a name other than their Service's.
    pub fn account_advice(&self) -> impl Iterator<Item = String> {
        let open = self.accounts.iter().filter(|(account, _)| !self.annotated_accounts.contains(account));
        open.filter(|(account, services)| !services.contains(account)).filter_map(|(account, services)| {
            let Name { namespace, name } = account;
            Some(match services.len() {
                1 => format!(
                    "with ACLs, run: kubectl annotate serviceaccount -n {namespace} {name} {SERVICE_NAME}={}",
                    services.first()?.name
                ),
                n => format!(
                    "with ACLs, each of the {n} Services that share the account {account} needs its own"
                ),
            })
        })
    }

    /// Resolves `x`, `x.ns`, `x.ns.svc` or `x.ns.svc.cluster.local` in `namespace`; `None` for other hosts and wildcards. `x.ns`
    /// could be a public name, so it resolves only if `is_namespace` accepts `ns`.
    pub fn host(host: &str, namespace: &str, is_namespace: impl Fn(&str) -> bool) -> Option<Name> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        match host.split('.').collect::<Vec<_>>()[..] {
            [""] => None,
            _ if host.contains('*') => None,
            [name] => Some(Name::new(namespace, name)),
            [name, namespace] if is_namespace(namespace) => Some(Name::new(namespace, name)),
            [name, namespace, "svc"] | [name, namespace, "svc", "cluster", "local"] => {
                Some(Name::new(namespace, name))
            }
            _ => None,
        }
    }

    /// The decoded value of `key` in a Secret. It must never appear in the import report.
    pub fn secret(&self, name: &Name, key: &str) -> Option<String> {
        let body = &self.secrets.get(name)?.body;
        if let Some(text) = body.peek("stringData").and_then(|data| data.peek(key)?.text()) {
            return Some(text.to_owned());
        }
        let encoded: String = body.peek("data")?.peek(key)?.text()?.split_whitespace().collect();
        String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
    }
}
