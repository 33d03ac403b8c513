//! Clusters, their endpoints and the connections to them.

mod call;
mod cluster;
mod dns;
mod failure;
mod host;
mod http1;
mod http2;
mod pool;
mod probe;
mod slot;

pub use cluster::HostStatus;
pub(crate) use probe::{SLOW_CONNECT, Tunneled};
pub(crate) use {
    call::{Call, UpstreamResponse, fetch},
    cluster::Cluster,
    failure::Failure,
    http1::Wire,
    pool::Lease,
    slot::Slot,
};
