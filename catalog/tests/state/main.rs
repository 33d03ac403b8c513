//! What the state machine does and promises, a part in each module. They are one program: each would compile the code of the store anew.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stderr, reason = "a failing test panics")]

mod changes;
mod coordinates;
mod entries;
mod export_resources;
mod external;
mod history;
mod indexes;
mod intentions;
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
