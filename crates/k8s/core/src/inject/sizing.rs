//! Chooses requests and limits for the injected containers so that the pod is still admitted and keeps its QoS class.
//!
//! Higher requests could make the pod unschedulable. Requests therefore exceed the configured values only if the API server would reject
//! the pod with those values.

use super::{
    insertion::Insertion,
    quota::{Bounds, Quotas},
    reader::Reader,
    resources::{COMPUTE, MEBIBYTE, Milli, Qos, Usage, containers},
    values::{Quantity, Resources, Values},
};
use crate::{annotations::Invalid, sidecar::INIT};
use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};

/// The resources of the init container and of each sidecar.
#[derive(Clone)]
struct Sizes {
    init: ResourceRequirements,
    sidecar: ResourceRequirements,
}

impl Sizes {
    /// Gives the init container the sidecar's resources. This adds nothing to the pod's totals, because the two never run at the same time.
    fn equal(sidecar: ResourceRequirements) -> Self {
        Self { init: sidecar.clone(), sidecar }
    }

    fn apply(&self, insertions: &mut [Insertion]) {
        for container in insertions.iter_mut().flat_map(|insertion| &mut insertion.containers) {
            let resources = if container.name == INIT { &self.init } else { &self.sidecar };
            container.resources = Some(resources.clone());
        }
    }
}

/// Sets the resources of the injected containers. If these resources will make the API server reject the pod, returns the reason.
pub(super) fn size(
    reader: &Reader<'_>,
    values: &Values,
    insertions: &mut [Insertion],
) -> Result<Option<String>, Invalid> {
    let unknown = Quotas::default();
    let quotas = reader.target.quotas.unwrap_or(&unknown);
    let mut own = reader.spec.clone();
    quotas.apply_defaults(&mut own);
    let class = Qos::of(&own);
    let namespace = Namespace { quotas, own: &own };

    let wanted = with_annotations(reader, values.sidecar_proxy.resources.clone())?;
    let configured = Sizes {
        init: namespace.fit((&values.init_container.resources).into()),
        sidecar: namespace.fit(wanted.clone()),
    };
    let mut candidates = vec![(&wanted, configured.clone()), (&wanted, Sizes::equal(configured.sidecar))];
    let guaranteed = with_annotations(reader, values.sidecar_proxy.for_guaranteed_pods())?;
    if class == Qos::Guaranteed {
        candidates.push((&guaranteed, Sizes::equal(namespace.fit(guaranteed.clone()))));
    }
    // Prefer sizes that fit the quotas, then sizes that keep the QoS class. The sort is stable, so the configured sizes win a tie.
    candidates.sort_by_cached_key(|(_, sizes)| {
        let injected = namespace.inject(sizes, insertions);
        (quotas.violation(&injected).is_some(), Qos::of(&injected) != class)
    });
    let (wanted, chosen) = &candidates[0];
    chosen.apply(insertions);

    warn_if_changed(reader, wanted, &chosen.sidecar);
    let injected = namespace.inject(chosen, insertions);
    if class == Qos::BestEffort && Qos::of(&injected) != class {
        reader.warn(
            "the requests of the injected containers change the pod's QoS class from BestEffort to Burstable",
        );
    }
    let violation = quotas.violation(&injected).filter(|_| quotas.violation(&own).is_none());
    Ok(violation.map(|cause| {
        format!("with its sidecar, Kubernetes refuses the pod: {cause}; change that bound, or the sidecar's resources")
    }))
}

/// The quotas and LimitRanges of a namespace, as they apply to one pod.
struct Namespace<'a> {
    quotas: &'a Quotas,
    /// The pod spec before injection, with LimitRange defaults applied.
    own: &'a PodSpec,
}

impl Namespace<'_> {
    /// Returns the pod spec with the injected containers at `sizes`, as the API server would see it during validation.
    fn inject(&self, sizes: &Sizes, insertions: &[Insertion]) -> PodSpec {
        let mut insertions = insertions.to_vec();
        sizes.apply(&mut insertions);
        let mut spec = self.own.clone();
        for insertion in insertions {
            insertion.apply(&mut spec);
        }
        self.quotas.apply_defaults(&mut spec);
        spec
    }

    /// Adds the requests and limits that quotas require, and clamps them to the LimitRanges.
    fn fit(&self, mut resources: ResourceRequirements) -> ResourceRequirements {
        let mut all = self.quotas.bounds("Container");
        for name in COMPUTE {
            all.entry(name).or_default();
        }
        for (name, bounds) in all {
            let defaulted = Usage::of(Some(&resources), name).or(bounds.default);
            let fitted = clamp(self.complete(defaulted, name), &bounds, name);
            if fitted != defaulted {
                fitted.write(name, &mut resources);
            }
        }
        resources
    }

    fn complete(&self, mut usage: Usage, name: &str) -> Usage {
        if !COMPUTE.contains(&name) {
            return usage;
        }
        let (request, limit) = fallback(name);
        let (needs_request, needs_limit) = self.quotas.demands(self.own, name);
        // Skip a quota requirement that the application containers already violate, because the pod is rejected anyway.
        let own = || containers(self.own).map(|container| Usage::of(container.resources.as_ref(), name));
        let needs_request = needs_request && own().all(|usage| usage.request.is_some());
        let needs_limit = needs_limit && own().all(|usage| usage.limit.is_some());
        if needs_request || needs_limit {
            usage.request.get_or_insert(request);
        }
        if needs_limit {
            usage.limit = usage.limit.or(usage.request.max(Some(limit)));
        }
        usage
    }
}

/// Returns the fallback request and limit of the resource `name`, for use when an injected container must set them.
fn fallback(name: &str) -> (Milli, Milli) {
    if name == "cpu" { (50, 500) } else { (64 * MEBIBYTE, 256 * MEBIBYTE) }
}

/// Clamps the usage to the bounds. A maximum ratio is met by raising the request, because a lower limit could kill the proxy.
fn clamp(usage: Usage, bounds: &Bounds, name: &str) -> Usage {
    let within = |amount: Milli| amount.max(bounds.min.unwrap_or(0)).min(bounds.max.unwrap_or(Milli::MAX));
    let request = usage.request.map(within);
    let limit = match bounds.ratio {
        Some(_) => usage.limit.filter(|limit| *limit > 0).or(Some(fallback(name).1)),
        None => usage.limit,
    };
    let limit = limit.map(|limit| within(limit.max(request.unwrap_or(0))));
    let clamped = Usage { request, limit };
    match limit.zip(bounds.ratio) {
        Some((limit, ratio)) if bounds.violation(clamped).is_some() => {
            let step = if name == "cpu" { 1 } else { MEBIBYTE };
            let least = (limit * 1000).div_ceil(ratio).next_multiple_of(step);
            Usage { request: Some(least.min(limit)), ..clamped }
        }
        _ => clamped,
    }
}

fn warn_if_changed(reader: &Reader<'_>, wanted: &ResourceRequirements, chosen: &ResourceRequirements) {
    let lists = [("request", &wanted.requests, &chosen.requests), ("limit", &wanted.limits, &chosen.limits)];
    for (kind, wanted, chosen) in lists {
        for (name, old) in wanted.iter().flatten() {
            if let Some(new) = chosen.as_ref().and_then(|chosen| chosen.get(name)).filter(|new| *new != old) {
                reader.warn(format_args!(
                    "the sidecar's {name} {kind} is {} instead of {}, which Kubernetes would refuse in this namespace",
                    new.0, old.0
                ));
            }
        }
    }
}

fn with_annotations(reader: &Reader<'_>, mut resources: Resources) -> Result<ResourceRequirements, Invalid> {
    for (kind, quantities) in [("request", &mut resources.requests), ("limit", &mut resources.limits)] {
        for resource in COMPUTE {
            let name = format!("sidecar-proxy-{resource}-{kind}");
            if let Some(text) = reader.annotations.text(&name) {
                let quantity = Quantity::parse(text).map_err(|reason| Invalid::new(&name, reason))?;
                quantities.insert(resource.to_owned(), quantity);
            }
        }
    }
    Ok((&resources).into())
}
