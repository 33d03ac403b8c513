//! `services`: registers local services and exports them to peers and partitions.

mod definitions;
pub(super) mod exports;
pub(super) mod register;
