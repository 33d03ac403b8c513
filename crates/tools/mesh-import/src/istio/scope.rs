//! The services and gateways that a policy applies to.

use super::{Converter, gateway::Coverage};
use crate::{
    budget::{Cost, ITEM_BYTES, LOOKUP_STEPS},
    cluster::matches,
    gateway_api,
    names::Name,
    object::{Field, Labels, Object},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Service(Name),
    /// A gateway, identified by its index in [`Converter::gateways`].
    Gateway(usize),
    Namespace(String),
    Mesh,
}

impl Target {
    pub fn service(&self) -> Option<&Name> {
        if let Self::Service(name) = self { Some(name) } else { None }
    }
}

/// Policies indexed by the service, gateway or namespace that they target. The flag is true only if a policy is known to apply to all of
/// the target's pods.
pub(super) struct Scoped<T>(BTreeMap<Target, Vec<(T, bool)>>);

impl<T: Clone> Scoped<T> {
    pub fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub fn insert(&mut self, scope: Vec<(Target, bool)>, item: &T) {
        for (target, whole) in scope {
            self.0.entry(target).or_default().push((item.clone(), whole));
        }
    }

    /// The policies attached directly to `target`, excluding those that it inherits from its namespace or the mesh.
    pub fn at(&self, target: &Target) -> &[(T, bool)] {
        self.0.get(target).map_or(&[], Vec::as_slice)
    }

    /// Returns the namespace-wide policies, followed by the mesh-wide policies.
    pub fn of_namespace(&self, namespace: &str) -> impl Iterator<Item = &(T, bool)> + use<'_, T> {
        self.at(&Target::Namespace(namespace.to_owned())).iter().chain(self.at(&Target::Mesh))
    }

    /// The policies that apply to `service`, from the narrowest scope to the widest.
    pub fn of_service(&self, service: &Name) -> impl Iterator<Item = &(T, bool)> + use<'_, T> {
        self.at(&Target::Service(service.clone())).iter().chain(self.of_namespace(&service.namespace))
    }

    /// Returns the policies attached to a gateway or to the whole mesh. A namespace-wide policy is included only if
    /// [`Converter::restriction_scope`] listed the gateway among its targets.
    pub fn of_gateway(&self, index: usize) -> impl Iterator<Item = &(T, bool)> + use<'_, T> {
        self.at(&Target::Gateway(index)).iter().chain(self.at(&Target::Mesh))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Target, &[(T, bool)])> {
        self.0.iter().map(|(target, items)| (target, items.as_slice()))
    }
}

/// The `targetRefs` of a policy, and its older `targetRef`.
pub(super) fn target_refs<'a>(spec: &Field<'a>) -> Vec<Field<'a>> {
    spec.get("targetRefs").items().into_iter().chain(spec.get("targetRef").present()).collect()
}

pub(super) fn app_label<'a>(selector: &Labels<'a>) -> Option<&'a str> {
    selector.get("app").or_else(|| selector.get("app.kubernetes.io/name")).copied()
}

pub(super) fn names_a_gateway(selector: &Labels<'_>) -> bool {
    let is_gateway = |value: &str| value.contains("ingress") || value.contains("gateway");
    selector.iter().any(|(key, value)| {
        key.ends_with("/gateway-name")
            || ((*key == "istio" || value.starts_with("istio-")) && is_gateway(value))
    })
}

impl<'a> Converter<'_, 'a> {
    /// The namespaces in which config entries are written for a mesh-wide policy.
    pub(super) fn namespaces(&self) -> BTreeSet<String> {
        if !self.cx.budget.spend(Cost::work(self.cx.namespaces.len() + self.services.len(), LOOKUP_STEPS)) {
            return BTreeSet::new();
        }
        let named = self.cx.namespaces.iter().copied().chain(["default"]);
        named
            .chain(self.services.iter().map(|service| service.namespace.as_str()))
            .map(str::to_owned)
            .collect()
    }

    /// Returns the known services to which any policy in `items` applies. Also charges the work budget for applying those policies to each
    /// service, namespace and gateway.
    pub(super) fn covered<T: Clone>(&self, items: &Scoped<T>) -> BTreeSet<Name> {
        let services = |(target, _): (&Target, _)| match target {
            Target::Service(service) => vec![service.clone()],
            Target::Gateway(_) => Vec::new(),
            Target::Namespace(namespace) => self.services_in(namespace),
            Target::Mesh => self.services.iter().cloned().collect(),
        };
        let covered: BTreeSet<Name> = items.iter().flat_map(services).collect();
        let count = |target: Target| items.at(&target).len();
        let own = |service: &Name| {
            count(Target::Service(service.clone())) + count(Target::Namespace(service.namespace.to_string()))
        };
        let wide = (covered.len() + self.cx.namespaces.len() + self.gateways.len()) * count(Target::Mesh);
        let visits = covered.iter().map(own).sum::<usize>() + wide;
        if self.cx.budget.spend(Cost::work(visits, LOOKUP_STEPS)) { covered } else { BTreeSet::new() }
    }

    /// Returns the targets of a policy with `selector.matchLabels` or `targetRefs`.
    pub(super) fn policy_scope(&mut self, object: &'a Object) -> Vec<(Target, bool)> {
        self.scope(&object.spec().get("selector"), "matchLabels")
    }

    /// Returns an object's targets, from its `targetRefs` or from the labels under `key` in its selector.
    pub(super) fn scope(&mut self, selector: &Field<'a>, key: &str) -> Vec<(Target, bool)> {
        let object = selector.object;
        if !object.work(self.gateways.len() + 1, LOOKUP_STEPS) {
            return Vec::new();
        }
        let namespace = Some(object.namespace.as_str()).filter(|namespace| *namespace != self.config.root);
        let wide = namespace.map_or(Target::Mesh, |namespace| Target::Namespace(namespace.to_owned()));
        let (labels, references) = (selector.get(key).labels(), target_refs(&object.spec()));
        let scope = if !references.is_empty() {
            let references = references.iter().take_while(|_| object.work(self.gateways.len(), 1));
            let targets = references.flat_map(|reference| self.referenced(reference, &wide));
            targets.take_while(|_| object.reserve(1, ITEM_BYTES)).collect()
        } else if labels.is_empty() {
            vec![(wide, selector.is_converted() && object.spec().get("targetRefs").is_converted())]
        } else {
            self.selected(selector, &labels, namespace, wide)
        };
        if !object.reserve(scope.len(), 4 * ITEM_BYTES) {
            return Vec::new();
        }
        for (target, _) in &scope {
            if let Target::Service(service) = target {
                self.services.insert(service.clone());
            }
        }
        scope
    }

    fn selected(
        &self,
        field: &Field<'a>,
        labels: &Labels<'a>,
        namespace: Option<&str>,
        wide: Target,
    ) -> Vec<(Target, bool)> {
        let cluster = self.cx.cluster;
        let services = cluster.selected(namespace, labels).into_iter();
        let mut out: Vec<_> =
            services.map(|found| (Target::Service(found.service), found.all_pods)).collect();
        let mut may_select_gateway = false;
        let gateways = self.gateways.iter().enumerate();
        for (index, gateway) in
            gateways.take_while(|(_, gateway)| field.object.work(gateway.workloads.len(), labels.len()))
        {
            match gateway.coverage(cluster, namespace, labels) {
                Coverage::None => continue,
                Coverage::Unknown if !matches(labels, &gateway.labels) => {}
                coverage => out.push((Target::Gateway(index), coverage == Coverage::All)),
            }
            may_select_gateway = true;
        }
        if names_a_gateway(labels) && !may_select_gateway {
            field.lost("it selects a gateway that is not in the input; import them together");
        }
        if names_a_gateway(labels) || !out.is_empty() {
            return out;
        }
        let Some(app) = app_label(labels) else {
            if cluster.matching_workloads(namespace, labels).is_empty()
                && !cluster.matching_workloads(namespace, &Labels::new()).is_empty()
            {
                field.lost("it selects none of the workloads in the input");
                return Vec::new();
            }
            field.differs("no Service in the input has these pods, so its restrictions apply to all services; add the Service");
            return vec![(wide, false)];
        };
        field.todo(format!("no Service in the input has these pods; the service is taken to be {app}"));
        let namespaces =
            namespace.map_or_else(|| self.namespaces(), |namespace| [namespace.to_owned()].into());
        let whole = labels.len() == 1;
        let target = |namespace: &String| {
            let service = Name::new(namespace, app);
            // If the input has a Service of this name, it is known to select different pods than the policy. Mark the match as partial, so
            // that the policy grants no access to that Service.
            let whole = whole && !cluster.services.contains_key(&service);
            (Target::Service(service), whole)
        };
        namespaces.iter().map(target).collect()
    }

    fn referenced(&self, reference: &Field<'a>, wide: &Target) -> Vec<(Target, bool)> {
        reference.get("group").skip();
        let name = gateway_api::referenced(reference);
        let of_gateway_api = |index: &usize| self.gateways[*index].origin.group == gateway_api::GROUP;
        let gateways = (0..self.gateways.len()).filter(of_gateway_api);
        let gateway = |index| (Target::Gateway(index), true);
        match reference.get("kind").word(&["Service", "ServiceEntry", "Gateway", "GatewayClass"]) {
            Some("Service" | "ServiceEntry") if name.name.contains('*') || name.name.is_empty() => {
                reference.malformed("a name").unwrap_or_else(|| vec![(wide.clone(), false)])
            }
            Some("Service") => vec![(Target::Service(name), true)],
            Some("ServiceEntry") => self
                .service_entry_names(&name)
                .into_iter()
                .map(|name| (Target::Service(name), true))
                .collect(),
            Some("GatewayClass") if name.name.contains("waypoint") => {
                reference.differs("there are no waypoints, so its restrictions apply to all services");
                vec![(Target::Mesh, false)]
            }
            Some("GatewayClass") => gateways.map(gateway).collect(),
            Some(_) => match self.cx.object(gateway_api::GROUP, "Gateway", &name) {
                Some(object) if !gateway_api::is_waypoint(object) => {
                    gateways.filter(|&index| self.gateways[index].name == name).map(gateway).collect()
                }
                None if !name.name.contains("waypoint") => {
                    reference.lost(format!("Gateway {name} is not in the input; import them together"));
                    Vec::new()
                }
                _ => self.waypoint_users(reference, &name, wide),
            },
            None => vec![(wide.clone(), false)],
        }
    }

    /// Returns the Services that use a waypoint, according to the Service's labels or its namespace's labels.
    fn waypoint_users(&self, reference: &Field<'a>, waypoint: &Name, wide: &Target) -> Vec<(Target, bool)> {
        let cluster = self.cx.cluster;
        let choice = |object: &'a Object, namespace: &str| {
            let labels = object.root().at("metadata.labels").labels();
            let namespace = labels.get("istio.io/use-waypoint-namespace").copied().unwrap_or(namespace);
            labels.get("istio.io/use-waypoint").map(|name| Name::new(namespace, name))
        };
        let users = cluster.services.iter().filter(|(name, service)| {
            let inherited = || choice(cluster.namespaces.get(name.namespace.as_str())?, &name.namespace);
            choice(service.object, &name.namespace).or_else(inherited).as_ref() == Some(waypoint)
        });
        let users: Vec<_> = users.map(|(name, _)| (Target::Service(name.clone()), true)).collect();
        if users.is_empty() {
            reference.differs(
                "no Service in the input uses this waypoint, so its restrictions apply to all services",
            );
            return vec![(wide.clone(), false)];
        }
        users
    }
}
