//! The fields that diagnosis reads from objects of several kinds.

use k8s_openapi::{
    api::core::v1::{Pod, PodTemplateSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::{Deserialize, de::IgnoredAny};

/// An object that creates pods from a template, such as a Deployment or a Job.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodOwner {
    /// The object metadata.
    pub metadata: ObjectMeta,
    spec: OwnerSpec,
    status: Option<OwnerStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OwnerSpec {
    replicas: Option<u64>,
    template: PodTemplateSpec,
    /// The Job template, which only a CronJob has.
    job_template: Option<JobTemplate>,
}

#[derive(Debug, Deserialize)]
struct JobTemplate {
    spec: Box<OwnerSpec>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OwnerStatus {
    replicas: u64,
    current_number_scheduled: u64,
    desired_number_scheduled: u64,
    active: u64,
    conditions: Option<IgnoredAny>,
}

impl PodOwner {
    /// A pod as the template describes it, in the owner's namespace.
    pub(super) fn pod(&self) -> Pod {
        let owner = self.spec.job_template.as_ref().map_or(&self.spec, |job| &job.spec);
        let PodTemplateSpec { metadata, spec } = owner.template.clone();
        let namespace = self.metadata.namespace.clone();
        Pod { metadata: ObjectMeta { namespace, ..metadata.unwrap_or_default() }, spec, status: None }
    }

    /// Whether the workload has fewer pods than desired. `kind` is the workload's Kubernetes kind.
    pub(super) fn lacks_pods(&self, kind: &str) -> bool {
        let status = self.status.unwrap_or_default();
        match kind {
            "DaemonSet" => status.current_number_scheduled < status.desired_number_scheduled,
            "Job" => status.active == 0 && status.conditions.is_none(),
            _ => status.replicas < self.spec.replicas.unwrap_or_default(),
        }
    }
}

/// A ServiceDefaults or ProxyDefaults resource.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Defaults {
    pub(super) metadata: ObjectMeta,
    spec: DefaultsSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DefaultsSpec {
    transparent_proxy: Option<TransparentProxy>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TransparentProxy {
    dialed_directly: Option<bool>,
}

impl Defaults {
    pub(super) fn is_dialed_directly(&self) -> bool {
        self.spec.transparent_proxy.as_ref().is_some_and(|proxy| proxy.dialed_directly == Some(true))
    }
}
