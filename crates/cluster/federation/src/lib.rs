//! WAN federation: replication between datacenters, and tunnels through mesh gateways.
//!
//! - [`duties`]: the leader publishes its gateways and, in a secondary datacenter, replicates from the primary. [`replicate`]
//!   computes the changes, `guard` holds the deletions of an unexpected primary, and [`status`] reports progress.
//! - [`gateways`]: selects and orders the gateways to a datacenter, without I/O. [`follow`] keeps the set current.
//! - [`dial`]: opens tunnels through the gateways. RPC uses them via `rpc::Pool`, and gossip via [`net::WanNet`], which gets inbound
//!   traffic from [`sink::Inbound`]. [`packets`] frames gossip packets on a stream.
//! - [`catch_up()`]: finds a datacenter that has gateways but is missing from the WAN pool.
//! - [`names`]: synthetic addresses for servers of other datacenters.
//!
//! Tunnel payloads are opaque, and this crate has no knowledge of HTTP, gossip or Raft. Start with [`duties::start`] and
//! [`dial::Dialer::open`].

mod acl;
mod catch_up;
pub mod dial;
pub mod duties;
pub mod follow;
pub mod gateways;
mod guard;
mod lanes;
pub mod names;
pub mod net;
pub mod packets;
mod prefixes;
pub mod replicate;
pub mod sink;
pub mod status;
mod tenancies;

pub use catch_up::catch_up;
pub use dial::{Dialer, DialerConfig};
pub use duties::{Deps, Settings, start};
pub use gateways::{Endpoint, Gateways};
pub use guard::Expected;
pub use net::WanNet;
pub use replicate::Kind;
pub use sink::Inbound;
pub use status::{Replication, Status};
