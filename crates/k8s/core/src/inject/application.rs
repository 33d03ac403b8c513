//! Adapts application containers to the mesh. The adapted containers are recorded, so that a reinvocation of the webhook handles only those
//! that other webhooks have added since.

use super::resources::{containers, containers_mut};
use crate::{sidecar::container::env_var, upstreams::Upstream};
use k8s_openapi::api::core::v1::{Container, LifecycleHandler, PodSpec, SleepAction};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{collections::BTreeSet, net::Ipv4Addr};

/// The sidecar's environment variable that stores [`Adapted`].
/// It is not an annotation, because older injectors warn about unknown annotations.
const ADAPTED_VARIABLE: &str = "PRAETOR_INJECTOR";
pub(super) const DEFAULT_GRACE_SECONDS: i64 = 30;

/// A record of the injector's changes to a pod's application containers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Adapted {
    /// The names of the containers that are already adapted.
    pub(super) containers: BTreeSet<String>,
    /// The application's shutdown delay: seconds between the pod's deletion and SIGTERM.
    pub(super) delay: i64,
    /// The seconds to add to the pod's termination grace period the first time a container gets a shutdown delay.
    pub(super) extension: i64,
}

impl Adapted {
    /// Reads what the injector changed in the application containers, which it recorded in an environment variable. Returns `None` for a
    /// pod injected by an older release.
    pub(super) fn read(spec: &PodSpec) -> Option<Self> {
        serde_json::from_str(containers(spec).find_map(|container| variable(container, ADAPTED_VARIABLE))?)
            .ok()
    }

    pub(super) fn write(&self, sidecar: &mut Container) {
        set_variable(sidecar, ADAPTED_VARIABLE, json!(self).to_string());
    }

    /// Adds the upstream environment variables and the shutdown delay to the containers listed in `new`.
    pub(super) fn adapt(&mut self, new: BTreeSet<String>, upstreams: &[Upstream], spec: &mut PodSpec) {
        let is_new = |container: &&mut Container| new.contains(&container.name);
        add_upstream_variables(upstreams, containers_mut(spec).filter(is_new));
        for container in spec.containers.iter_mut().filter(is_new) {
            if delay_shutdown(container, self.delay) && self.extension > 0 {
                let grace = spec.termination_grace_period_seconds.get_or_insert(DEFAULT_GRACE_SECONDS);
                *grace = grace.saturating_add(std::mem::take(&mut self.extension));
            }
        }
        self.containers.extend(new);
    }
}

/// Adds a `preStop` delay so that the container keeps running until clients learn that the pod is terminating. Skips a container that
/// already has a hook. Returns whether the delay was added.
pub(super) fn delay_shutdown(container: &mut Container, seconds: i64) -> bool {
    if seconds == 0 || container.lifecycle.as_ref().is_some_and(|hooks| hooks.pre_stop.is_some()) {
        return false;
    }
    let hook = LifecycleHandler { sleep: Some(SleepAction { seconds }), ..Default::default() };
    container.lifecycle.get_or_insert_default().pre_stop = Some(hook);
    true
}

pub(super) fn variable<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.env.iter().flatten().find(|variable| variable.name == name)?.value.as_deref()
}

pub(super) fn set_variable(container: &mut Container, name: &str, value: String) {
    let env = container.env.get_or_insert_default();
    match env.iter_mut().find(|variable| variable.name == name) {
        Some(variable) => variable.value = Some(value),
        None => env.push(env_var(name, value)),
    }
}

/// Adds environment variables with each upstream's address to every container. On a name conflict, the existing variable wins.
fn add_upstream_variables<'a>(upstreams: &[Upstream], containers: impl Iterator<Item = &'a mut Container>) {
    let mut variables = Vec::new();
    for upstream in upstreams.iter().filter(|upstream| !upstream.prepared_query) {
        let dotted = upstream.written.to_ascii_uppercase().replace('-', "_");
        let host = upstream.bind_address.filter(|ip| !ip.is_unspecified());
        let host = host.unwrap_or(Ipv4Addr::LOCALHOST.into());
        for name in [dotted.replace('.', "_"), dotted] {
            // Before Kubernetes 1.32, a variable name with a leading digit or special characters makes the pod invalid.
            if !name.starts_with(|c: char| c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.')
            {
                variables.push((format!("{name}_CONNECT_SERVICE_HOST"), host.to_string()));
                variables.push((format!("{name}_CONNECT_SERVICE_PORT"), upstream.port.to_string()));
            }
        }
    }
    if variables.is_empty() {
        return;
    }
    for container in containers {
        let env = container.env.get_or_insert_default();
        let mut names: BTreeSet<String> = env.iter().map(|variable| variable.name.clone()).collect();
        let new = variables.iter().filter(|(name, _)| names.insert(name.clone()));
        env.extend(new.map(|(name, value)| env_var(name, value.clone())));
    }
}
