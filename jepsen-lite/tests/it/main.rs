//! Short runs against the workspace's own binary.

mod sweep;
mod upgrade;
