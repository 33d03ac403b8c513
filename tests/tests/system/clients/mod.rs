//! Third-party clients against one server. A test reports a skip if its client is not installed.

pub(crate) mod agent;
mod dig;
mod haproxy;
mod mesh;
mod npm;
mod python;
