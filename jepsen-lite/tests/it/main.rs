//! Short runs against the workspace's own binary.

mod federation;
mod sweep;
mod upgrade;
