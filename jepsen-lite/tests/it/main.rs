//! Short runs against the workspace's own binary.

mod cleanup;
mod federation;
mod overload;
mod recorded;
mod sweep;
mod upgrade;
