//! How Kubernetes adds up the requests and limits of a pod, and derives its QoS class.

use super::values::{Quantity, Resources};
use k8s_openapi::{
    api::core::v1::{Container, PodSpec, ResourceRequirements},
    apimachinery::pkg::api::resource,
};
use std::collections::BTreeMap;

/// The resources that determine the QoS class, and that a quota can require on every container.
pub(super) const COMPUTE: [&str; 2] = ["cpu", "memory"];
/// Thousandths of a core or byte, the precision at which admission compares quantities.
pub(super) type Milli = u128;
pub(super) const MEBIBYTE: Milli = 1000 << 20;
pub(super) type Quantities = Option<BTreeMap<String, resource::Quantity>>;

pub(super) fn amount(quantities: &Quantities, name: &str) -> Option<Milli> {
    let units = Quantity(quantities.as_ref()?.get(name)?.0.clone()).amount()?;
    // The cast saturates at 64 bits, so later sums and products cannot overflow the wider `Milli`.
    Some(Milli::from((units * 1000.0).round() as u64))
}

/// Formats an amount as a Kubernetes quantity.
pub(super) fn display(amount: Milli) -> String {
    let units = [(MEBIBYTE << 10, "Gi"), (MEBIBYTE, "Mi"), (1000, "")];
    let unit = units.into_iter().find(|(unit, _)| amount.max(1000) >= *unit && amount.is_multiple_of(*unit));
    let (unit, suffix) = unit.unwrap_or((1, "m"));
    format!("{}{suffix}", amount / unit)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) request: Option<Milli>,
    pub(super) limit: Option<Milli>,
}

impl Usage {
    /// Returns a container's usage. The request defaults to the limit.
    pub(super) fn of(resources: Option<&ResourceRequirements>, name: &str) -> Self {
        let written = Self::written(resources, name);
        Self { request: written.request.or(written.limit), ..written }
    }

    pub(super) fn written(resources: Option<&ResourceRequirements>, name: &str) -> Self {
        resources.map_or_else(Self::default, |resources| Self {
            request: amount(&resources.requests, name),
            limit: amount(&resources.limits, name),
        })
    }

    /// Returns the peak usage of the pod's containers that run concurrently.
    pub(super) fn of_containers(spec: &PodSpec, name: &str) -> Self {
        let own = |container: &Container| Self::of(container.resources.as_ref(), name);
        let mut running = Self::default();
        let mut peak = Self::default();
        for container in spec.init_containers.iter().flatten() {
            let together = running.plus(own(container));
            peak = peak.max(together);
            if is_restartable(container) {
                running = together;
            }
        }
        spec.containers.iter().map(own).fold(running, Self::plus).max(peak)
    }

    /// Returns a pod's usage. Pod-level `resources` take precedence over the containers'.
    pub(super) fn of_pod(spec: &PodSpec, name: &str) -> Self {
        Self::written(spec.resources.as_ref(), name).or(Self::of_containers(spec, name))
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self { request: self.request.or(other.request), limit: self.limit.or(other.limit) }
    }

    fn plus(self, other: Self) -> Self {
        let sum = |a: Option<Milli>, b: Option<Milli>| a.into_iter().chain(b).reduce(|a, b| a + b);
        Self { request: sum(self.request, other.request), limit: sum(self.limit, other.limit) }
    }

    fn max(self, other: Self) -> Self {
        Self { request: self.request.max(other.request), limit: self.limit.max(other.limit) }
    }

    /// Writes the request and limit of the resource `name`. An amount that is unchanged keeps its original notation.
    pub(super) fn write(self, name: &str, resources: &mut ResourceRequirements) {
        for (new, list) in [(self.request, &mut resources.requests), (self.limit, &mut resources.limits)] {
            if let Some(new) = new.filter(|new| amount(list, name) != Some(*new)) {
                list.get_or_insert_default().insert(name.to_owned(), resource::Quantity(display(new)));
            }
        }
    }
}

impl From<&Resources> for ResourceRequirements {
    fn from(resources: &Resources) -> Self {
        let convert = |all: &BTreeMap<String, Quantity>| {
            let entries =
                all.iter().map(|(name, quantity)| (name.clone(), resource::Quantity(quantity.0.clone())));
            (!all.is_empty()).then(|| entries.collect())
        };
        Self { requests: convert(&resources.requests), limits: convert(&resources.limits), claims: None }
    }
}

/// A pod's quality of service class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Qos {
    BestEffort,
    Burstable,
    Guaranteed,
}

impl Qos {
    pub(crate) fn of(spec: &PodSpec) -> Self {
        let all = match has_pod_resources(spec) {
            true => vec![spec.resources.as_ref()],
            false => containers(spec).map(|container| container.resources.as_ref()).collect(),
        };
        let mut usages = all.iter().flat_map(|resources| COMPUTE.map(|name| Usage::of(*resources, name)));
        if usages.clone().all(|usage| usage.request.max(usage.limit) <= Some(0)) {
            Self::BestEffort
        } else if usages.all(|usage| usage.limit > Some(0) && usage.request == usage.limit) {
            Self::Guaranteed
        } else {
            Self::Burstable
        }
    }
}

/// Whether the pod sets pod-level requests or limits.
pub(super) fn has_pod_resources(spec: &PodSpec) -> bool {
    COMPUTE.iter().any(|name| Usage::written(spec.resources.as_ref(), name) != Usage::default())
}

/// The init containers, then the other containers.
pub(super) fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

pub(super) fn containers_mut(spec: &mut PodSpec) -> impl Iterator<Item = &mut Container> {
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers)
}

/// Whether an init container is a native sidecar, which keeps running alongside later containers.
pub(crate) fn is_restartable(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}
