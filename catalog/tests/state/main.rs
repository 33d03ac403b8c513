//! State machine tests. They form one binary, to avoid compiling the store's code for each module.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stderr, reason = "a failing test panics")]

mod changes;
mod coordinates;
mod costs;
mod entries;
mod entry_changes;
mod export_resources;
mod external;
mod history;
mod indexes;
mod intentions;
mod owners;
mod peering;
mod peering_properties;
mod prepared;
mod properties;
mod registration;
mod requirements;
mod restore;
mod revised;
mod sessions;
mod snapshot;
mod support;
mod usage;
mod verify;
mod wakes;
