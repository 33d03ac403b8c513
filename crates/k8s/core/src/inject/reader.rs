//! Reads the settings of one pod and collects warnings about them.

use super::{
    admission::{Refusal, Target},
    keys::unknown_keys,
};
use crate::annotations::{Annotations, Invalid, PREFIX};
use k8s_openapi::api::core::v1::{Container, PodSpec};
use std::{cell::RefCell, fmt::Display};

pub(super) const SERVICE_PORT: &str = "connect-service-port";

pub(super) struct Reader<'a> {
    pub(super) target: Target<'a>,
    /// The pod's spec, which has at least one container.
    pub(super) spec: &'a PodSpec,
    pub(super) annotations: Annotations<'a>,
    warnings: RefCell<Vec<String>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(target: &Target<'a>) -> Result<Self, Refusal> {
        let spec = target.pod.spec.as_ref().filter(|spec| !spec.containers.is_empty());
        Ok(Self {
            target: *target,
            spec: spec.ok_or_else(|| Refusal::Spec("the pod has no containers".to_owned()))?,
            annotations: Annotations(target.pod.metadata.annotations.as_ref()),
            warnings: RefCell::new(unknown_keys(target.pod)),
        })
    }

    pub(super) fn warn(&self, warning: impl Display) {
        self.warnings.borrow_mut().push(warning.to_string());
    }

    /// Warns that the annotations in `names`, if set, have no effect under `condition`.
    pub(super) fn ignore(&self, names: &[&str], condition: &str) {
        for name in names.iter().filter(|name| self.annotations.text(name).is_some()) {
            self.warn(format_args!("{PREFIX}{name} has no effect {condition}"));
        }
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings.into_inner()
    }

    /// Reads a boolean annotation, falling back to the namespace label with the same key.
    pub(super) fn inherited(&self, name: &str) -> Result<Option<bool>, Invalid> {
        if let Some(value) = self.annotations.boolean(name)? {
            return Ok(Some(value));
        }
        Annotations(self.target.namespace_labels).boolean(name).map_err(|e| {
            Invalid::new(name, format_args!("label of the namespace {}: {}", self.target.namespace, e.reason))
        })
    }

    pub(super) fn first_port(&self) -> Option<u16> {
        let mut ports = self.spec.containers[0].ports.iter().flatten();
        let port = ports.find(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"))?;
        port.container_port.try_into().ok()
    }

    pub(super) fn named_port(&self, name: &str) -> Option<u16> {
        self.spec.containers.iter().find_map(|container| named_port(container, name))
    }

    /// Reads an annotation that holds a port number or the name of a container port.
    pub(super) fn port(&self, name: &str) -> Result<Option<u16>, Invalid> {
        self.annotations.text(name).map(|text| self.resolve_port(name, text)).transpose()
    }

    pub(super) fn service_port(&self) -> Result<Option<u16>, Invalid> {
        if let Some(port) = self.port("connect-service-default-port")? {
            return Ok(Some(port));
        }
        match self.annotations.list(SERVICE_PORT).first() {
            Some(text) => self.resolve_port(SERVICE_PORT, text).map(Some),
            None => Ok(self.first_port()),
        }
    }

    /// Reads an annotation that holds a listener port for the unprivileged sidecar.
    pub(super) fn listener_port(&self, name: &str, default: u16) -> Result<u16, Invalid> {
        match self.port(name)?.unwrap_or(default) {
            port @ 1024.. => Ok(port),
            port => Err(Invalid::new(name, format_args!("{port} is not a port from 1024 to 65535"))),
        }
    }

    /// Reads an annotation that holds a URL path.
    pub(super) fn path(&self, name: &str, default: &str) -> Result<String, Invalid> {
        let path = self.annotations.text(name).unwrap_or(default);
        if !path.starts_with('/') || !path.chars().all(|c| c.is_ascii_graphic()) {
            return Err(Invalid::new(name, format_args!("{path:?} is not a URL path beginning with /")));
        }
        Ok(path.to_owned())
    }

    fn resolve_port(&self, name: &str, text: &str) -> Result<u16, Invalid> {
        text.parse().ok().or_else(|| self.named_port(text)).filter(|port| *port != 0).ok_or_else(|| {
            let reason = "is neither a port from 1 to 65535 nor the name of a container port";
            Invalid::new(name, format_args!("{text:?} {reason}"))
        })
    }
}

pub(super) fn named_port(container: &Container, name: &str) -> Option<u16> {
    let port = container.ports.iter().flatten().find(|port| port.name.as_deref() == Some(name))?;
    port.container_port.try_into().ok()
}
