//! The product name, which depends on the name that the binary is invoked by.

use std::path::Path;

/// The product name that programs written for Consul expect in the CLI's output.
pub(crate) const CONSUL: &str = "Consul";

/// The product name to print when the binary is invoked as `called`.
pub fn product(called: &str) -> &'static str {
    let name = Path::new(called).file_stem().unwrap_or_default();
    if name.eq_ignore_ascii_case(CONSUL) { CONSUL } else { "Praetor" }
}
