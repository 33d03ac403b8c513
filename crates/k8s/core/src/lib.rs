//! The decisions of the Kubernetes control plane: pod to patch, pod to registration, resource to config entry.
//!
//! Does no I/O and has no clock. `praetor-k8s` watches the cluster, calls these functions and applies their results.

pub mod annotations;
pub mod cni;
pub mod consul;
pub mod crd;
pub mod diagnosis;
pub mod gateway_api;
pub mod inject;
pub mod install;
#[cfg(test)]
mod model;
mod quantity;
pub mod recovery;
pub mod registration;
pub mod resources;
pub mod setup;
pub mod sidecar;
pub mod sync;
pub mod upstreams;
