//! Messages of Envoy's API from JSON to bytes and back, by a table of their fields.
//!
//! Resources are made as JSON, in the form in which Envoy shows them (`/config_dump`) and in which users write their own pieces
//! (`envoy_cluster_json` and the like). [`encode`] turns them into Protocol Buffers; a field that a message does not have is an error that says
//! where. [`decode`] does the reverse. The table (`schema.txt`) holds what can stand in a configuration, and is made by `schema.py`.
//! [`validate`] also applies the API's validation rules, for JSON that users supply.
//!
//! Names of fields may be written as in the protocol (`connect_timeout`) or as in JSON (`connectTimeout`); they are shown as in the protocol.
//! A timestamp is an object with `seconds` and `nanos`.
//!
//! # Why not `prost-reflect`
//!
//! Only the wire primitives come from `prost`. Measured with `prost-reflect` 0.16, descriptors pruned to this table, and the resources in
//! `tests/golden/mesh`:
//!
//! - Encoding a sidecar's resources takes 48 µs instead of 8 µs. Pushing a change costs about 170 µs per proxy, so that adds a quarter.
//! - Loading the descriptors takes 17 ms and 15 MiB instead of 2 ms and 0.6 MiB.
//! - Maps are encoded in random order. Resource versions are hashes of the bytes, so unchanged resources would be sent again.

mod decode;
mod encode;
pub mod format;
mod rules;
mod schema;
#[cfg(test)]
mod tests;

pub use decode::{DecodeError, decode};
pub use encode::{EncodeError, encode};
pub use rules::{SECONDS_MAX, validate};

/// Begins the type of what stands in an `Any`.
pub const TYPE_PREFIX: &str = "type.googleapis.com/";
