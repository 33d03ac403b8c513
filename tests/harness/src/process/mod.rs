//! Real processes for tests: starting, polling, HTTP requests, and termination by PID.

mod binary;
mod child;
mod http;
mod ports;

pub use binary::{
    binary, build, cargo_free_command, k8s_binary, packaging_environment, target_directory, xtask_binary,
};
pub use child::{Child, clean_command, downloading_command, now};
pub use http::{HttpResponse, call, call_with};
pub use ports::{free_ports, port_block};
