//! The packed forms of formats 1 to 3.
//!
//! These formats encode records by position, so each new field had to be packed into an existing field. All packing code is in this module.
//! It runs when a message in these formats is encoded or decoded, and wherever a packed form was visible to clients or peers. The packed
//! forms are frozen: a new field gets a tag instead.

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
