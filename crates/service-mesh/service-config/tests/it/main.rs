//! Discovery chains and merged defaults through the public API.

mod any;
mod policy;
mod recorded;
mod sameness;
