//! Access decisions of a plan.
#![allow(clippy::unwrap_used, reason = "a failing test panics")]

mod conditions;
mod rules;
