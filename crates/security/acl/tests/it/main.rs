//! ACL decisions through the public API.

mod decisions;
mod permissions;
mod tenancy;
