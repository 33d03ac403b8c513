//! Adapts the containers that later webhooks have added to an injected pod.

use super::{
    admission::{Injection, Refusal, Target, is_own_container},
    application::{Adapted, set_variable, variable},
    insertion::pointer,
    probes::{self, Batch, Exposed, Listeners},
    reader::Reader,
    resources::{containers, containers_mut},
    values::Values,
};
use crate::{
    annotations::key,
    sidecar::{INIT, PROBES_VARIABLE, Settings, VARIABLE, probe::Probe},
    upstreams,
};
use json_patch::{MoveOperation, PatchOperation};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::BTreeSet;

/// Adapts the containers that other webhooks have added since injection. Returns `None` if there are none, or if the pod does not record
/// which containers were already adapted.
pub(super) fn adapt(
    values: &Values,
    target: &Target<'_>,
    minor_version: u32,
) -> Result<Option<Injection>, Refusal> {
    let Some(mut adapted) = target.pod.spec.as_ref().and_then(Adapted::read) else { return Ok(None) };
    let reader = Reader::new(target)?;
    let names = containers(reader.spec)
        .filter(|container| is_own_container(container))
        .map(|container| &container.name);
    let new: BTreeSet<_> = names.filter(|name| !adapted.containers.contains(*name)).cloned().collect();
    let Some(sidecar) = containers(reader.spec).find(|container| is_sidecar(container) && !new.is_empty())
    else {
        return Ok(None);
    };
    let settings: Settings = decode(VARIABLE, variable(sidecar, VARIABLE))?;
    let is_native = settings.lifecycle.native;

    let mut pod = target.pod.clone();
    if let Some(redirect) = &settings.redirect {
        let init_containers = reader.spec.init_containers.iter().flatten();
        let batch = Batch {
            names: &new,
            first_position: adapted.containers.len(),
            before_sidecar: init_containers.take_while(|container| !is_sidecar(container)).count(),
        };
        let listeners = probes::rewrite(
            &reader,
            values,
            redirect,
            minor_version,
            &batch,
            pod.spec.get_or_insert_default(),
        )?;
        add_listeners(listeners, settings, &mut pod)?;
    }
    let spec = pod.spec.get_or_insert_default();
    let upstreams = upstreams::parse(reader.annotations, |name| reader.named_port(name))?;
    adapted.adapt(new, &upstreams, spec);
    for sidecar in containers_mut(spec).filter(|container| is_sidecar(container)) {
        adapted.write(sidecar);
    }
    let mut patch = json_patch::diff(&json!(target.pod), &json!(pod));
    if !is_native {
        patch.0.extend(redirect_last(pod.spec.get_or_insert_default())?);
    }
    Ok(Some(Injection { pod, patch, warnings: reader.into_warnings(), violation: None }))
}

fn is_sidecar(container: &Container) -> bool {
    !is_own_container(container) && container.name != INIT
}

/// Adds the `new` probe listeners to the settings of all injected containers. One `settings` value serves them all, because a pod with
/// traffic redirection has only one sidecar.
fn add_listeners(new: Listeners, mut settings: Settings, pod: &mut Pod) -> Result<(), Refusal> {
    if !new.exposed.is_empty() {
        let name = key("exposed-paths");
        let annotations = pod.metadata.annotations.get_or_insert_default();
        let mut exposed: Vec<Exposed> = decode(&name, annotations.get(&name).map(String::as_str))?;
        exposed.extend(new.exposed);
        annotations.insert(name, json!(exposed).to_string());
    }
    if new.probes.is_empty() {
        return Ok(());
    }
    let ports = new.probes.iter().map(|probe| probe.listener_port.to_string());
    settings.redirect.get_or_insert_default().exclude_inbound_ports.extend(ports);
    for container in
        containers_mut(pod.spec.get_or_insert_default()).filter(|container| !is_own_container(container))
    {
        set_variable(container, VARIABLE, json!(settings).to_string());
        if is_sidecar(container) {
            let mut probes: Vec<Probe> = decode(PROBES_VARIABLE, variable(container, PROBES_VARIABLE))?;
            probes.extend_from_slice(&new.probes);
            set_variable(container, PROBES_VARIABLE, json!(probes).to_string());
        }
    }
    Ok(())
}

/// Moves the init container that redirects traffic to the end of the list. Without a native sidecar, no proxy is running during
/// initialization, so any later init container would have no network.
fn redirect_last(spec: &mut PodSpec) -> Result<Option<PatchOperation>, Refusal> {
    let list = spec.init_containers.as_deref_mut().unwrap_or_default();
    let last = list.len().saturating_sub(1);
    let Some(index) = list[..last].iter().position(|container| container.name == INIT) else {
        return Ok(None);
    };
    list[index..].rotate_left(1);
    Ok(Some(PatchOperation::Move(MoveOperation { from: pointer(true, index)?, path: pointer(true, last)? })))
}

fn decode<T: DeserializeOwned + Default>(name: &str, text: Option<&str>) -> Result<T, Refusal> {
    let decoded = text.map_or_else(|| Ok(T::default()), serde_json::from_str);
    decoded.map_err(|e| Refusal::Spec(format!("cannot read {name}: {e}")))
}
