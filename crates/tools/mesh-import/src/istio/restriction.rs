//! Determines which services and gateways a restricting policy applies to. To fail closed, it includes every one that the input does not
//! rule out.

use super::{
    Converter,
    gateway::Coverage,
    scope::{Target, app_label, names_a_gateway, target_refs},
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    names::Name,
    object::{Field, Labels, Object},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
};

impl<'a> Converter<'_, 'a> {
    /// Records the services that routes reference but the input does not define. Call it before reading policies, which add guessed service
    /// names.
    pub(super) fn note_unlisted_services(&mut self) {
        let external: BTreeSet<_> = self.hosts.values().filter_map(|host| host.service.as_ref()).collect();
        let named = self.services.iter().chain(&self.reached_whole);
        let unlisted =
            named.filter(|name| !self.cx.cluster.services.contains_key(name) && !external.contains(name));
        self.unlisted = unlisted.cloned().collect();
    }

    /// Returns [`Self::scope`] plus [`Self::further_targets`].
    pub(super) fn restriction_scope(&mut self, selector: &Field<'a>, key: &str) -> Vec<(Target, bool)> {
        let mut scope = self.scope(selector, key);
        scope.extend(self.further_targets(selector, key, &scope));
        scope
    }

    /// Returns the gateways and services that are not in `scope` but might match the policy's selector. To fail closed, a policy that
    /// restricts access must cover them too.
    pub(super) fn further_targets(
        &self,
        selector: &Field<'a>,
        key: &str,
        scope: &[(Target, bool)],
    ) -> Vec<(Target, bool)> {
        let mut out = self.further_gateways(selector, key, scope);
        out.extend(self.further_services(selector, key, scope));
        out
    }

    /// Returns the namespace that a policy applies to. `None` for a mesh-wide policy in the root namespace.
    fn confinement(&self, policy: &'a Object) -> Option<&'a str> {
        Some(policy.namespace.as_str()).filter(|namespace| *namespace != self.config.root)
    }

    /// Returns the gateways outside `scope` that a policy must also cover if it restricts access. These are the gateways in a namespace
    /// that the policy covers, and those whose unknown pods might match its selector.
    fn further_gateways(
        &self,
        selector: &Field<'a>,
        key: &str,
        scope: &[(Target, bool)],
    ) -> Vec<(Target, bool)> {
        let (object, labels) = (selector.object, selector.get(key).labels());
        let (cluster, namespace) = (self.cx.cluster, self.confinement(object));
        let known: BTreeMap<&Target, bool> = scope.iter().map(|(target, whole)| (target, *whole)).collect();
        let mut out = Vec::new();
        if known.contains_key(&Target::Mesh) {
            return out;
        }
        let wide = namespace.and_then(|namespace| known.get(&Target::Namespace(namespace.to_owned())));
        let is_attached = !target_refs(&object.spec()).is_empty();
        for (index, gateway) in self.gateways.iter().enumerate() {
            if !object.work(1 + gateway.workloads.len(), LOOKUP_STEPS) {
                break;
            }
            let (name, is_new) = (&gateway.name, !known.contains_key(&Target::Gateway(index)));
            let whole = match (gateway.coverage(cluster, namespace, &labels), wide) {
                (Coverage::All, Some(whole)) => *whole,
                (Coverage::Part, Some(_)) => false,
                (Coverage::Unknown, _)
                    if !is_attached && !self.names_an_application(namespace, &labels, &gateway.labels) =>
                {
                    if gateway.is_default_installation()
                        && !names_a_gateway(&labels)
                        && namespace.is_some_and(|namespace| cluster.has_workloads(namespace))
                    {
                        let root = &self.config.root;
                        object.spec().differs(format!("the pods of {name} are not in the input; they are taken to run in {root}, where it does not apply"));
                        continue;
                    }
                    object.spec().differs(format!("the pods of {name} are not in the input and it may cover them, so its restrictions apply there"));
                    false
                }
                _ => continue,
            };
            if is_new && object.reserve(1, 4 * ITEM_BYTES) {
                out.push((Target::Gateway(index), whole));
            }
        }
        out
    }

    /// Returns the services that are not in `scope` but might match the policy's selector. A match cannot be ruled out if their pods are
    /// not in the input.
    pub(super) fn further_services(
        &self,
        selector: &Field<'a>,
        key: &str,
        scope: &[(Target, bool)],
    ) -> Vec<(Target, bool)> {
        let (object, labels) = (selector.object, selector.get(key).labels());
        let is_wide = scope.iter().any(|(target, _)| matches!(target, Target::Namespace(_) | Target::Mesh));
        if is_wide || labels.is_empty() || names_a_gateway(&labels) || !target_refs(&object.spec()).is_empty()
        {
            return Vec::new();
        }
        let known: BTreeSet<_> = scope.iter().filter_map(|(target, _)| target.service()).collect();
        let namespace = self.confinement(object);
        let mut names = self.cx.cluster.undecided(namespace, &labels);
        names.extend(self.unlisted_for(namespace, &labels, selector));
        names.retain(|name| !known.contains(name) && object.reserve(1, 4 * ITEM_BYTES));
        if let Some(name) = names.first() {
            selector.differs(format!("its restrictions also apply to services whose pods are not in the input and may have these labels, such as {name}"));
        }
        names.into_iter().map(|name| (Target::Service(name), false)).collect()
    }

    /// Returns the services that `labels` may select, among those that routes reference but the input does not define. An application label
    /// selects only the service of that name.
    fn unlisted_for(&self, namespace: Option<&str>, labels: &Labels<'_>, field: &Field<'a>) -> Vec<Name> {
        let app = app_label(labels);
        if let Some((namespace, app)) = namespace.zip(app) {
            return self.unlisted.get(&Name::new(namespace, app)).cloned().into_iter().collect();
        }
        let first = namespace.map_or(Unbounded, |namespace| Included(Name::new(namespace, "")));
        let from = self.unlisted.range((first, Unbounded));
        from.take_while(|name| namespace.is_none_or(|own| name.namespace == own) && field.object.work(1, 1))
            .filter(|name| app.is_none_or(|app| name.name == app))
            .cloned()
            .collect()
    }

    /// Whether a selector's application label names a workload, Service or route destination other than the gateway.
    fn names_an_application(
        &self,
        namespace: Option<&str>,
        labels: &Labels<'a>,
        gateway: &Labels<'a>,
    ) -> bool {
        let Some(app) = app_label(labels).filter(|_| !names_a_gateway(labels)) else { return false };
        let cluster = self.cx.cluster;
        let only_app: Labels<'_> =
            labels.iter().map(|(key, value)| (*key, *value)).filter(|(_, value)| *value == app).collect();
        let is_other = |service: &Name| {
            !cluster.services[service].selector.iter().any(|(key, value)| gateway.get(key) == Some(value))
        };
        !gateway.values().any(|value| *value == app)
            && (namespace.is_some_and(|namespace| self.unlisted.contains(&Name::new(namespace, app)))
                || !cluster.matching_workloads(namespace, &only_app).is_empty()
                || cluster.selected(namespace, &only_app).iter().any(|found| is_other(&found.service)))
    }
}
