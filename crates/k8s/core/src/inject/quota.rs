//! Models how the API server applies a namespace's LimitRanges and ResourceQuotas to a pod.

use super::resources::{
    COMPUTE, Milli, Qos, Usage, amount, containers, containers_mut, display, has_pod_resources,
};
use k8s_openapi::api::core::v1::{LimitRange, LimitRangeItem, PodAffinityTerm, PodSpec, ResourceQuota};
use std::collections::BTreeMap;

/// The ResourceQuotas and LimitRanges of a namespace.
#[derive(Clone, Debug, Default)]
pub struct Quotas {
    /// The namespace's ResourceQuotas.
    pub quotas: Vec<ResourceQuota>,
    /// The namespace's LimitRanges, whose defaults the API server also applies to injected containers.
    pub ranges: Vec<LimitRange>,
}

/// The combined bounds of all LimitRanges for one resource.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bounds {
    pub(super) default: Usage,
    pub(super) min: Option<Milli>,
    pub(super) max: Option<Milli>,
    /// The maximum ratio of limit to request.
    pub(super) ratio: Option<Milli>,
}

impl Bounds {
    fn narrow(&mut self, item: &LimitRangeItem, name: &str) {
        let min = amount(&item.min, name);
        let max = amount(&item.max, name);
        // Derive missing defaults as the API server does when it stores a LimitRange.
        let limit = amount(&item.default, name).or(max);
        let request = amount(&item.default_request, name).or(limit).or(min);
        let ratio = amount(&item.max_limit_request_ratio, name).filter(|ratio| *ratio > 0);
        self.default = self.default.or(Usage { request, limit });
        self.min = self.min.max(min);
        self.max = self.max.into_iter().chain(max).min();
        self.ratio = self.ratio.into_iter().chain(ratio).min();
    }

    pub(super) fn violation(&self, Usage { request, limit }: Usage) -> Option<String> {
        let is_below = |min: &Milli| request < Some(*min) || limit.is_some_and(|limit| limit < *min);
        let is_above = |max: &Milli| limit.is_none() || limit.max(request) > Some(*max);
        let is_spread = |ratio: &Milli| {
            request
                .zip(limit)
                .is_none_or(|(request, limit)| limit == 0 || limit * 1000 > request.saturating_mul(*ratio))
        };
        let broken = [
            ("min", self.min.filter(is_below)),
            ("max", self.max.filter(is_above)),
            ("maxLimitRequestRatio", self.ratio.filter(is_spread)),
        ];
        broken.into_iter().find_map(|(field, bound)| Some(format!("{field} of {}", display(bound?))))
    }
}

impl Quotas {
    /// The LimitRange bounds for the limit type `kind` (`Container` or `Pod`), by resource name.
    pub(super) fn bounds(&self, kind: &str) -> BTreeMap<&str, Bounds> {
        let items = self.ranges.iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
        let mut bounds = BTreeMap::<&str, Bounds>::new();
        for item in items.filter(|item| item.type_ == kind) {
            let lists =
                [&item.min, &item.max, &item.default, &item.default_request, &item.max_limit_request_ratio];
            for name in lists.into_iter().flatten().flat_map(BTreeMap::keys) {
                bounds.entry(name).or_default().narrow(item, name);
            }
        }
        bounds
    }

    /// Applies the default requests and limits, as the API server would.
    pub fn apply_defaults(&self, spec: &mut PodSpec) {
        for name in COMPUTE {
            let of_containers = Usage::of_containers(spec, name).request;
            if let Some(resources) = spec.resources.as_mut().filter(|resources| resources.limits.is_some()) {
                let own = Usage::written(Some(resources), name);
                Usage { request: own.request.or(of_containers).or(own.limit), ..own }.write(name, resources);
            }
        }
        for (name, bounds) in self.bounds("Container") {
            for container in containers_mut(spec) {
                let usage = Usage::of(container.resources.as_ref(), name).or(bounds.default);
                usage.write(name, container.resources.get_or_insert_default());
            }
        }
    }

    /// Returns whether the quotas require every container to set a request for the resource, and whether they require a limit.
    pub(super) fn demands(&self, spec: &PodSpec, name: &str) -> (bool, bool) {
        let counts = |key: &str| {
            let mut quotas = self.covering(spec).flat_map(|quota| &quota.spec);
            !has_pod_resources(spec) && quotas.any(|quota| amount(&quota.hard, key).is_some())
        };
        (counts(name) || counts(&format!("requests.{name}")), counts(&format!("limits.{name}")))
    }

    /// Returns why the API server would reject the pod. Defaults must already be applied to `spec`.
    pub(super) fn violation(&self, spec: &PodSpec) -> Option<String> {
        let of_compute = COMPUTE.iter().find_map(|name| self.compute_violation(spec, name));
        of_compute
            .or_else(|| self.range_violation(spec))
            .or_else(|| self.covering(spec).find_map(|quota| exceeded(quota, spec)))
    }

    fn compute_violation(&self, spec: &PodSpec, name: &str) -> Option<String> {
        let exceeds = |used: Option<Milli>, bound: Option<Milli>| bound.is_some() && used > bound;
        let (needs_request, needs_limit) = self.demands(spec, name);
        for container in containers(spec) {
            let Usage { request, limit } = Usage::of(container.resources.as_ref(), name);
            if exceeds(request, limit) {
                return Some(format!("container {} requests more {name} than its limit", container.name));
            }
            if (needs_request && request.is_none()) || (needs_limit && limit.is_none()) {
                return Some(format!(
                    "a ResourceQuota counts {name}, which container {} does not set",
                    container.name
                ));
            }
        }
        let of_pod = Usage::written(spec.resources.as_ref(), name);
        let mut limits =
            spec.containers.iter().map(|container| Usage::of(container.resources.as_ref(), name).limit);
        let is_too_small = exceeds(Usage::of_containers(spec, name).request, of_pod.request)
            || limits.any(|limit| exceeds(limit, of_pod.limit));
        is_too_small.then(|| format!("its containers need more {name} than its spec.resources allow"))
    }

    fn range_violation(&self, spec: &PodSpec) -> Option<String> {
        for (name, bounds) in self.bounds("Container") {
            for container in containers(spec) {
                if let Some(bound) = bounds.violation(Usage::of(container.resources.as_ref(), name)) {
                    return Some(format!(
                        "the {name} of container {} breaks a LimitRange's {bound}",
                        container.name
                    ));
                }
            }
        }
        self.bounds("Pod").into_iter().find_map(|(name, bounds)| {
            let bound = bounds.violation(Usage::of_pod(spec, name))?;
            Some(format!("its total {name} breaks a LimitRange's {bound}"))
        })
    }

    /// The quotas whose scopes all match the pod.
    fn covering(&self, pod: &PodSpec) -> impl Iterator<Item = &ResourceQuota> {
        self.quotas.iter().filter(|quota| {
            let Some(spec) = &quota.spec else { return false };
            let mut expressions =
                spec.scope_selector.iter().flat_map(|selector| &selector.match_expressions).flatten();
            spec.scopes.iter().flatten().all(|scope| is_in_scope(pod, scope, "Exists", &[]))
                && expressions.all(|one| {
                    is_in_scope(
                        pod,
                        &one.scope_name,
                        &one.operator,
                        one.values.as_deref().unwrap_or_default(),
                    )
                })
        })
    }
}

/// Describes the first hard limit of the quota that the pod would exceed.
fn exceeded(quota: &ResourceQuota, spec: &PodSpec) -> Option<String> {
    let hard = &quota.spec.as_ref()?.hard;
    hard.as_ref()?.keys().find_map(|key| {
        let needed = charge(spec, key)?;
        let used = quota.status.as_ref().and_then(|status| amount(&status.used, key));
        let left = amount(hard, key)?.saturating_sub(used.unwrap_or(0));
        let name = quota.metadata.name.as_deref().unwrap_or_default();
        (needed > left).then(|| {
            format!(
                "it needs {} of {key}, and ResourceQuota {name} has {} left",
                display(needed),
                display(left)
            )
        })
    })
}

/// Returns the pod's usage of the quota resource `key`.
fn charge(spec: &PodSpec, key: &str) -> Option<Milli> {
    let (name, own) = match key.split_once('.').unwrap_or(("requests", key)) {
        (_, "pods" | "count/pods") => return Some(1000),
        ("requests", name) => (name, Usage::of_pod(spec, name).request?),
        ("limits", name) => (name, Usage::of_pod(spec, name).limit?),
        _ => return None,
    };
    Some(own + amount(&spec.overhead, name).unwrap_or(0))
}

fn is_in_scope(spec: &PodSpec, scope: &str, operator: &str, values: &[String]) -> bool {
    let class = spec.priority_class_name.as_ref().filter(|class| !class.is_empty());
    match (scope, operator) {
        ("Terminating", _) => spec.active_deadline_seconds.is_some(),
        ("NotTerminating", _) => spec.active_deadline_seconds.is_none(),
        ("BestEffort", _) => Qos::of(spec) == Qos::BestEffort,
        ("NotBestEffort", _) => Qos::of(spec) != Qos::BestEffort,
        ("PriorityClass", "In") => class.is_some_and(|class| values.contains(class)),
        ("PriorityClass", "NotIn") => class.is_none_or(|class| !values.contains(class)),
        ("PriorityClass", "DoesNotExist") => class.is_none(),
        ("PriorityClass", _) => class.is_some(),
        ("CrossNamespacePodAffinity", _) => affinity_terms(spec).iter().any(|term| {
            term.namespace_selector.is_some()
                || term.namespaces.as_ref().is_some_and(|names| !names.is_empty())
        }),
        // Assume that an unknown scope matches: satisfying an inapplicable quota is safer than violating an applicable one.
        _ => true,
    }
}

fn affinity_terms(spec: &PodSpec) -> Vec<&PodAffinityTerm> {
    let Some(affinity) = &spec.affinity else { return Vec::new() };
    let near = affinity.pod_affinity.iter().map(|rules| {
        (
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let apart = affinity.pod_anti_affinity.iter().map(|rules| {
        (
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let mut terms = Vec::new();
    for (required, preferred) in near.chain(apart) {
        terms.extend(required.iter().flatten());
        terms.extend(preferred.iter().flatten().map(|weighted| &weighted.pod_affinity_term));
    }
    terms
}
