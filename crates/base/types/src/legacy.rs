//! Compatibility encodings ("packed forms") for formats 1 to 3.
//!
//! These formats encode records by position, so each new field had to be packed into an existing one. This module holds all packing code.
//! It runs when a message in these formats is encoded or decoded, and in APIs through which earlier releases exposed a packed form to
//! clients or peers. Do not add packed forms: give a new field a tag instead.

pub(crate) mod ca;
mod entry;
pub mod export_resources;
mod keyring;
pub mod ports;
pub mod proxy;
mod references;
pub mod routes;
pub mod services;

#[cfg(test)]
mod tests;
