//! What differs between Linux, macOS and Windows: files, signals, processes, sockets, services and facts about the host.
//!
//! Every item exists on every platform, so that other crates need no `cfg`. What a platform lacks is a [`Feature`], and fails with
//! [`Unsupported`]. A module named `portable` serves macOS and Windows, and its tests also run on Linux.

mod feature;
pub mod fs;
pub mod host;
pub mod process;
pub mod service;
pub mod signal;
pub mod socket;

pub use feature::{Feature, Os, Unsupported};
