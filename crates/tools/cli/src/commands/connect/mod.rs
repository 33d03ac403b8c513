//! `connect`: runs and inspects the service mesh.

pub(super) mod built_in;
pub(super) mod ca;
pub(super) mod envoy;
pub(super) mod explain;
pub(super) mod expose;
pub(super) mod gateway;
pub(super) mod proxy;
pub(super) mod redirect;
pub(super) mod status;
