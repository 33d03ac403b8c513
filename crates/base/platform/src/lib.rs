//! Abstracts over Linux, macOS and Windows: files, signals, processes, sockets, services and host information.
//!
//! Every item exists on every platform, so that other crates need no `cfg`. Using a [`Feature`] that the platform lacks fails with
//! [`Unsupported`]. Modules named `portable` serve macOS and Windows, and their tests also run on Linux.

mod feature;
pub mod fs;
pub mod host;
pub mod process;
pub mod service;
pub mod signal;
pub mod socket;

pub use feature::{Feature, Os, Unsupported};
