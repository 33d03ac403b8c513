//! The format of plans, and their access decisions.
#![allow(clippy::unwrap_used, reason = "a failing test panics")]

mod conditions;
mod format;
mod rules;
mod sni;
