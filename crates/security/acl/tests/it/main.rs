//! ACL decisions through the public API.

mod catalog_writes;
mod decisions;
mod permissions;
mod tenancy;
