//! The rules of `praetor doctor`.
//!
//! Each agent makes an [`Observation`]: the [`Finding`]s that its own state shows, and whether it reaches each server. A [`Tracker`] adds how
//! long they have lasted, and puts those about the agent itself into a gossip [`tag`], so that nobody has to ask client agents.
//! [`Report::new`] compares the observations of a datacenter's servers, and ranks all findings by the order of [`Kind`].

mod clocks;
mod datacenter;
mod kind;
mod observation;
#[cfg(test)]
mod page;
pub mod pods;
mod reachability;
mod report;
pub mod tag;
#[cfg(test)]
mod tests;
mod tracker;

pub use datacenter::{Answer, Datacenter};
pub use kind::{Kind, Severity};
pub use observation::{Finding, Observation, Probe, Protocol};
pub use report::{Examined, Group, Occurrence, Report, Status, Unknown};
pub use tracker::Tracker;

/// A rounded duration, such as `90 s` or `3 days`.
pub fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
