//! Shared support for system tests: processes, clusters, third-party tools and recorded responses. It links no product crate, so a
//! product change does not recompile the tests that use only the binary.

pub mod cluster;
pub mod federation;
pub mod golden_cli;
pub mod golden_config;
pub mod golden_http;
pub mod needs;
pub mod process;
mod settings;
pub mod stored;
pub mod tls;
pub mod tools;

pub use settings::{SCRATCH_VARIABLE, check_latency, number, scratch, seed};

use std::path::{Path, PathBuf};

/// A gossip key for tests only.
pub const GOSSIP_KEY: &str = "J/4mE4cVZUVsQFF5KsXKLNhsZYIvGTUmLzpGUxKvZnI=";

/// A path below the `tests` directory of this checkout.
pub fn in_tests(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path)
}
