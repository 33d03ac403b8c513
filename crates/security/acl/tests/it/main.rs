//! ACL decisions through the public API.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

mod acl_objects;
mod catalog_writes;
mod changes;
mod decisions;
mod explanations;
mod kv_prefixes;
mod permissions;
mod reads;
mod resolution;
mod rule_syntax;
mod support;
mod tenancy;
mod validation;
mod writes;
