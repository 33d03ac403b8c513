//! Real processes for tests: starting, polling, HTTP requests, and termination by PID.

mod binary;
mod child;
mod http;
mod ports;

pub(crate) use binary::target_directory;
pub use binary::{binary, build, cargo_free_command, k8s_binary, packaging_environment, xtask_binary};
pub use child::{Child, clean_command, downloading_command, now};
pub use http::{HttpResponse, call, call_with};
pub(crate) use ports::claim;
pub use ports::free_ports;
