//! Turns API responses into findings. Does no I/O.

pub(super) mod chain;
pub(super) mod dry_run;
pub(super) mod filters;
pub(super) mod intentions;
pub(super) mod peers;
pub(super) mod proxies;
pub(super) mod targets;
pub(super) mod upstream;

#[cfg(test)]
mod tests;
