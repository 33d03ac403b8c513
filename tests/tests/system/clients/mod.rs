//! Programs that people already use, against one server. A client that is not installed is skipped, and the test says so.

pub(crate) mod agent;
mod dig;
mod haproxy;
mod mesh;
mod npm;
mod python;
